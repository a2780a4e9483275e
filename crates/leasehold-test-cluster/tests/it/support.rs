//! What the workloads that compare with a model have in common.

pub(crate) mod keys;
pub(crate) mod tables;
pub(crate) mod time;
pub(crate) mod unfit;
pub(crate) mod waits;
