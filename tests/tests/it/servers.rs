//! How leaders behave when the server of their store fails.

pub(crate) mod outages;
mod postgres;
