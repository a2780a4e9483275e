//! Connects the [`Access`] of one handle to its term, its keeper and the replica's health.

use super::{
    entry::{Entry, Kind},
    keeper::{ChildSpec, KeeperMsg, LastWrite, Status},
};
use crate::{
    health::reachability::{Monitor, Probe},
    observe::resources::{ResourceTelemetry, cause_of},
    term::{StopRequest, Term},
};
use leasehold_core::{
    BoxFuture, Fence, FencedError, Grant, LeaseName, Mark, ResourceName, Stale, TraceContext, Writer,
    backoff::doubled,
    internal::{link::backoff, sync::lock},
    resource::{Access, Keeping, Resource},
};
use ractor::{ActorCell, ActorStatus};
use std::{
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// A caller that waits for this long causes a warning, because a silent server causes no error.
const WARN_AFTER: Duration = Duration::from_secs(10);
/// A request that begins late in a stop may be the last flush, so it gets some time too.
const MIN_WAIT: Duration = Duration::from_secs(2);
/// A hold cannot hand over. If it waited for ever, one replica that is cut off would block the lease for all.
const MAX_WAIT_OF_HOLD: Duration = Duration::from_mins(1);
/// A caller that waits looks this often whether its hold should give up.
const WAIT_TICK: Duration = Duration::from_secs(1);
/// A server that has just refused a step answers a probe within this time.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A [`Resource`] without its types.
pub(super) trait Adapter: Probe {
    fn settle<'a>(&'a self, access: &'a Access, request: u64) -> BoxFuture<'a, Result<(), FencedError>>;
}

impl<R: Resource> Adapter for R {
    fn settle<'a>(&'a self, access: &'a Access, request: u64) -> BoxFuture<'a, Result<(), FencedError>> {
        Box::pin(Resource::settle(self, access, request))
    }
}

pub(super) struct Link {
    term: Term,
    entry: Arc<Entry>,
    /// The marks and tokens of all leases of the work, in the order of their names.
    tokens: Vec<(Mark, Fence)>,
    /// `None` if the resource is the user's actor.
    adapter: Option<Arc<dyn Adapter>>,
    /// Set for an adapter in an election, a group, or a schedule with `led_by`.
    monitor: Option<Arc<Monitor>>,
    /// Why the last attempt has failed, for the error of a caller that gives up.
    last_failure: Mutex<Option<String>>,
    opened_at: Instant,
}

impl Link {
    pub(super) fn new(
        term: &Term,
        name: &str,
        kind: Kind,
        adapter: Option<Arc<dyn Adapter>>,
    ) -> Result<Arc<Self>, FencedError> {
        term.check()?;
        if term.is_shared() {
            return Err(FencedError::Shared { lease: term.name().clone() });
        }
        let resource = ResourceName::new(name).map_err(FencedError::failed)?;
        let mark_of = |lease: &LeaseName| Mark { resource: resource.clone(), lease: lease.clone() };
        let entry = term.work.resources.entry(term, mark_of(term.name()), kind)?;
        let grants = term.claims().iter().map(|claim| &claim.grant);
        let mut tokens: Vec<_> = grants.map(|grant| (mark_of(grant.name()), grant.fence())).collect();
        tokens.sort_by(|(a, _), (b, _)| a.lease.cmp(&b.lease));
        let monitor = adapter.clone().and_then(|adapter| term.monitor(&entry.mark, adapter));
        Ok(Arc::new(Self {
            term: term.clone(),
            entry,
            tokens,
            adapter,
            monitor,
            last_failure: Mutex::default(),
            opened_at: Instant::now(),
        }))
    }

    fn telemetry(&self) -> &ResourceTelemetry {
        &self.term.claim.resource_telemetry
    }

    fn is_elected(&self) -> bool {
        self.term.work.leadership().is_some()
    }

    /// Runs `open` in its span. A leader's first opening belongs to the takeover, and any other to its caller.
    pub(super) async fn trace_open<T>(
        &self,
        open: BoxFuture<'_, Result<T, FencedError>>,
    ) -> Result<T, FencedError> {
        let traces = &self.telemetry().traces;
        let caller = traces.here();
        let is_first = !self.entry.was_traced.swap(true, Relaxed);
        let is_takeover = is_first && (self.is_elected() || caller.is_none());
        let parent = if is_takeover { self.term.start_trace() } else { &caller };
        let span = traces.fence_open(self.mark(), self.term.fence(), parent);
        let result = open.await;
        span.end_fenced("opened", result.as_ref().err());
        result
    }

    /// Waits for the doubts that exist now, so that later ones cannot starve the caller.
    pub(super) async fn wait_until_settled(&self) -> Result<(), FencedError> {
        // A loop that retries at once on a closed resource must not keep its thread.
        tokio::task::coop::consume_budget().await;
        // The term of each lease of the work can open the same name, and then has an entry of its own.
        let other_marks = self.tokens.iter().map(|(mark, _)| mark).filter(|mark| *mark != self.mark());
        let others = other_marks.filter_map(|mark| self.term.work.resources.get(mark));
        let others: Vec<_> = others.map(|entry| (entry.doubt_count(), entry)).collect();

        self.wait_for_doubts(&self.entry, self.entry.doubt_count()).await?;
        for (count, entry) in others {
            self.wait_for_doubts(&entry, count).await?;
        }
        Ok(())
    }

    async fn wait_for_doubts(&self, entry: &Entry, count: u64) -> Result<(), FencedError> {
        self.wait_for(entry, |status| (status.settled >= count).then_some(())).await
    }

    pub(super) async fn start_actor(&self, spec: ChildSpec) -> Result<(), FencedError> {
        let (done, result) = oneshot::channel();
        let _ = self.entry.keeper.cast(KeeperMsg::Start { spec, done });
        tokio::select! {
            biased;
            Ok(result) = result => result,
            error = self.wait_limit() => Err(error),
        }
    }

    /// Returns the user's actor, and waits for it during a restart.
    pub(super) async fn running_actor(&self) -> Result<ActorCell, FencedError> {
        self.wait_until_settled().await?;
        self.wait_for(&self.entry, |status| {
            status.actor.clone().filter(|actor| actor.get_status() <= ActorStatus::Running)
        })
        .await
    }

    /// Waits until `find` gets a value from the status of `entry`, and checks that the resource is still open.
    async fn wait_for<T>(
        &self,
        entry: &Entry,
        find: impl Fn(&Status) -> Option<T>,
    ) -> Result<T, FencedError> {
        let mut status = entry.status.clone();
        let found = async {
            loop {
                self.check()?;
                if let Some(value) = find(&status.borrow_and_update()) {
                    return Ok(value);
                }
                status.changed().await.map_err(|_| self.closed_error())?;
            }
        };
        tokio::select! {
            biased;
            result = found => result,
            error = self.wait_limit() => Err(error),
        }
    }

    /// Warns while a caller waits. Returns, with the reason, when a hold should wait no longer.
    async fn watch_long_wait(&self) -> &'static str {
        let mut waited = Duration::ZERO;
        while self.is_elected() || waited < MAX_WAIT_OF_HOLD {
            sleep(WAIT_TICK).await;
            waited += WAIT_TICK;
            // The run keeps the schedule's lease, for which the new leader waits.
            if self.term.work.has_lost_lead()
                && self.monitor.as_ref().is_some_and(|monitor| monitor.unfit_reason().is_some())
            {
                return "because the lead has moved";
            }
            if waited.as_secs().is_multiple_of(WARN_AFTER.as_secs()) {
                self.telemetry().warn(self.mark(), "requests are waiting for a resource", &self.wait_cause());
            }
        }
        "after a minute"
    }

    fn wait_cause(&self) -> String {
        lock(&self.last_failure)
            .clone()
            // A pool can keep a request waiting, and tell only a probe why.
            .or_else(|| self.monitor.as_ref()?.unfit_reason())
            .unwrap_or_else(|| "it does not answer, or its pool is busy".to_owned())
    }

    fn closed_error(&self) -> FencedError {
        match self.term.check() {
            Err(lost) => lost.into(),
            Ok(_) => FencedError::failed(format!("{} is closed, because its term is ending", self.mark())),
        }
    }

    async fn settle(
        self: Arc<Self>,
        adapter: Arc<dyn Adapter>,
        request: u64,
        caller: TraceContext,
    ) -> Result<(), FencedError> {
        let span = self.telemetry().traces.fence_settle(self.mark(), self.term.fence(), &caller);
        let access = Access::new(self.clone());
        let result = access.retry_without_limit(|| self.try_settle(&*adapter, &access, request)).await;
        span.end_fenced("settled", result.as_ref().err());
        result
    }

    /// Makes one attempt to settle. A leader waits out a refusal that a probe meets too, as it does an outage.
    /// Ending the term would move the work even if all replicas are refused.
    async fn try_settle(
        &self,
        adapter: &dyn Adapter,
        access: &Access,
        request: u64,
    ) -> Result<(), FencedError> {
        let result = adapter.settle(access, request).await;
        if !self.is_elected() || !matches!(result, Err(FencedError::Failed(_))) {
            return result;
        }
        match timeout(REFUSAL_TIMEOUT, adapter.probe()).await {
            Ok(Err(fault @ FencedError::Unknown(_))) => Err(fault),
            // The fault may have ended just before the probe.
            Ok(_) => adapter.settle(access, request).await,
            Err(_elapsed) => result,
        }
    }
}

impl Keeping for Link {
    fn mark(&self) -> &Mark {
        &self.entry.mark
    }

    fn tokens(&self) -> &[(Mark, Fence)] {
        &self.tokens
    }

    fn grant(&self) -> &Grant {
        self.term.grant()
    }

    fn check(&self) -> Result<(), FencedError> {
        self.term.check()?;
        if self.entry.status.has_changed().is_err() {
            return Err(self.closed_error());
        }
        Ok(())
    }

    fn closed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut status = self.entry.status.clone();
            while status.changed().await.is_ok() {}
        })
    }

    fn wait_limit(&self) -> BoxFuture<'_, FencedError> {
        Box::pin(async {
            let stop = StopRequest::of(&self.term);
            let halfway = async {
                sleep(MIN_WAIT).await;
                stop.halfway().await;
            };
            let when = tokio::select! {
                biased;
                () = self.closed() => return self.closed_error(),
                () = halfway => "because the worker must stop",
                when = self.watch_long_wait() => when,
            };
            FencedError::failed(format!("gave up waiting for {} {when}: {}", self.mark(), self.wait_cause()))
        })
    }

    fn next_request(&self) -> BoxFuture<'_, Result<u64, FencedError>> {
        Box::pin(async {
            self.wait_until_settled().await?;
            Ok(self.entry.last_request.fetch_add(1, Relaxed) + 1)
        })
    }

    fn back_off(&self, failures: u32) -> BoxFuture<'_, ()> {
        let step = doubled(MIN_BACKOFF, failures, MAX_BACKOFF);
        Box::pin(sleep(backoff(step, MAX_BACKOFF).next_delay()))
    }

    fn on_doubt(self: Arc<Self>, request: u64) {
        let caller = self.telemetry().traces.here();
        // The count rises here, so that no later request overtakes the message. The lock keeps the messages in
        // the order of the count.
        let mut doubts = lock(&self.entry.doubts);
        *doubts += 1;
        if let Some(adapter) = &self.adapter {
            let settle = self.clone().settle(adapter.clone(), request, caller);
            let _ = self.entry.keeper.cast(KeeperMsg::Settle(Box::pin(settle)));
        } else {
            // The keeper may be waiting for the actor's `pre_start`, which would wait for this doubt.
            let message = format!("{}: only a new term can settle the write of an actor", self.mark());
            self.term.work.children.report_keeper_failure(message.into());
        }
    }

    fn on_result(&self, result: Result<(), &FencedError>) {
        match result {
            Ok(()) => {
                *lock(&self.last_failure) = None;
                if let Some(monitor) = &self.monitor {
                    monitor.on_answer();
                }
            }
            Err(error @ FencedError::Unknown(_)) => {
                let cause = cause_of(error);
                self.telemetry().warn(self.mark(), "a request to a resource has failed", &cause);
                *lock(&self.last_failure) = Some(cause);
            }
            Err(FencedError::Stale(stale)) => {
                // A plain adapter that was given the access has reported this refusal already.
                if !self.entry.was_refused.load(Relaxed) {
                    self.on_refusal(self.mark(), *stale);
                }
            }
            Err(_) => {}
        }
    }

    fn on_own_failure(&self, error: &FencedError) {
        let cause = cause_of(error);
        self.telemetry().warn(self.mark(), "a request to a resource has failed", &cause);
        if let Some(monitor) = &self.monitor {
            monitor.on_own_failure(cause);
        }
    }

    fn opened_at(&self) -> Instant {
        self.opened_at
    }

    fn on_write(&self, sent_at: Instant, outcome: &'static str) {
        *lock(&self.entry.last_write) = Some(LastWrite { sent_at, ended_at: Instant::now(), outcome });
    }

    fn on_refusal(&self, mark: &Mark, stale: Stale) {
        self.entry.was_refused.store(true, Relaxed);
        // A refusal names only a token, which several leases may have. Raising a counter is always safe.
        let claims = self.term.claims().iter();
        let mut refused: Vec<_> = claims.filter(|claim| claim.grant.fence() == stale.presented).collect();
        if refused.is_empty() {
            refused.push(&self.term.claim);
        }
        let lease = refused[0].grant.name().clone();
        self.term.refused(&Mark { resource: mark.resource.clone(), lease }, stale);
        for claim in refused {
            claim.report_outranked(stale);
        }
    }
}
