//! The state that the worker and the holder of a term share.

use super::{Gate, Intercepted, belongings::Belongings, progress::Progress};
use crate::{health::Health, support::reply::Callback};
use leasehold_core::{
    Clock, GrantWriter, Moment, Note, Predecessor, Stale, Store, TraceContext, WorkEnd, sync::lock,
};
use ractor::RpcReplyPort;
use std::{
    any::Any,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, watch},
    time::Instant,
};
use tracing::Span;

/// The result of a warm-up, for the worker.
pub(crate) type WarmUpOutput = Box<dyn Any + Send>;

/// The state that the worker and the holder of a term share.
pub(crate) struct Scope {
    pub(crate) grant: GrantWriter,
    /// `None` under a session lock. A term that its user keeps must not keep the connections open.
    pub(crate) store: Option<Weak<dyn Store>>,
    /// Whether the lease is a place of a semaphore.
    pub(crate) is_place: AtomicBool,
    pub(crate) predecessor: Predecessor,
    pub(crate) inherited: Option<Note>,
    /// The trace of the acquire, which later spans of the term link to.
    pub(crate) acquired_in: TraceContext,
    quiesce: Mutex<Quiesce>,
    // Wakes the callers of `quiescing`.
    asked: Notify,
    // Made at its first use, because most terms have no wait that reads it.
    halfway: OnceLock<watch::Sender<Option<Instant>>>,
    note: Mutex<Option<Note>>,
    /// The largest note that the store accepts, in bytes.
    pub(crate) max_note: usize,
    warmed: Mutex<Option<WarmUpOutput>>,
    // The outcome that the work itself reported.
    work_end: Mutex<Option<WorkEnd>>,
    // Set if no work was done: the next term is then told what this one was told.
    unused: AtomicBool,
    /// Whether the inherited note is left again if the worker fails without leaving one.
    pub(crate) keeps_note: AtomicBool,
    /// Whether work was cut off, although the worker stopped in time.
    pub(crate) interrupted: AtomicBool,
    // Set when the user's code is given the term.
    begun: AtomicBool,
    /// Set while a worker actor starts.
    pub(crate) is_starting: AtomicBool,
    /// The trace of the takeover, if the term began by a handoff.
    pub(crate) assumed_in: OnceLock<TraceContext>,
    /// The span of a `Quiesce` that the interceptor has not passed on yet.
    quiesce_span: Mutex<Option<Span>>,
    on_started: OnceLock<Callback<()>>,
    pub(crate) belongings: Belongings,
    pub(crate) progress: Progress,
    // When the renewer last checked in, in nanoseconds on the clock.
    supervised: AtomicU64,
    // How long the grant or the last successful renewal took.
    latency: Mutex<Duration>,
    outranked: OnceLock<Callback<Stale>>,
    pub(crate) interceptor: OnceLock<mpsc::UnboundedSender<Intercepted>>,
    pub(crate) gate: OnceLock<Arc<dyn Gate>>,
    /// Set for the term of an election.
    pub(crate) health: OnceLock<Health>,
}

/// The request that the worker end.
#[derive(Default)]
struct Quiesce {
    // The time that the worker has, if it was asked.
    within: Option<Duration>,
    // Whether the worker has seen the request.
    noticed: bool,
    // Answered once the worker continues.
    resumed: Option<RpcReplyPort<()>>,
}

impl Quiesce {
    /// The worker checks for requests, so it is still running.
    fn confirm_resume(&mut self) {
        if let Some(resumed) = self.resumed.take() {
            let _ = resumed.send(());
        }
    }
}

impl Scope {
    pub(crate) fn new(
        grant: GrantWriter,
        predecessor: Predecessor,
        inherited: Option<Note>,
        max_note: usize,
        acquired_in: TraceContext,
        clock: Arc<dyn Clock>,
        app: Handle,
    ) -> Self {
        let now = clock.now().as_nanos();
        Self {
            grant,
            store: None,
            is_place: AtomicBool::new(false),
            predecessor,
            inherited,
            acquired_in,
            quiesce: Mutex::default(),
            asked: Notify::new(),
            halfway: OnceLock::new(),
            note: Mutex::new(None),
            max_note,
            warmed: Mutex::new(None),
            work_end: Mutex::default(),
            unused: AtomicBool::new(false),
            keeps_note: AtomicBool::new(false),
            interrupted: AtomicBool::new(false),
            begun: AtomicBool::new(false),
            is_starting: AtomicBool::new(false),
            assumed_in: OnceLock::new(),
            quiesce_span: Mutex::new(None),
            on_started: OnceLock::new(),
            belongings: Belongings::new(app),
            progress: Progress::new(clock),
            supervised: AtomicU64::new(now),
            latency: Mutex::default(),
            outranked: OnceLock::new(),
            interceptor: OnceLock::new(),
            gate: OnceLock::new(),
            health: OnceLock::new(),
        }
    }

    pub(crate) fn latency(&self) -> Duration {
        *lock(&self.latency)
    }

    pub(crate) fn set_latency(&self, took: Duration) {
        *lock(&self.latency) = took;
    }

    /// While a worker of any sort is asked to stop: when half of its time for that is over.
    pub(crate) fn halfway(&self) -> &watch::Sender<Option<Instant>> {
        self.halfway.get_or_init(watch::Sender::default)
    }

    pub(crate) fn ask_to_quiesce(&self, within: Duration) {
        lock(&self.quiesce).within = Some(within);
        self.asked.notify_waiters();
    }

    /// Withdraws the request to end. `done` is answered once the worker is known to continue: at once if it had not seen the
    /// request, otherwise when it next checks for requests.
    pub(crate) fn ask_to_resume(&self, done: RpcReplyPort<()>) {
        let mut quiesce = lock(&self.quiesce);
        quiesce.within = None;
        if std::mem::take(&mut quiesce.noticed) {
            quiesce.resumed = Some(done);
        } else {
            let _ = done.send(());
        }
    }

    pub(super) fn is_quiescing(&self) -> bool {
        let mut quiesce = lock(&self.quiesce);
        let asked = quiesce.within.is_some();
        quiesce.noticed |= asked;
        quiesce.confirm_resume();
        asked
    }

    pub(super) async fn quiescing(&self) -> Duration {
        lock(&self.quiesce).confirm_resume();
        loop {
            let mut asked = pin!(self.asked.notified());
            // Registered before the state is read, so that no request in between is missed.
            asked.as_mut().enable();
            {
                let mut quiesce = lock(&self.quiesce);
                if let Some(within) = quiesce.within {
                    quiesce.noticed = true;
                    return within;
                }
            }
            asked.await;
        }
    }

    pub(crate) fn leave_note(&self, note: Note) {
        *lock(&self.note) = Some(note);
    }

    pub(crate) fn give_warmed(&self, warmed: WarmUpOutput) {
        *lock(&self.warmed) = Some(warmed);
    }

    pub(super) fn take_warmed<T: 'static>(&self) -> Option<T> {
        let mut warmed = lock(&self.warmed);
        // A value of another type is kept.
        warmed
            .take_if(|warmed| warmed.is::<T>())
            .and_then(|warmed| warmed.downcast().ok())
            .map(|warmed| *warmed)
    }

    pub(super) fn work_ended(&self, how: WorkEnd) {
        *lock(&self.work_end) = Some(how);
    }

    /// The work may not have finished, unless it has said how it ended.
    pub(crate) fn doubt_work(&self) {
        lock(&self.work_end).get_or_insert(WorkEnd::Unknown);
    }

    pub(crate) fn work_end(&self) -> WorkEnd {
        lock(&self.work_end).unwrap_or_default()
    }

    pub(crate) fn begin(&self) {
        self.begun.store(true, Ordering::Relaxed);
    }

    /// The parent of the spans of the worker's start.
    pub(crate) fn start_trace(&self) -> &TraceContext {
        self.assumed_in.get().unwrap_or(&self.acquired_in)
    }

    pub(crate) fn on_started(&self, callback: impl Fn() + Send + Sync + 'static) {
        let _ = self.on_started.set(Callback::new(move |()| callback()));
    }

    /// The worker can do its work from now on.
    pub(crate) fn report_start(&self) {
        if let Some(callback) = self.on_started.get() {
            callback.call(());
        }
    }

    pub(crate) fn replace_quiesce_span(&self, span: Option<Span>) -> Option<Span> {
        std::mem::replace(&mut lock(&self.quiesce_span), span)
    }

    pub(super) fn pass_on(&self) {
        self.unused.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.unused.load(Ordering::Relaxed) || !self.begun.load(Ordering::Relaxed)
    }

    /// An actor that never started keeps the note, but does not count as unused: its start may have written something, and
    /// groups of shards avoid a replica by its failures.
    pub(crate) fn kept_note(&self, work: WorkEnd) -> Option<Note> {
        let is_kept = work == WorkEnd::Failed && self.keeps_note.load(Ordering::Relaxed);
        self.inherited.clone().filter(|_| is_kept || self.is_starting.load(Ordering::Relaxed))
    }

    pub(crate) fn take_note(&self) -> Option<Note> {
        lock(&self.note).take()
    }

    /// Ends everything that the worker has started in the term, and prevents new starts.
    pub(crate) fn abort_tasks(&self) {
        self.belongings.end();
    }

    /// Like [`Self::abort_tasks`], but also waits for it.
    pub(crate) async fn join_tasks(&self) {
        self.belongings.join().await;
        self.replace_quiesce_span(None);
    }

    pub(crate) fn supervise(&self, now: Moment) {
        self.supervised.store(now.as_nanos(), Ordering::Relaxed);
    }

    pub(crate) fn last_check_in(&self) -> Moment {
        Moment::from_nanos(self.supervised.load(Ordering::Relaxed))
    }

    pub(crate) fn on_outranked(&self, callback: impl Fn(Stale) + Send + Sync + 'static) {
        let _ = self.outranked.set(Callback::new(callback));
    }

    pub(super) fn report_outranked(&self, stale: Stale) {
        // First, so that the higher fence is known before anything can release the lease.
        if let Some(callback) = self.outranked.get() {
            callback.call(stale);
        }
        // All checks in this process fail at once. The renewer ends next.
        self.grant.end(leasehold_core::LostCause::Stale(stale));
    }
}
