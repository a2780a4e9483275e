//! The public API. Only this layer is generic over user-defined types: [`runner`] converts their values to
//! JSON for the other layers.

pub(crate) mod bulk;
pub(crate) mod check;
pub(crate) mod checkpoint;
mod dropped;
pub(crate) mod entity;
pub(crate) mod history;
pub(crate) mod host;
mod json;
mod kept;
mod mismatch;
mod outbox;
pub(crate) mod proxy;
mod raw;
mod reading;
mod refused;
pub(crate) mod replica;
mod runner;
pub(crate) mod storage;
pub(crate) mod stored_checkpoint;
pub(crate) mod task;
pub(crate) mod test_entity;
pub(crate) mod watch;
mod writing;
