//! Keeps the route to the leader of one lease.
//!
//! One task looks for the route on behalf of all waiting calls, and only while there are any. Requests are
//! sent only to a term that was found open, and over a connection that is not silent. So a call that times out
//! while it waits is known not to be delivered.
//!
//! A *term* is one period of leadership, and is *open* while its actor admits calls. A *route* is a
//! connection to the process that serves the term. A *keyed* call is addressed to an entity (a virtual
//! actor), which can move to another group of shards.

use super::{
    client::{Route, Search},
    leases::{Leases, View, search_backoff},
};
use crate::{
    Reason, TARGET,
    budget::{Budget, KeyShares},
    limits::Limits,
    method::Descriptor,
    wire::ProbeMode,
};
use leasehold_core::{TraceContext, internal::sync::AbortOnDrop};
use leasehold_runtime::{Fence, Leader, LeaseName};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep},
};
use tracing::{Instrument, field::Empty};

/// How long answers are still awaited from a term that was lost.
const ANSWER_WAIT_AFTER_LOSS: Duration = Duration::from_millis(250);
/// How long answers are awaited after the orderly end of a term. They were sent, and only a slow process or
/// network delays them.
const ANSWER_WAIT_AFTER_RELEASE: Duration = Duration::from_secs(20);
/// A route that has lasted this long is replaced without backoff when it fails.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// Shortens the pause after a route has failed early, because its leader was reachable a moment ago.
const RECONNECT_BACKOFF_DIVISOR: u32 = 10;
/// A warning is logged once a search has been failing for this long. With the default ttl, a normal failover
/// finishes sooner, and so causes no warning.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// How often the store is asked whether the entities have moved, while their leader is silent.
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the proxies of one service, or of one group of shards, have in common.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) protocol: Descriptor,
    pub(super) limits: Limits,
    /// The budget for requests. Each lease has a share of it.
    pub(super) budget: Arc<Budget>,
}

/// One lease that a proxy calls, with the route to its leader and the limits of its pending calls.
pub(super) struct Target {
    pub(super) protocol: Descriptor,
    pub(super) limits: Limits,
    /// Has one permit for each call that may be unfinished at a time.
    pub(super) pending: Semaphore,
    /// The limits of keyed calls, which do not use `pending`.
    pub(super) keys: Arc<KeyShares>,
    pub(super) budget: Arc<Budget>,
    pub(super) leases: Arc<Leases>,
    pub(super) name: LeaseName,
    /// What is known from the store about the current leader and the terms that have ended.
    pub(super) view: watch::Receiver<View>,
    resolver: Arc<Resolver>,
    _resolver_task: AbortOnDrop,
}

/// The state of the task that searches for the route.
struct Resolver {
    protocol: Descriptor,
    /// The state of the search. Its receivers are the callers that wait for a route.
    state: watch::Sender<State>,
    /// Notified when a caller begins to wait for a route.
    route_requested: Notify,
    /// Notified when the current route has failed.
    route_failed: Notify,
    /// Notified when a keyed call has timed out.
    call_timed_out: Notify,
}

/// The state of the search for a route.
enum State {
    /// There is no route yet, and callers wait.
    Searching(Reason),
    Found(Arc<Route>),
    /// Waiting would not help, so callers fail at once.
    Refused(Reason),
}

impl Target {
    /// Creates the target for the lease `name`, and spawns its resolver, which stops when it is dropped.
    pub(super) fn new(leases: &Arc<Leases>, name: LeaseName, settings: &Settings) -> Arc<Self> {
        let Settings { protocol, limits, .. } = *settings;
        let state = watch::Sender::new(State::Searching(Reason::NoLeader));
        let resolver = Arc::new(Resolver {
            protocol,
            state,
            route_requested: Notify::new(),
            route_failed: Notify::new(),
            call_timed_out: Notify::new(),
        });
        Arc::new(Self {
            _resolver_task: AbortOnDrop::from(
                leases.client.runtime.spawn(resolver.clone().run(leases.clone(), name.clone())),
            ),
            protocol,
            limits,
            pending: Semaphore::new(limits.pending_calls),
            keys: KeyShares::new(limits.pending_calls),
            budget: settings.budget.share(),
            leases: leases.clone(),
            view: leases.view(&name),
            name,
            resolver,
        })
    }

    /// Returns the current route, or waits for one within a `service.wait` span.
    pub(super) async fn route_for_call(&self) -> Result<Arc<Route>, Reason> {
        if let State::Found(route) = &*self.resolver.state.borrow()
            && route.link.silence().is_none()
        {
            return Ok(route.clone());
        }
        let span = tracing::info_span!(target: TARGET, "service.wait", lease = %self.name, reason = Empty);
        let wait = WaitGuard { target: self, span: &span, initial_reason: self.wait_reason() };
        let route = self.route(|_| true).instrument(span.clone()).await?;
        if let Some(trace) = &route.info.trace {
            self.leases.client.instruments.link(&span, &TraceContext::parse(trace));
        }
        drop(wait);
        Ok(route)
    }

    /// Waits for a route for which `accepts` returns `true`, and whose connection is not silent. Fails if
    /// waiting would not help.
    pub(super) async fn route(&self, accepts: impl Fn(&Route) -> bool) -> Result<Arc<Route>, Reason> {
        let mut state = self.resolver.state.subscribe();
        self.resolver.route_requested.notify_one();
        loop {
            let found = match &*state.borrow_and_update() {
                State::Found(route) if accepts(route) => Some(route.clone()),
                State::Refused(reason) => return Err(reason.clone()),
                State::Found(_) | State::Searching(_) => None,
            };
            let Some(route) = found else {
                let _ = state.changed().await;
                continue;
            };
            // The route stays during a silence. A new one would need a probe, which a slow link may hold up.
            tokio::select! {
                biased;
                result = Box::pin(route.link.ready()) => match result {
                    Ok(()) => return Ok(route),
                    Err(reason) => self.on_route_failed(&route, reason),
                },
                _ = state.changed() => {}
            }
        }
    }

    /// Returns a route to a term that has ended, for its last events.
    pub(super) async fn route_to_ended(&self, leader: &Leader) -> Result<Arc<Route>, Reason> {
        let protocol = &self.protocol;
        self.leases
            .client
            .find(Search { lease: &self.name, leader, protocol, mode: ProbeMode::Immediate, is_retry: false })
            .await
    }

    /// Returns why there is no route, for a caller whose wait has timed out.
    pub(super) fn wait_reason(&self) -> Reason {
        self.resolver.wait_reason()
    }

    /// Discards `route` and starts a new search, unless the route has already been replaced.
    pub(super) fn on_route_failed(&self, route: &Arc<Route>, reason: Reason) {
        self.resolver.state.send_if_modified(|state| {
            let is_current = matches!(state, State::Found(current) if Arc::ptr_eq(current, route));
            if is_current {
                *state = State::Searching(reason);
                self.resolver.route_failed.notify_waiters();
            }
            is_current
        });
    }

    /// Starts a check of whether the entities have moved, because many calls can time out before a dead
    /// connection is noticed. The route stays if they have not moved: the leader may only be slow.
    pub(super) fn on_keyed_timeout(&self) {
        self.resolver.call_timed_out.notify_waiters();
    }

    /// Resolves when the term of `fence` is lost or has a successor, and its last answers have had time to
    /// arrive. A release alone is not enough.
    pub(super) async fn wait_for_next_term(&self, fence: Fence) {
        let is_lost = |view: &View| view.lost == Some(fence);
        let is_over =
            |view: &View| is_lost(view) || view.leader.as_ref().is_some_and(|leader| leader.fence != fence);
        let was_lost = self.view.clone().wait_for(is_over).await.is_ok_and(|view| is_lost(&view));
        sleep(if was_lost { ANSWER_WAIT_AFTER_LOSS } else { ANSWER_WAIT_AFTER_RELEASE }).await;
    }
}

/// Records in a span why a call has waited: the current reason, or the first one if a route was found.
struct WaitGuard<'a> {
    target: &'a Target,
    span: &'a tracing::Span,
    initial_reason: Reason,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let reason = match &*self.target.resolver.state.borrow() {
            State::Searching(reason) | State::Refused(reason) => reason.kind(),
            State::Found(_) => self.initial_reason.kind(),
        };
        self.span.record("reason", reason);
    }
}

impl Resolver {
    fn wait_reason(&self) -> Reason {
        match &*self.state.borrow() {
            State::Searching(reason) | State::Refused(reason) => reason.clone(),
            State::Found(route) => route.link.silence().unwrap_or(Reason::Timeout),
        }
    }

    /// Maintains the route, and starts over whenever the leader changes.
    async fn run(self: Arc<Self>, leases: Arc<Leases>, name: LeaseName) {
        let mut view = leases.view(&name);
        loop {
            let leader = view.borrow().leader.clone();
            tokio::select! {
                biased;
                _ = view.wait_for(|view| view.leader != leader) => {}
                () = self.maintain_route(&leases, &name, leader.as_ref()) => {}
            }
        }
    }

    /// Finds a route to `leader` while callers wait, and replaces the route when it fails. Runs until it is
    /// dropped.
    async fn maintain_route(&self, leases: &Leases, lease: &LeaseName, leader: Option<&Leader>) {
        let wait_reason = if leader.is_some() { Reason::NotReady } else { Reason::NoLeader };
        self.state.send_replace(State::Searching(wait_reason));
        let mut backoff = search_backoff();
        let mut is_retry = false;
        let mut failing_since = None;
        loop {
            // Search only while a caller waits.
            while self.state.receiver_count() == 0 {
                failing_since = None;
                self.route_requested.notified().await;
            }
            match self.search(leases, lease, leader, is_retry).await {
                Ok(route) => {
                    // Register before the route is published, so that no failure is missed.
                    let route_failed = self.route_failed.notified();
                    let found_at = Instant::now();
                    self.state.send_replace(State::Found(route.clone()));
                    tokio::select! {
                        biased;
                        () = route_failed => {}
                        () = self.drop_route_when_moved(leases) => {}
                        // An unused route must not keep the former connection open.
                        reason = route.link.replaced() => {
                            self.state.send_replace(State::Searching(reason));
                        }
                    }
                    drop(route);
                    is_retry = false;
                    // Back off if routes fail as soon as they are found, to avoid a busy loop.
                    if found_at.elapsed() < STABLE_AFTER {
                        // That can last, as behind a proxy that passes probes, but no subscriptions.
                        if failing_since.get_or_insert(found_at).elapsed() >= WARN_AFTER {
                            leases.warn_of_no_leader(lease, &self.wait_reason());
                        }
                        sleep(backoff.next_delay() / RECONNECT_BACKOFF_DIVISOR).await;
                    } else {
                        failing_since = None;
                        backoff.reset();
                    }
                }
                Err(reason) => {
                    let first_failure_at = *failing_since.get_or_insert_with(Instant::now);
                    if first_failure_at.elapsed() >= WARN_AFTER {
                        leases.warn_of_no_leader(lease, &reason);
                    }
                    // Fail the callers only after a retry, because the first attempt may have used an
                    // outdated address.
                    if is_retry && !reason.is_transient() {
                        self.state.send_replace(State::Refused(reason.clone()));
                    } else {
                        self.state.send_replace(State::Searching(reason.clone()));
                    }
                    sleep(backoff.next_delay()).await;
                    // Clear a refusal, so that new callers wait for the next attempt.
                    self.state.send_replace(State::Searching(reason));
                    is_retry = true;
                }
            }
        }
    }

    /// Checks after each timeout of a keyed call whether the entities have moved to another group. If so,
    /// discards the route and returns.
    async fn drop_route_when_moved(&self, leases: &Leases) {
        loop {
            self.call_timed_out.notified().await;
            if let Err(redirect @ Reason::Layout(_)) = Box::pin(leases.check_successor()).await {
                self.state.send_replace(State::Searching(redirect));
                return;
            }
        }
    }

    /// Redirects callers if the store says that their entities have moved to another group. This runs
    /// concurrently with a search for the leader, and never ends that search, because the store's entry may
    /// be outdated.
    async fn redirect_callers(&self, leases: &Leases) -> Infallible {
        loop {
            sleep(SUCCESSOR_POLL_INTERVAL).await;
            if let Err(redirect @ Reason::Layout(_)) = leases.check_successor().await {
                self.state.send_replace(State::Refused(redirect));
            } else if matches!(*self.state.borrow(), State::Refused(_)) {
                // The store no longer confirms the redirect, so let callers wait again.
                self.state.send_replace(State::Searching(Reason::NotReady));
            }
        }
    }

    /// Makes one attempt to reach `leader`. A retry also reads the store, in case the watch is late or the
    /// group has been replaced. Store errors and redirects are published in `state` while the attempt runs.
    async fn search(
        &self,
        leases: &Leases,
        lease: &LeaseName,
        leader: Option<&Leader>,
        is_retry: bool,
    ) -> Result<Arc<Route>, Reason> {
        let refresh_result = if is_retry { leases.refresh(lease).await } else { Ok(()) };
        let Some(leader) = leader else {
            // Look for a more specific reason for the vacancy than `NoLeader`.
            refresh_result?;
            if is_retry {
                leases.check_successor().await?;
                leases.check_stored_layout().await?;
            }
            return Err(Reason::NoLeader);
        };

        let search = Search { lease, leader, protocol: &self.protocol, mode: ProbeMode::UntilOpen, is_retry };
        if let Err(reason) = &refresh_result {
            self.state.send_replace(State::Searching(reason.clone()));
        }
        // Continue despite a store error, because a known leader may still answer.
        let result = tokio::select! {
            biased;
            result = Box::pin(leases.client.find(search)) => result,
            never = Box::pin(self.redirect_callers(leases)) => match never {},
        };

        // An unreachable leader cannot report that its entities have moved, so ask the store.
        if result.is_err()
            && is_retry
            && refresh_result.is_ok()
            && let Err(redirect @ Reason::Layout(_)) = leases.check_successor().await
        {
            return Err(redirect);
        }
        // Prefer the store's error to a transient one, because it explains why no other leader is found.
        let route = result.map_err(|reason| match refresh_result {
            Err(store_error) if reason.is_transient() => store_error,
            _ => reason,
        })?;
        leases.check_count(route.info.shards)?;
        Ok(route)
    }
}
