//! The inbox of a hold's task. It merges messages, a timer and the node's shutdown into one stream.
//!
//! A *hold* is one use of a lease. Its task first waits for the lease, and then holds it while the work runs.

use super::shutdown::{Owner, ShutdownWatch};
use crate::{
    client::messenger::PlaceRecords,
    locks::holding::{
        holder::{HolderMsg, TermEvent},
        renewer::{RenewerCommand, RenewerMsg},
    },
    node::{
        context::Context,
        queue::{InheritedRequest, QueueEvent},
    },
    support::{
        mailbox::{Mailbox, Sender},
        reply::{Callback, Reply},
    },
};
use leasehold_core::{Candidacy, Moment, store::Sharers};
use std::{borrow::Cow, future::pending, time::Duration};
use tokio::sync::watch;

/// A message to the task of a hold.
#[derive(Debug)]
pub(super) enum Msg {
    /// Stop waiting for the lease, or give running work `within` to finish. `by` names who asked for the
    /// stop.
    Stop { within: Duration, by: Cow<'static, str>, reason: &'static str },
    /// The deadline that was given to [`Inbox::next`] may have passed.
    Wake,

    // Messages of the waiting phase.
    /// An event of the node's queue for the lease.
    Queue(QueueEvent),
    /// The records of all leases of a semaphore.
    Places(PlaceRecords),
    /// The holders of a shared lease, or `None` if their term is over or could not be read.
    Sharers(Option<Box<Sharers>>),
    /// The store's list of waiters, or `None` if it could not be read.
    Roster(Option<Vec<Candidacy>>),

    // Messages of the holding phase.
    /// A message for the *holder*, which reports on the term and releases the lease.
    ToHolder(HolderMsg),
    /// The holder's report on the term.
    FromHolder(TermEvent),
    /// A message for the *renewer*, which supervises the work, if it runs in this task.
    ToRenewer(RenewerMsg),
    /// The holder's command to that renewer.
    RenewerCommand(RenewerCommand),
}

impl From<QueueEvent> for Msg {
    fn from(event: QueueEvent) -> Self {
        Self::Queue(event)
    }
}

impl From<HolderMsg> for Msg {
    fn from(msg: HolderMsg) -> Self {
        Self::ToHolder(msg)
    }
}

impl From<TermEvent> for Msg {
    fn from(event: TermEvent) -> Self {
        Self::FromHolder(event)
    }
}

impl From<RenewerMsg> for Msg {
    fn from(msg: RenewerMsg) -> Self {
        Self::ToRenewer(msg)
    }
}

impl From<RenewerCommand> for Msg {
    fn from(command: RenewerCommand) -> Self {
        Self::RenewerCommand(command)
    }
}

/// Ends a hold early.
#[derive(Debug, Clone)]
pub(crate) struct StopHandle(Sender<Msg>);

impl StopHandle {
    /// Cancels the wait for the lease, or gives running work `within` to finish. `by` names the requester,
    /// and is reported along with `reason`.
    pub(crate) fn stop(&self, within: Duration, by: Cow<'static, str>, reason: &'static str) {
        self.0.send(Msg::Stop { within, by, reason });
    }
}

/// The source of all events of a hold's task. While it exists, the node counts the hold as running.
pub(super) struct Inbox {
    pub(super) ctx: Context,
    mailbox: Mailbox<Msg>,
    pub(super) shutdown: ShutdownWatch,
    /// A shutdown waits until this is dropped.
    _shutdown_blocker: watch::Receiver<()>,
}

impl Inbox {
    /// Registers a hold with its node. Returns `None` if the node has ended, or its shutdown refuses the
    /// hold.
    pub(super) fn open(ctx: &Context, owner: Owner, obeys_shutdown: bool) -> Option<Self> {
        let inbox = Self {
            // The hold is counted first, so that a shutdown either refuses it or waits for it.
            _shutdown_blocker: ctx.running_holds.subscribe(),
            ctx: ctx.clone(),
            mailbox: Mailbox::new(),
            shutdown: ShutdownWatch::open(ctx, owner, obeys_shutdown)?,
        };
        ctx.is_alive().then_some(inbox)
    }

    pub(super) fn stop_handle(&self) -> StopHandle {
        StopHandle(self.mailbox.sender())
    }

    /// Returns a callback that sends its argument to this inbox.
    pub(super) fn callback<T: Into<Msg>>(&self) -> Callback<T> {
        self.mailbox.callback()
    }

    /// Returns a reply that converts its response with `wrap`, and sends it to this inbox.
    pub(super) fn reply<T: 'static>(&self, wrap: fn(T) -> Msg) -> Reply<T> {
        self.callback::<Msg>().reply(wrap)
    }

    /// Returns an acquire request that another caller has passed to this hold, and that is still unread. A
    /// stopped hold uses this to pass the request on. Discards the messages before it, or all messages if
    /// there is no such request.
    pub(super) fn take_inherited(&mut self) -> Option<InheritedRequest> {
        loop {
            if let Msg::Queue(QueueEvent::Inherited { request, .. }) = self.mailbox.try_recv()? {
                return Some(request);
            }
        }
    }

    /// Waits for the next message, or until `wake_at`. Returns `None` if the node has ended, in which case
    /// the task must exit. Cancel safe.
    pub(super) async fn next(&mut self, wake_at: Option<Moment>) -> Option<Msg> {
        if let Some(msg) = self.mailbox.try_recv() {
            return self.ctx.is_alive().then_some(msg);
        }
        let msg = tokio::select! {
            biased;
            within = self.shutdown.next(&self.ctx) => {
                Msg::Stop { within: within?, by: "its node".into(), reason: "the node is shutting down" }
            }
            msg = self.mailbox.recv() => msg,
            () = sleep_until(&self.ctx, wake_at) => Msg::Wake,
        };
        self.ctx.is_alive().then_some(msg)
    }
}

/// Sleeps until `at` on the node's clock, or forever if it is `None`.
pub(super) async fn sleep_until(ctx: &Context, at: Option<Moment>) {
    match at {
        Some(at) => tokio::time::sleep(ctx.until(at)).await,
        None => pending().await,
    }
}

/// Returns the earliest of the deadlines that are set.
pub(super) fn earliest<const N: usize>(deadlines: [Option<Moment>; N]) -> Option<Moment> {
    deadlines.into_iter().flatten().min()
}
