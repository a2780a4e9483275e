//! Decides whether a server may grant a lease. It may not while it can evict leases, nor after a restart that
//! may have lost some, until those have expired.
//!
//! A *run* is the life of one server process. A write that somebody will rely on carries a [`Guard`]: the tags
//! of the runs that may accept it. Its script compares them with the server's `INFO`. On any other run, it
//! writes nothing and returns that `INFO`, from which the driver [learns](Trust::learn), and then refuses the
//! write or sends it again. So the check costs no round trip, and holds on whichever connection, node of a
//! Cluster or server behind a proxy the script arrives.
//!
//! A server that may have lost writes looks like a new one. It counts as restarted only on evidence:
//!
//! * It has loaded keys from a snapshot. Redis does not tell whether that was written at a clean shutdown.
//! * It has the name of another run in the key `server`, which `driver/restarts.rs` writes.
//! * It has started since this store was opened, in the place of a server that the store knew.
//!
//! If scripts cannot read `INFO`, the driver goes by what it has learnt before, and otherwise trusts the server.

mod run;

pub(crate) use run::Run;

use leasehold_core::{BootClock, Clock, Durability, Moment, StoreErrorKind, sync::lock};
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

/// The condition on the server that a write carries.
pub(crate) struct Guard {
    /// The argument of `scripts/run.lua`. It is empty if the server cannot be checked.
    pub(crate) text: String,
    /// The end of the check that the script may rely on. `None` if a check must not serve other writes.
    checked_until: Option<u64>,
}

/// What a driver knows about its servers.
pub(crate) struct Trust {
    opened_at: Moment,
    /// What the settings promised at that time.
    durability: Durability,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    runs: Vec<KnownRun>,
    /// Whether the scripts cannot read `INFO`. They then stop trying, because the server logs each denial.
    is_blind: bool,
    /// The policy that evicted when the store was opened. It counts until a script reports a run.
    opening_policy: Option<String>,
    checked_until: u64,
}

struct KnownRun {
    run: Run,
    /// Whether the run may lack writes that an earlier one has confirmed.
    may_have_lost: bool,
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

impl Trust {
    /// `recorded_run` is the value of the key `server`.
    pub(crate) fn new(opening: Opening, recorded_run: Option<&str>) -> Self {
        let Opening { runs, durability, is_denied, evicting_policy } = opening;
        let to_known = |run: Run| {
            let has_restarted = run.has_loaded_keys || recorded_run.is_some_and(|id| id != run.id);
            let may_have_lost = has_restarted && run.loses_in_a_crash(durability);
            KnownRun { may_have_lost, has_always_evicted: run.evicting_policy.is_some(), run }
        };
        let runs = runs.into_iter().map(to_known).collect();
        let state = Mutex::new(State {
            runs,
            is_blind: is_denied,
            opening_policy: evicting_policy,
            checked_until: 0,
        });
        Self { opened_at: BootClock.now(), durability, state }
    }

    /// Returns the guard for a write. `is_one_server` is `None` while that is unknown.
    ///
    /// # Errors
    /// If a server is known to evict or to have restarted, and no script could tell.
    pub(crate) fn guard(&self, need: Need, is_one_server: Option<bool>) -> Result<Guard, StoreErrorKind> {
        let state = lock(&self.state);
        let now = BootClock.now();
        if state.is_blind {
            let wait = state.runs.iter().map(|known| known.wait(need, now)).max().unwrap_or_default();
            return match (&state.opening_policy, need) {
                (Some(policy), Need::Grant(_) | Need::Mark) => {
                    Err(StoreErrorKind::Config(eviction_message(policy).into()))
                }
                _ if wait.is_zero() => Ok(Guard { text: String::new(), checked_until: None }),
                _ => Err(restarted(wait)),
            };
        }

        // A check is shared only among writes to one server, and only once that has passed the same test.
        let is_one_server = is_one_server.unwrap_or(state.runs.len() == 1);
        let is_shared = is_one_server
            && state.runs.iter().all(|known| known.run.evicting_policy.is_none() && known.accepts(need, now));
        let checked_until = is_shared.then_some(state.checked_until);
        let mut text = format!("{:013}", checked_until.unwrap_or(0));
        for known in state.runs.iter().filter(|known| known.accepts(need, now)) {
            known.run.append_tag(&mut text);
        }
        Ok(Guard { text, checked_until })
    }

    /// Records that a script has accepted `guard` at `time_ms` of the server's clock.
    pub(crate) fn on_accepted(&self, guard: &Guard, time_ms: u64) {
        // The answer has the whole milliseconds of the script's time. Before the old check's end, it made none.
        if guard.checked_until.is_some_and(|until| time_ms >= until) {
            lock(&self.state).checked_until = time_ms + CHECK_LIFETIME_MS;
        }
    }

    /// Records that a script could not read `INFO`.
    pub(crate) fn on_hidden(&self) {
        lock(&self.state).is_blind = true;
    }

    /// Records the run that a script has reported. Returns whether it is new, and may have lost writes.
    pub(crate) fn learn(&self, run: Run) -> bool {
        let mut state = lock(&self.state);
        state.checked_until = 0;
        state.opening_policy = None;
        if let Some(known) = state.runs.iter_mut().find(|known| known.run.id == run.id) {
            known.has_always_evicted &= run.evicting_policy.is_some();
            known.run.evicting_policy = run.evicting_policy;
            return false;
        }

        let now = BootClock.now();
        let open_for = now.since(self.opened_at);
        let has_replaced = if state.runs.is_empty() {
            run.max_age < open_for
        } else {
            run.age(now) <= open_for && state.runs.iter().any(|known| known.run.port == run.port)
        };
        let may_have_lost = (has_replaced || run.has_loaded_keys) && run.loses_in_a_crash(self.durability);
        if state.runs.len() == MAX_RUNS {
            state.runs.remove(0);
        }
        state.runs.push(KnownRun { run, may_have_lost, has_always_evicted: false });
        may_have_lost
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
        let state = lock(&self.state);
        state.runs.iter().filter(|known| known.may_have_lost).map(|known| known.run.age(now)).min()
    }
}

impl KnownRun {
    fn accepts(&self, need: Need, now: Moment) -> bool {
        matches!(need, Need::Ledger) || (self.run.evicting_policy.is_none() && self.wait(need, now).is_zero())
    }

    /// Returns for how much longer somebody may rely on a lease that this run has lost.
    fn wait(&self, need: Need, now: Moment) -> Duration {
        match need {
            Need::Grant(ttl) if self.may_have_lost => ttl.saturating_sub(self.run.age(now)),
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
         run `CONFIG SET maxmemory-policy noeviction`, or choose a volatile-* policy"
    )
}
