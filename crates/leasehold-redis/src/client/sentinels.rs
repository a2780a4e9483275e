//! Follows the sentinels' choice of the primary.
//!
//! After a planned failover, the old primary takes writes for about ten more seconds, and all of them are
//! lost. The old primary is unaware of the failover, and a pub/sub notification would arrive after the first
//! of these writes. So an answer counts only if the sentinels, asked *after* it, still report its server as
//! the primary and are not promoting a replica. Every sentinel is queried, because only the one that leads a
//! failover knows of it before the promotion.
//!
//! The sentinels that answer may be cut off together with the primary, while the others replace it. So a write
//! also needs evidence: the word of so many sentinels that the others cannot elect a leader for a failover,
//! or else a [`confirmation`] of the replicas. Either is enough, so that the loss of only the sentinels, or of
//! only the replicas, ends no lease.
//!
//! A *round* is one query to every sentinel that has not just failed. Concurrent callers share a round, so
//! this process has at most one query in flight for each sentinel.

mod confirmation;
mod view;

use super::{Client, Connection};
use crate::{
    config::Target,
    error::{setup_error, timeout_error},
    script::Request,
};
use confirmation::count_replicas;
use leasehold_core::{
    BootClock, Clock, Finding, Moment, Severity, StoreErrorKind,
    driver::{DriverError, address::Host, or_doubt},
    internal::{
        link::{either_ok, first_ok},
        sync::lock,
    },
};
use leasehold_net::Dialer;
use redis::RedisError;
use std::{pin::pin, sync::atomic::Ordering::Relaxed, time::Duration};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{sleep, timeout},
};
use view::{Role, View};

/// The longest wait for one sentinel while others answer.
const MAX_SENTINEL_WAIT: Duration = Duration::from_secs(3);
/// How long further sentinels may take to complete the evidence, before the replicas are asked as well.
const SENTINELS_HEAD_START: Duration = Duration::from_millis(100);
/// The pause between two rounds while a replica is being promoted.
const PROMOTION_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long to wait before querying a sentinel again after a failure.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(250);
/// How long a new connection waits for the sentinels, as a multiple of the configured connect timeout or, by
/// default, of the limit for one round trip.
const DISCOVERY_TIMEOUT_FACTOR: u32 = 4;

/// The latest answers of the configured sentinels. Empty if the address names no sentinels.
pub(super) struct Sentinels {
    /// The name under which the sentinels monitor the primary.
    name: String,
    /// The latest round that a caller waits for.
    round: u64,
    members: Vec<Sentinel>,
    /// Whether the primary has replicas, according to the last sentinels that have answered.
    knows_replicas: bool,
}

/// One sentinel: its latest answer, and the means of querying it.
struct Sentinel {
    host: Host,
    /// The latest round that this sentinel has answered or failed.
    round: u64,
    /// The latest answer; `None` if the sentinel has not answered yet, has failed since, or does not know the
    /// name.
    view: Option<View>,
    /// How many sentinels this one knew at its latest answer, including itself. It is kept after a failure.
    sentinel_count: usize,
    /// Set if the latest query has failed.
    failure: Option<Failure>,
    /// Whether an answer is late. The sentinel is then asked, but not waited for, until it answers again.
    is_late: bool,
    /// How long the latest answer took.
    answer_time: Duration,
    connection: Option<Connection>,
    dialer: Dialer,
    /// The task that is querying this sentinel.
    task: Option<AbortHandle>,
}

/// Whether an answer counts, and why.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Enough sentinels confirm its server, or it needs no evidence.
    Current,
    /// All replicas have the writes of its connection. That says nothing about those of another connection.
    Replicated,
    /// Its server has been replaced, so the request must be sent again.
    Outdated,
}

struct Failure {
    error: DriverError,
    failed_at: Moment,
}

impl Sentinel {
    fn has_failed_recently(&self) -> bool {
        self.failure
            .as_ref()
            .is_some_and(|failure| BootClock.now().since(failure.failed_at) < PAUSE_AFTER_FAILURE)
    }

    fn record_answer(&mut self, round: u64, view: Option<View>, connection: Connection) {
        self.round = round;
        if let Some(view) = &view {
            self.sentinel_count = view.sentinel_count;
        }
        self.view = view;
        self.connection = Some(connection);
        self.failure = None;
        self.is_late = false;
    }

    fn record_failure(&mut self, round: u64, error: DriverError) {
        if self.view.is_some() {
            tracing::warn!(
                sentinel = %self.host,
                error = %error.kind(),
                "a sentinel has stopped answering, so a failover that it leads is noticed late"
            );
        }
        self.round = round;
        self.view = None;
        self.connection = None;
        self.failure = Some(Failure { error, failed_at: BootClock.now() });
    }
}

impl Sentinels {
    /// Creates the state in a watch channel, on which callers wait for their round.
    pub(super) fn channel(target: &Target) -> watch::Sender<Self> {
        let (hosts, name) = match target {
            Target::Sentinel { sentinels, master, .. } => (sentinels.clone(), master.clone()),
            _ => Default::default(),
        };
        let new_sentinel = |host| Sentinel {
            host,
            round: 0,
            view: None,
            sentinel_count: 0,
            failure: None,
            is_late: false,
            answer_time: Duration::ZERO,
            connection: None,
            dialer: Dialer::default(),
            task: None,
        };
        let members = hosts.into_iter().map(new_sentinel).collect();
        watch::Sender::new(Self { name, round: 0, members, knows_replicas: true })
    }

    fn views(&self) -> Vec<&View> {
        self.members.iter().filter_map(|member| member.view.as_ref()).collect()
    }

    /// Whether every sentinel has finished `round`, apart from those marked as late.
    fn is_complete(&self, round: u64) -> bool {
        self.members.iter().all(|member| member.round >= round || member.is_late)
    }

    fn has_answer(&self, round: u64) -> bool {
        self.members.iter().any(|member| member.round >= round && member.failure.is_none())
    }

    fn have_all_finished(&self, round: u64) -> bool {
        self.members.iter().all(|member| member.round >= round)
    }

    /// Whether enough sentinels have answered `round`, and do not suspect the primary. A failover needs the votes
    /// of more than half of all sentinels, whatever the quorum. So half of them are enough, because one of these
    /// would have taken part in it.
    ///
    /// A higher quorum is not relied on, because each sentinel has its own.
    fn confirms_primary(&self, round: u64) -> bool {
        let views = self.views();
        let answers = self.members.iter().filter(|member| member.round >= round);
        let votes =
            answers.filter_map(|member| member.view.as_ref()).filter(|view| !view.suspects_primary(&views));
        let vote_count = votes.count();
        // Exactly half of the address is too few if it lacks a sentinel, which could vote with the other half.
        let known_count = self.members.iter().map(|member| member.sentinel_count).max().unwrap_or(0);
        let listed_count = self.members.len();
        2 * vote_count > listed_count || 2 * vote_count >= listed_count.max(known_count)
    }

    /// Returns why no primary is known. In order of preference: a login was denied, the sentinels that
    /// answered know no primary, or a query failed. Returns `None` if all queries are still pending.
    fn discovery_error(&self, round: u64) -> Option<DriverError> {
        let mut failures = self.members.iter().filter_map(|member| Some(&member.failure.as_ref()?.error));
        if let Some(denial) = failures.clone().find(|error| is_denial(error)) {
            return Some(denial.clone());
        }
        if self.has_answer(round) { Some(no_primary_error()) } else { failures.next().cloned() }
    }
}

impl Client {
    /// Calls `attempt`, which should begin with [`find_primary`](Self::find_primary), and again while it is
    /// silent. So a primary that has lost power is not waited for after the sentinels have replaced it.
    pub(super) async fn dial_via_sentinels<T, F: Future<Output = Result<T, DriverError>>>(
        &self,
        attempt: impl FnMut() -> F,
    ) -> Result<T, DriverError> {
        let config = self.config();
        // Each step of an attempt has its own limit, and the failure of the first attempt ends the dial.
        let limit = self.discovery_timeout() * 2 + config.limits.operation();
        let result = config.limits.dial(&config.address(), limit, attempt).await;
        result.unwrap_or_else(|| Err(timeout_error(limit, config.tls.is_some())))
    }

    /// Makes one attempt to connect to the primary that the sentinels name. The `redis` crate's sentinel
    /// client is not used, because it allows only 500 ms for an answer.
    pub(super) async fn find_primary(&self, response_timeout: Duration) -> Result<Connection, DriverError> {
        let round = self.begin_round();
        let limit = self.discovery_timeout();
        self.wait_until(limit, |state| {
            state.have_all_finished(round) || (state.is_complete(round) && state.has_answer(round))
        })
        .await;

        let (primaries, failure) = {
            let state = self.inner.sentinels.borrow();
            (view::reachable_primaries(&state.views()), state.discovery_error(round))
        };
        let attempts =
            primaries.into_iter().map(|host| self.connect_if_primary(host, response_timeout)).collect();
        let result = first_ok(Duration::ZERO, attempts, is_denial).await;
        result.unwrap_or_else(|| {
            Err(failure.unwrap_or_else(|| timeout_error(limit, self.config().tls.is_some())))
        })
    }

    fn discovery_timeout(&self) -> Duration {
        self.config().limits.connect(1) * DISCOVERY_TIMEOUT_FACTOR
    }

    async fn connect_if_primary(
        &self,
        host: Host,
        response_timeout: Duration,
    ) -> Result<Connection, DriverError> {
        let servers = &self.inner.servers;
        let mut connection = servers.connect_once(&servers.client_for(&host)?, response_timeout).await?;
        match count_replicas(&mut connection).await {
            Ok(Some(_)) => Ok(connection.with_sentinel_host(host)),
            Ok(None) => Err(no_primary_error()),
            Err(error) => Err(setup_error(&error)),
        }
    }

    /// Checks whether an answer came from a primary that has been replaced.
    /// If so, drops the connections to that server. Waits while a replica is being promoted. If that takes
    /// too long, or if a write gets no evidence, a successful request fails with an unknown outcome.
    ///
    /// A refusal is checked too: an old primary that has lost its replicas may refuse what the new one
    /// accepts. `error` is the request's error, if any.
    pub(super) async fn judge_answer(
        &self,
        connection: &Connection,
        request: &Request,
        error: Option<&RedisError>,
    ) -> Result<Verdict, DriverError> {
        // Only a server that the sentinels have named can be replaced by them.
        let Some(server) = connection.sentinel_host() else { return Ok(Verdict::Current) };
        let has_answered = error.is_none_or(|error| error.code().is_some());
        if !has_answered || !request.is_script() {
            return Ok(Verdict::Current);
        }

        let needs_evidence = request.may_write && error.is_none();
        let decision = async {
            loop {
                let round = self.run_round().await;
                let mut role = self.role_of(server);
                let mut evidence = Ok(Verdict::Current);
                if needs_evidence && role == Role::Primary {
                    evidence = self.gather_evidence(connection, round).await;
                    // Late sentinels may have answered meanwhile.
                    role = self.role_of(server);
                }
                match role {
                    Role::Primary => return evidence,
                    Role::Replaced => return Ok(Verdict::Outdated),
                    Role::Undecided => sleep(PROMOTION_POLL_INTERVAL).await,
                }
            }
        };
        let limits = &self.config().limits;
        match timeout(limits.for_caller(limits.request()), Box::pin(decision)).await {
            Ok(result) => result,
            // The failover is still undecided. A refusal can be reported as it is, but a success may be lost.
            Err(_) if error.is_some() => Ok(Verdict::Current),
            Err(_) => Err(failover_error()),
        }
    }

    /// Waits for evidence that the server of `connection` was still the primary when `round` began.
    async fn gather_evidence(&self, connection: &Connection, round: u64) -> Result<Verdict, DriverError> {
        let is_confirmed = || {
            let is_confirmed = self.inner.sentinels.borrow().confirms_primary(round);
            if is_confirmed {
                self.inner.most_replicas.store(0, Relaxed);
            }
            is_confirmed
        };
        // Slow sentinels answer at about the same time, and a `WAIT` for a dead replica blocks the connection.
        let is_decided = |state: &Sentinels| state.confirms_primary(round) || state.have_all_finished(round);
        self.wait_until(SENTINELS_HEAD_START, is_decided).await;
        if is_confirmed() {
            return Ok(Verdict::Current);
        }
        // The missing sentinels may only be slow.
        let by_late_sentinels = async {
            self.wait_until(self.config().limits.response(), is_decided).await;
            if is_confirmed() { Ok(Verdict::Current) } else { Err(()) }
        };
        let by_replicas = async { self.confirm_by_replicas(connection).await.map(|()| Verdict::Replicated) };
        either_ok(by_replicas, by_late_sentinels).await
    }

    /// Whether the sentinels have chosen a primary other than `server`. If so, drops the connections to it.
    /// Without sentinels, the answer is `false`.
    pub(crate) async fn is_replaced(&self, server: Option<&Host>) -> bool {
        let Some(server) = server else { return false };
        if !self.has_sentinels() {
            return false;
        }
        self.run_round().await;
        self.role_of(server) == Role::Replaced
    }

    /// Returns what the sentinels last said about a server, and drops the connections to it if it has been
    /// replaced.
    fn role_of(&self, server: &Host) -> Role {
        let role = view::role_of(&self.inner.sentinels.borrow().views(), server);
        if role == Role::Replaced {
            let is_to_server = |connection: &Connection| connection.sentinel_host() == Some(server);
            self.lock().connection.take_if(|connection| is_to_server(connection));
            lock(&self.inner.replicas.idle).retain(|connection| !is_to_server(connection));
        }
        role
    }

    /// Runs a round, and waits for the answers of all sentinels that are not late. Returns its number.
    async fn run_round(&self) -> u64 {
        let round = self.begin_round();
        // If all sentinels are late at once, this process may have been paused, with their answers about to
        // arrive. So wait for a first answer for up to twice the usual time.
        self.wait_until(self.sentinel_timeout() * 2, |state| {
            state.is_complete(round)
                && (state.has_answer(round) || state.members.iter().all(|member| member.failure.is_some()))
        })
        .await;
        round
    }

    /// Reports unusable and unlisted sentinels, whose failovers this process would notice late.
    pub(crate) async fn diagnose_sentinels(&self) -> Vec<Finding> {
        self.run_round().await;
        let state = self.inner.sentinels.borrow();
        let warning = |code, text| Finding { severity: Severity::Warning, code, text };
        let unusable = state.members.iter().filter(|member| member.view.is_none()).map(|member| {
            let cause = match &member.failure {
                Some(failure) => failure.error.kind().to_string(),
                None if member.is_late => "it does not answer".to_owned(),
                None => format!("it knows no primary {:?}", state.name),
            };
            let text = format!(
                "The sentinel {} cannot be used: {cause}. If it leads a failover, a lease that is granted \
                 meanwhile can get two holders. Repair it, or remove it from the address.",
                member.host
            );
            warning("sentinel-unusable", text)
        });
        let mut findings: Vec<_> = unusable.collect();

        let known_count = state.views().iter().map(|view| view.sentinel_count).max().unwrap_or(0);
        let listed_count = state.members.len();
        if known_count > listed_count {
            let text = format!(
                "The address names {listed_count} of {known_count} sentinels. If another one leads a \
                 failover, a lease that is granted meanwhile can get two holders. Name each sentinel in \
                 the address."
            );
            findings.push(warning("sentinels-unlisted", text));
        }
        findings
    }

    /// Returns how long a sentinel may take to answer before it counts as late.
    fn sentinel_timeout(&self) -> Duration {
        self.config().limits.renewal_patience().min(MAX_SENTINEL_WAIT)
    }

    /// Waits until `condition` holds or `limit` has passed. The caller goes on with the answers so far.
    async fn wait_until(&self, limit: Duration, condition: impl FnMut(&Sentinels) -> bool) {
        let mut state_rx = self.inner.sentinels.subscribe();
        timeout(limit, async { drop(state_rx.wait_for(condition).await) }).await.ok();
    }

    /// Starts a round, whose queries are all sent after this call, and returns its number.
    fn begin_round(&self) -> u64 {
        let mut round = 0;
        self.inner.sentinels.send_if_modified(|state| {
            state.round += 1;
            round = state.round;
            for (index, member) in state.members.iter_mut().enumerate() {
                if member.has_failed_recently() {
                    member.round = round;
                } else if member.task.as_ref().is_none_or(AbortHandle::is_finished) {
                    member.task = Some(self.lock_on_live_runtime().spawn(self.clone().poll_sentinel(index)));
                }
            }
            // Nothing has changed for callers that wait for an earlier round, so they are not woken.
            false
        });
        round
    }

    /// Asks one sentinel until it has answered the latest round, or fails.
    async fn poll_sentinel(self, index: usize) {
        let state_tx = &self.inner.sentinels;
        let name = state_tx.borrow().name.clone();
        let mut is_done = false;
        while !is_done {
            let (round, connection) = {
                let state = state_tx.borrow();
                (state.round, state.members[index].connection.clone())
            };
            let mark_late = || state_tx.send_modify(|state| state.members[index].is_late = true);
            let sent_at = BootClock.now();
            let answer = or_doubt(
                Some(self.sentinel_timeout()),
                Box::pin(self.fetch_view(index, &name, connection)),
                mark_late,
            )
            .await;

            state_tx.send_modify(|state| {
                let member = &mut state.members[index];
                match answer {
                    Ok((view, connection)) => {
                        member.answer_time = BootClock.now().since(sent_at);
                        member.record_answer(round, view, connection);
                    }
                    // A failure also counts for the rounds that have begun since the query was sent.
                    Err(error) => member.record_failure(state.round, error),
                }
                is_done = member.round == state.round;
                if is_done {
                    member.task = None;
                }
                let views = state.views();
                if !views.is_empty() {
                    state.knows_replicas = views.iter().any(|view| view.knows_replicas);
                }
            });
        }
    }

    /// Queries the sentinel at `index`, connecting if necessary. Returns its view (`None` if it does not know
    /// `name`), and the connection for reuse.
    async fn fetch_view(
        &self,
        index: usize,
        name: &str,
        existing_connection: Option<Connection>,
    ) -> Result<(Option<View>, Connection), DriverError> {
        let config = self.config();
        let fetch_afresh = async {
            let servers = &self.inner.servers;
            let dialer = self.inner.sentinels.borrow().members[index].dialer.clone();
            let mut connection =
                servers.connect_to(&servers.sentinel(index)?, config.limits.response(), &dialer).await?;
            let view = View::fetch(&mut connection, name).await;
            Ok((view.map_err(|error| setup_error(&error))?, connection))
        };
        let Some(mut connection) = existing_connection else { return fetch_afresh.await };

        connection.apply_limits(&config.limits);
        let mut fetch_on_existing =
            pin!(async move { View::fetch(&mut connection, name).await.map(|view| (view, connection)) });
        // Further connections would only add to the load of a sentinel that is known to be slow.
        let answer_time = self.inner.sentinels.borrow().members[index].answer_time;
        let patience = (answer_time * 2).min(config.limits.response() * 3 / 4).max(self.sentinel_timeout());
        match timeout(patience, &mut fetch_on_existing).await {
            Ok(Ok(answer)) => Ok(answer),
            // The sentinel may have closed an idle connection, or may need a new password.
            Ok(Err(_)) => fetch_afresh.await,
            // The sentinel may be slow, or the connection may be dead.
            Err(_) => either_ok(fetch_afresh, fetch_on_existing).await,
        }
    }
}

fn is_denial(error: &DriverError) -> bool {
    *error.kind() == StoreErrorKind::Denied
}

fn no_primary_error() -> DriverError {
    DriverError::refused(StoreErrorKind::Unreachable)
        .because("no sentinel knows such a primary: the name is wrong, or its primary is being replaced")
}

/// Returns the error for a write to a primary that is being replaced. The new primary may or may not have it.
pub(super) fn failover_error() -> DriverError {
    DriverError::unknown(StoreErrorKind::Unreachable).because("the sentinels are replacing the primary")
}
