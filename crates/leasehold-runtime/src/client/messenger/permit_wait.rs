//! Waits for the permit of a batch, so that the batch can still grow and shrink meanwhile.

use super::MessengerMsg;
use crate::client::admission::{Admission, Class, Permit};
use leasehold_core::internal::sync::{AbortOnDrop, spawn};
use ractor::ActorRef;
use std::sync::Arc;

pub(super) struct PermitWait {
    admission: Arc<Admission>,
    messenger: ActorRef<MessengerMsg>,
    /// Makes the message that delivers the permit.
    on_permit: fn(Permit) -> MessengerMsg,
    waiting: Option<(Class, AbortOnDrop)>,
}

impl PermitWait {
    pub(super) const fn new(
        admission: Arc<Admission>,
        messenger: ActorRef<MessengerMsg>,
        on_permit: fn(Permit) -> MessengerMsg,
    ) -> Self {
        Self { admission, messenger, on_permit, waiting: None }
    }

    /// Returns a permit at once, or else has one delivered later. The caller then calls [`Self::end`].
    pub(super) fn request(&mut self, class: Class) -> Option<Permit> {
        if self.waiting.as_ref().is_some_and(|(waiting_class, _)| *waiting_class == class) {
            return None;
        }
        self.end();
        if let Some(permit) = self.admission.try_permit(class) {
            return Some(permit);
        }
        let admission = self.admission.clone();
        let messenger = self.messenger.clone();
        let on_permit = self.on_permit;
        let task = spawn(async move { drop(messenger.cast(on_permit(admission.permit(class).await))) });
        self.waiting = Some((class, task.into()));
        None
    }

    pub(super) fn end(&mut self) {
        self.waiting = None;
    }
}
