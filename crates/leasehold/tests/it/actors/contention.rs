//! Many nodes that want one name: what a hold costs, and that nobody starves. Most cases run twice, on a store
//! that wakes sleeping waiters and on one that cannot.

mod costs;
mod fleet;
mod link;
mod seeds;
mod waits;
