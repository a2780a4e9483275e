//! Decides whether a server may grant a lease. It may not while it can evict leases, nor after a restart that
//! may have lost some, until those have expired.
//!
//! A *run* is the life of one server process. A write that somebody will rely on carries a [`Guard`]: the tags
//! of the runs that may accept it. Its script compares them with the server's `INFO`. On any other run, it
//! writes nothing and returns that `INFO`, from which the driver [learns](Trust::learn), and then refuses the
//! write or sends it again. So the check costs no round trip, and holds on whichever connection, node of a
//! Cluster or server behind a proxy the script arrives.
//!
//! Each run is judged once. It needs no wait if it is the first, or on evidence that it has all earlier writes.
//!
//! An empty server looks like a new one, so a run counts as the first unless one of these shows another:
//!
//! * It has loaded a log, or keys from a snapshot. Redis does not tell whether that was a clean shutdown's.
//! * The key `server`, which `driver/restarts.rs` writes, has changed, or names another run than the first that was met.
//! * It has started since this store was opened, in the place of a server that the store knew.
//!
//! The evidence is that the key `server` has not changed, and one of these:
//!
//! * The run has completed a sync with a primary.
//! * It has loaded a log as a primary, and both it and the run before are known to sync each write.
//!
//! Neither brings back what an earlier run has lost, so a run that is learnt later takes over that run's wait.
//!
//! If scripts cannot read `INFO`, the driver reads it for each such write, and compares the tags itself. If the
//! driver cannot read it either, it goes by what it has learnt before, and otherwise trusts the server.

mod run;

pub(crate) use run::Run;

use leasehold_core::{BootClock, Clock, Durability, Moment, StoreErrorKind, internal::sync::lock};
use run::Start;
use std::{sync::Mutex, time::Duration};

/// For how many milliseconds of the server's clock a script relies on the check of an earlier one. No server
/// restarts in that time, and a busy one is spared most calls of `INFO`. `scripts/run.lua` has this number too.
const CHECK_LIFETIME_MS: u64 = 5;
/// The oldest runs beyond this number are forgotten, and learnt again if they still serve.
const MAX_RUNS: usize = 256;

/// What a write needs of its server.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need {
    /// A grant needs the server to evict nothing, and every lost lease with this ttl to have expired.
    Grant(Duration),
    /// A fence mark needs the server to evict nothing.
    Mark,
    /// A ledger only needs its writer to know of a restart. The end of a run must always be recorded.
    Ledger,
}

/// Who can read `INFO`. One who is refused stops trying, because the server logs each denial.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Checker {
    #[default]
    Script,
    Driver,
    Nobody,
}

/// What the key `server` says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Recorded {
    Run(String),
    Absent,
    /// The key could not be read, or the store is in a Cluster, which has none.
    #[default]
    Unknown,
}

impl Recorded {
    fn names_another_run(&self, id: &str) -> bool {
        matches!(self, Self::Run(recorded_id) if recorded_id != id)
    }
}

/// The condition on the server that a write carries.
pub(crate) struct Guard {
    pub(crate) checker: Checker,
    /// The end of the last check, and the tags of the trusted runs.
    text: String,
    /// The end of the check that the script may rely on. `None` if a check must not serve other writes.
    checked_until: Option<u64>,
}

impl Guard {
    /// Returns the argument of `scripts/run.lua`, which is empty if scripts cannot check the server.
    pub(crate) fn argument(&self) -> &str {
        if self.checker == Checker::Script { &self.text } else { "" }
    }

    /// Makes the comparison that the script would make.
    pub(crate) fn accepts(&self, run: &Run) -> bool {
        let mut tag = String::new();
        run.append_tag(&mut tag);
        self.text.contains(&tag)
    }
}

/// What a driver knows about its servers.
pub(crate) struct Trust {
    opened_at: Moment,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    runs: Vec<KnownRun>,
    checker: Checker,
    /// The key `server`, as this process has last read or written it.
    recorded: Recorded,
    /// The policy that evicted when the store was opened. It counts until `INFO` shows a policy again.
    opening_policy: Option<String>,
    checked_until: u64,
}

struct KnownRun {
    run: Run,
    /// The latest restart in which confirmed writes may have been lost: that of this run, or of an earlier one.
    loss: Option<Start>,
    /// Whether it has evicted since the store was opened. That is a mistake in the setup, and no outage.
    has_always_evicted: bool,
}

/// What the servers said when the store was opened.
pub(crate) struct Opening {
    pub(crate) runs: Vec<Run>,
    pub(crate) durability: Durability,
    /// Whether the user may not run `INFO`.
    pub(crate) is_denied: bool,
    /// The policy of a server that evicts, according to `INFO` or `CONFIG`.
    pub(crate) evicting_policy: Option<String>,
}

impl Default for Opening {
    fn default() -> Self {
        Self { runs: Vec::new(), durability: Durability::Server, is_denied: false, evicting_policy: None }
    }
}

impl State {
    /// Whether a new run may lack writes that an earlier one has confirmed. The module's header has the rule.
    fn may_have_lost(&self, run: &Run, recorded: &Recorded, open_for: Duration) -> bool {
        let predecessor = self.runs.iter().map(|known| &known.run).rfind(|known| known.port == run.port);
        // Behind a proxy, a further run may be another shard, so only the first is compared with the key.
        let has_replaced = if self.runs.is_empty() {
            run.max_age < open_for || recorded.names_another_run(&run.id)
        } else {
            predecessor.is_some() && run.start.age(BootClock.now()) <= open_for
        };
        let has_restarted = has_replaced || run.has_loaded_keys || run.has_loaded_log;

        let has_key_changed = matches!(self.recorded, Recorded::Run(_))
            && *recorded != Recorded::Unknown
            && *recorded != self.recorded;
        let syncs_each_write = |run: &Run| run.durability == Durability::PowerLoss;
        let has_whole_log = run.has_loaded_log
            && !run.has_been_replica
            && syncs_each_write(run)
            && predecessor.is_none_or(syncs_each_write);
        let has_all_writes = run.has_synced_with_primary || has_whole_log;
        has_key_changed || (has_restarted && !has_all_writes)
    }

    fn latest_loss(&self, now: Moment) -> Option<Start> {
        self.runs.iter().filter_map(|known| known.loss).min_by_key(|loss| loss.age(now))
    }
}

impl Trust {
    pub(crate) fn new(opening: Opening, recorded: Recorded) -> Self {
        let Opening { runs, is_denied, evicting_policy, .. } = opening;
        let to_known = |run: Run| {
            let loss = State::default().may_have_lost(&run, &recorded, Duration::ZERO).then_some(run.start);
            KnownRun { loss, has_always_evicted: run.evicting_policy.is_some(), run }
        };
        let state = Mutex::new(State {
            runs: runs.into_iter().map(to_known).collect(),
            checker: if is_denied { Checker::Nobody } else { Checker::Script },
            recorded,
            opening_policy: evicting_policy,
            checked_until: 0,
        });
        Self { opened_at: BootClock.now(), state }
    }

    /// Returns the guard for a write. `is_one_server` is `None` while that is unknown.
    ///
    /// # Errors
    /// If a server is known to evict or to have restarted, and no script could tell.
    pub(crate) fn guard(&self, need: Need, is_one_server: Option<bool>) -> Result<Guard, StoreErrorKind> {
        let state = lock(&self.state);
        let now = BootClock.now();
        let is_checked_by_script = state.checker == Checker::Script;
        if let (Some(policy), Need::Grant(_) | Need::Mark) = (&state.opening_policy, need)
            && (!is_checked_by_script || state.runs.iter().any(|known| !known.run.shows_policy))
        {
            return Err(StoreErrorKind::Config(eviction_message(policy).into()));
        }
        if !is_checked_by_script {
            let wait = state.runs.iter().map(|known| known.wait(need, now)).max().unwrap_or_default();
            if !wait.is_zero() {
                return Err(restarted(wait));
            }
        }

        // A check is shared only among writes to one server, and only once that has passed the same test.
        let is_one_server = is_one_server.unwrap_or(state.runs.len() == 1);
        let is_shared = is_checked_by_script
            && is_one_server
            && state.runs.iter().all(|known| known.run.evicting_policy.is_none() && known.accepts(need, now));
        let checked_until = is_shared.then_some(state.checked_until);
        let mut text = format!("{:013}", checked_until.unwrap_or(0));
        for known in state.runs.iter().filter(|known| known.accepts(need, now)) {
            known.run.append_tag(&mut text);
        }
        Ok(Guard { checker: state.checker, text, checked_until })
    }

    /// Records that a script has accepted `guard` at `time_ms` of the server's clock.
    pub(crate) fn on_accepted(&self, guard: &Guard, time_ms: u64) {
        // The answer has the whole milliseconds of the script's time. Before the old check's end, it made none.
        if guard.checked_until.is_some_and(|until| time_ms >= until) {
            lock(&self.state).checked_until = time_ms + CHECK_LIFETIME_MS;
        }
    }

    /// Records that the checkers before `next` cannot read `INFO`.
    pub(crate) fn leave_checks_to(&self, next: Checker) {
        let mut state = lock(&self.state);
        state.checker = state.checker.max(next);
    }

    pub(crate) fn knows_any_run(&self) -> bool {
        !lock(&self.state).runs.is_empty()
    }

    pub(crate) fn knows(&self, id: &str) -> bool {
        lock(&self.state).runs.iter().any(|known| known.run.id == id)
    }

    /// Records a run that a write has met. Its durability and `recorded` count only if the run is new.
    pub(crate) fn learn(&self, run: Run, recorded: Recorded) {
        let mut state = lock(&self.state);
        state.checked_until = 0;
        if run.shows_policy {
            state.opening_policy = None;
        }
        if let Some(known) = state.runs.iter_mut().find(|known| known.run.id == run.id) {
            known.has_always_evicted &= run.evicting_policy.is_some();
            known.run.evicting_policy = run.evicting_policy;
            return;
        }

        let now = BootClock.now();
        let own_loss = state.may_have_lost(&run, &recorded, now.since(self.opened_at)).then_some(run.start);
        let loss = own_loss.into_iter().chain(state.latest_loss(now)).min_by_key(|loss| loss.age(now));
        state.recorded = recorded;
        if state.runs.len() == MAX_RUNS {
            state.runs.remove(0);
        }
        state.runs.push(KnownRun { run, loss, has_always_evicted: false });
    }

    /// Whether the run with this id may have lost writes, and the key `server` does not tell new processes so.
    pub(crate) fn is_loss_unrecorded(&self, id: &str) -> bool {
        let state = lock(&self.state);
        !state.recorded.names_another_run(id)
            && state.runs.iter().any(|known| known.run.id == id && known.loss.is_some())
    }

    /// Records what this process has written to the key `server`.
    pub(crate) fn on_recorded(&self, recorded: Recorded) {
        lock(&self.state).recorded = recorded;
    }

    /// Returns why the run with this id may not accept a write, if that is so.
    pub(crate) fn refusal(&self, id: &str, need: Need) -> Option<StoreErrorKind> {
        let now = BootClock.now();
        let state = lock(&self.state);
        let known = state.runs.iter().find(|known| known.run.id == id && !known.accepts(need, now))?;
        Some(match &known.run.evicting_policy {
            Some(policy) if known.has_always_evicted => {
                StoreErrorKind::Config(eviction_message(policy).into())
            }
            Some(policy) => StoreErrorKind::NotWriting(eviction_message(policy).into()),
            None => restarted(known.wait(need, now)),
        })
    }

    /// Returns how long ago the latest run began that may have lost writes.
    pub(crate) fn time_since_loss(&self) -> Option<Duration> {
        let now = BootClock.now();
        lock(&self.state).latest_loss(now).map(|loss| loss.age(now))
    }
}

impl KnownRun {
    fn accepts(&self, need: Need, now: Moment) -> bool {
        matches!(need, Need::Ledger) || (self.run.evicting_policy.is_none() && self.wait(need, now).is_zero())
    }

    /// Returns for how much longer somebody may rely on a lease that this run has lost.
    fn wait(&self, need: Need, now: Moment) -> Duration {
        match (need, self.loss) {
            (Need::Grant(ttl), Some(loss)) => ttl.saturating_sub(loss.age(now)),
            _ => Duration::ZERO,
        }
    }
}

const fn restarted(wait: Duration) -> StoreErrorKind {
    StoreErrorKind::Restarted(Duration::from_secs(wait.as_secs() + 1))
}

fn eviction_message(policy: &str) -> String {
    format!(
        "with maxmemory-policy {policy}, Redis may evict a lease while it is held, so it is not used for leases: \
         run `CONFIG SET maxmemory-policy noeviction`, or choose a volatile-* policy; on a managed \
         server, turn eviction off in its settings"
    )
}
