//! Decides which calls enter the mailbox of one term's actor.
//!
//! ```text
//! starting ── started ──► open ── Quiesce ──► closed: waits for the admitted calls, then passes `Quiesce` on
//!                          ▲                    │
//!                          └─ Resume, confirmed ┘
//! ```

use super::ports::{Port, Reply};
use crate::{
    Protocol, Reason, Service,
    network::Limits,
    ring::Ring,
    wire::{self, TermInfo},
};
use bytes::Bytes;
use leasehold::{
    Fence, Notice, ReplicaId, Term,
    extension::{Intercepted, intercept},
    ractor::ActorCell,
    store::Grant,
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc::UnboundedReceiver, oneshot, watch},
    time::{Instant, sleep, timeout},
};

/// The longest time for which unanswered calls delay `Quiesce`.
const LONGEST_DRAIN: Duration = Duration::from_secs(2);

pub(super) struct Admission {
    pub(super) grant: Grant,
    pub(super) events: Ring<Bytes>,
    pub(super) limits: Limits,
    predecessor: Option<(ReplicaId, Fence)>,
    /// The actor, while admission is open.
    open: watch::Sender<Option<ActorCell>>,
    room: Arc<Semaphore>,
    version: u32,
    accepts: fn(u32) -> bool,
    deliver: fn(&Self, &[u8], Port) -> Result<(), Reason>,
}

impl Admission {
    pub(super) fn begin<S: Service>(term: &Term, limits: Limits, opened: Arc<Notify>) -> Arc<Self> {
        let admission = Arc::new(Self {
            grant: term.grant().clone(),
            events: Ring::new(limits.event_bytes),
            limits,
            predecessor: term.predecessor().ended().map(|ended| (ended.replica.clone(), ended.fence)),
            open: watch::Sender::default(),
            room: Arc::new(Semaphore::new(limits.admitted_calls)),
            version: S::Protocol::VERSION,
            accepts: S::Protocol::accepts,
            deliver: Self::deliver::<S>,
        });
        term.spawn(Control { admission: admission.clone(), opened }.run::<S>(intercept(term)));
        admission
    }

    pub(super) fn info(&self) -> TermInfo {
        TermInfo { predecessor: self.predecessor.clone(), next_event: self.events.end() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.borrow().is_some() && self.grant.check().is_ok()
    }

    pub(super) fn check_version(&self, caller: u32) -> Result<(), Reason> {
        if (self.accepts)(caller) { Ok(()) } else { Err(Reason::Version { caller, leader: self.version }) }
    }

    pub(super) async fn wait_for_room(&self, wait: Duration) -> Result<OwnedSemaphorePermit, Reason> {
        let mut open = self.open.subscribe();
        tokio::select! {
            biased;
            Ok(place) = self.room.clone().acquire_owned() => Ok(place),
            _ = open.wait_for(Option::is_none) => Err(Reason::NotReady),
            () = sleep(wait) => Err(Reason::Overloaded),
        }
    }

    pub(super) fn admit(&self, request: &[u8], port: Port) -> Result<(), Reason> {
        (self.deliver)(self, request, port)
    }

    fn deliver<S: Service>(&self, request: &[u8], port: Port) -> Result<(), Reason> {
        let convert = || Ok(S::request(wire::decode(request)?, Reply::new(port)));
        let message = catch_unwind(AssertUnwindSafe(convert)).unwrap_or_else(|_| {
            Err(Reason::Malformed("the leader panicked while it read the request".into()))
        })?;
        // Sent under the lock, so that nothing enters the mailbox after admission has closed.
        match &*self.open.borrow() {
            Some(actor) if self.grant.check().is_ok() => {
                actor.send_message(message).map_err(|_| Reason::NotReady)
            }
            _ => Err(Reason::NotReady),
        }
    }
}

/// Opens and closes admission. It is a task of the term, and so is dropped before the lease is released.
struct Control {
    admission: Arc<Admission>,
    opened: Arc<Notify>,
}

impl Control {
    async fn run<S: Service>(self, mut intercepted: UnboundedReceiver<Intercepted>) {
        let (mut actor, mut notice, mut is_quiescing) = (None, None, false);
        loop {
            let act = async {
                if let Some(actor) = &actor {
                    self.act::<S>(actor, notice.take(), &mut is_quiescing).await;
                }
                std::future::pending().await
            };
            // Each notice supersedes the one before it.
            let next = tokio::select! {
                biased;
                next = intercepted.recv() => next,
                never = act => never,
            };
            match next {
                Some(Intercepted::Started(started)) => actor = Some(started),
                Some(Intercepted::Notice(latest)) => notice = Some(latest),
                None => return,
            }
        }
    }

    /// `is_quiescing` says whether the actor has been asked to stop.
    async fn act<S: Service>(&self, actor: &ActorCell, notice: Option<Notice>, is_quiescing: &mut bool) {
        let Admission { open, room, limits, .. } = &*self.admission;
        match notice {
            Some(Notice::Quiesce { within, done }) => {
                open.send_replace(None);
                // The order of the mailbox is not enough: the actor may have passed replies to tasks or children.
                let (began, drained) = (Instant::now(), room.acquire_many(limits.admitted_calls as u32));
                let _ = timeout((within / 2).min(LONGEST_DRAIN), drained).await;
                let within = within.saturating_sub(began.elapsed());
                *is_quiescing = true;
                let _ = actor.send_message(S::notice(Notice::Quiesce { within, done }));
                return;
            }
            Some(Notice::Resume { done }) => {
                if *is_quiescing {
                    let (confirm, confirmed) = oneshot::channel();
                    let _ = actor.send_message(S::notice(Notice::Resume { done: confirm.into() }));
                    if confirmed.await.is_err() {
                        return;
                    }
                    *is_quiescing = false;
                }
                let _ = done.send(());
            }
            _ => {}
        }
        open.send_replace(Some(actor.clone()));
        self.opened.notify_waiters();
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.admission.open.send_replace(None);
        self.admission.events.close();
    }
}
