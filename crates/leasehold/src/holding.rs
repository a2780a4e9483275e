//! The actors of one term: the holder, and the renewer below it.

pub(crate) mod holder;
pub(crate) mod renewer;
