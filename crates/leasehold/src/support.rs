//! Small tools of the actors.

pub(crate) mod alarm;
pub(crate) mod early_drop;
pub(crate) mod mailbox;
pub(crate) mod reply;
pub(crate) mod seed;
pub(crate) mod supervision;
