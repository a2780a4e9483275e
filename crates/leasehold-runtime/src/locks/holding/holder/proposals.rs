//! The leader's contact with the candidates of one handoff: it finds them, delivers the proposals, and
//! notices one that has left.
//!
//! A plain election finds its candidates in the *roster*, the store's list of replicas that wait for the
//! lease. A shard group instead names the members that may take over, and *invites* each to join the roster.
//!
//! A *hedge* is a proposal to a further member while an earlier one is still open. The group allows it when
//! the observed warm-up times show that the earlier member is late. One shard at a time may also *guess*,
//! which is to hedge without such evidence. A group with `keep_warm` has neither limit.

use super::HolderMsg;
use crate::{
    client::messenger::MessengerMsg,
    health::Probes,
    locks::departure::{BusyGuard, Inviter, Successors},
    node::context::Context,
    support::reply::{Callback, Reply},
};
use leasehold_core::{
    Candidacy, LeaseName, ReplicaId,
    handoff::{HandoffId, To},
    internal::{
        handoff::{HandoffMessage, wire},
        sync::{AbortOnDrop, spawn_on},
    },
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, sleep_until},
};

/// The shortest delay before each check that a candidate is still in the roster. Most candidates answer
/// before the first check, and cost no further read.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between two checks grows up to this, unless `min_check_interval` is longer.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The shortest interval between two reads of the roster while waiting for an invited replica.
const MIN_INVITATION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before the successor is reminded to take the lease. On a nearby store, most successors have it
/// by then.
const REMIND_AFTER: Duration = Duration::from_millis(25);
/// On a distant store, the reminder waits for this many round trips instead.
const REMIND_AFTER_ROUND_TRIPS: u32 = 3;

/// The open proposals of one handoff. A *proposal* asks a candidate to warm up and take over.
pub(super) struct Proposals {
    ctx: Context,
    holder: Callback<HolderMsg>,
    lease: LeaseName,
    /// Who may take over: any candidate in the roster, or the members that a group names.
    pub(super) successors: Successors,
    /// The deadline for finding a successor, if the leader is leaving.
    pub(super) search_until: Instant,
    /// Set for a service, whose successor must be reachable.
    probes: Option<Arc<Probes>>,
    /// The shortest interval between two checks that a candidate is still in the roster.
    min_check_interval: Duration,
    /// When candidates are first checked. The delay counts from the first proposal. If many candidates have
    /// left together, the leader therefore waits once, not once for each.
    first_check_at: Option<Instant>,
    open: BTreeMap<ReplicaId, OpenProposal>,
    /// Set while this is the one shard that may hedge without evidence.
    guess_permit: Option<OwnedSemaphorePermit>,
    /// The task that reminds the successor to take the lease. Cancelled when a later term is seen.
    reminder: Option<AbortOnDrop>,
    /// The task that tells a leaving leader when a renewal is overdue.
    pub(super) trust_check: Option<AbortOnDrop>,
}

struct OpenProposal {
    id: HandoffId,
    opened_at: Instant,
    /// The proposal, held back until the candidate is known to be in the roster and reachable.
    unsent_message: Option<HandoffMessage>,
    _task: AbortOnDrop,
    /// Marks the candidate as busy while this proposal is open, unless the proposal is a hedge.
    _busy_guard: Option<BusyGuard>,
}

impl Proposals {
    /// Creates an empty set of proposals. `noticed_within` is how long a candidate may take to notice a
    /// message.
    pub(super) fn new(
        ctx: Context,
        holder: Callback<HolderMsg>,
        lease: LeaseName,
        probes: Option<Arc<Probes>>,
        noticed_within: Duration,
    ) -> Self {
        Self {
            ctx,
            holder,
            lease,
            successors: Successors::Candidates,
            search_until: Instant::now(),
            probes,
            min_check_interval: MIN_CHECK_INTERVAL.max(noticed_within),
            first_check_at: None,
            open: BTreeMap::new(),
            guess_permit: None,
            reminder: None,
            trust_check: None,
        }
    }

    /// Returns the candidates if they are known already. The list is empty if no further member should be
    /// asked yet. With `None`, the holder receives the candidates in a later message: from the read of the
    /// roster that this starts, or from a group that has yet to name them. In a group, this may also take or
    /// release the permit to guess.
    ///
    /// `live_candidates` has the candidates that may be warming up, in the order in which they were asked.
    pub(super) fn find_candidates(
        &mut self,
        to: &To,
        live_candidates: &[&ReplicaId],
    ) -> Option<Vec<ReplicaId>> {
        let (members, hedging) = match &self.successors {
            Successors::Candidates => {
                self.read_roster(to);
                return None;
            }
            Successors::Undecided => return None,
            Successors::Named(members, inviter) => (members, &inviter.hedging),
        };
        let Some(hedging) = hedging else { return Some(members.clone()) };

        // A further member is asked if no proposal is pending or a hedge is due. Before that, a shard may
        // send one hedge, and only with the group's permit to guess.
        let time_left = self.search_until - Instant::now();
        let is_next_due =
            live_candidates.last().is_none_or(|latest| hedging.is_due(self.proposal_age(latest), time_left));
        let has_hedged = live_candidates.len() > 1;
        if is_next_due {
            self.guess_permit = None;
        } else if has_hedged {
            return Some(Vec::new());
        } else if self.guess_permit.is_none() {
            let Some(permit) = hedging.try_guess() else { return Some(Vec::new()) };
            self.guess_permit = Some(permit);
        }

        // A hedge skips members that are warming up as the first choice for another shard, so that it does
        // not delay that shard's handoff.
        let is_free = |member: &&ReplicaId| self.open.is_empty() || !hedging.is_busy(member);
        Some(members.iter().filter(is_free).cloned().collect())
    }

    /// Returns how long the proposal to `candidate` has been open, or zero if there is none.
    fn proposal_age(&self, candidate: &ReplicaId) -> Duration {
        self.open.get(candidate).map_or(Duration::ZERO, |open| open.opened_at.elapsed())
    }

    /// Returns whether the `first` candidate should get the lease if none is ready. In a group, that
    /// candidate is the planned owner, and skipping it without evidence would pile the shards up on the other
    /// members.
    pub(super) fn prefers(&self, first: &ReplicaId) -> bool {
        let Successors::Named(_, inviter) = &self.successors else { return false };
        inviter.hedging.as_ref().is_none_or(|hedging| !hedging.appears_hung(first, self.proposal_age(first)))
    }

    /// Records in the group's statistics how long `candidate` took, and whether it overtook an earlier one.
    pub(super) fn on_ready(&self, candidate: &ReplicaId) {
        if let Successors::Named(_, Inviter { hedging: Some(hedging), .. }) = &self.successors
            && let Some(open) = self.open.get(candidate)
        {
            hedging.on_ready(candidate, open.opened_at.elapsed());
            if self.open.values().any(|other| other.opened_at < open.opened_at) {
                hedging.on_hedge_won();
            }
        }
    }

    /// Reads the other candidates from the roster, and sends them to the holder. If any successor will do, a
    /// service first probes which of them are reachable.
    fn read_roster(&self, to: &To) {
        let holder = self.holder.clone();
        let ctx = self.ctx.clone();
        let probes = if *to == To::Anyone { self.probes.clone() } else { None };
        let done = Reply::new(move |roster: Option<Vec<Candidacy>>| {
            let Some(roster) = roster else { return holder.call(HolderMsg::Candidates(None)) };
            let mut replicas = other_candidates(roster, &ctx.replica);
            let Some(probes) = probes else { return holder.call(HolderMsg::Candidates(Some(replicas))) };
            spawn_on(&ctx.worker_runtime, async move {
                probes.choose(&mut replicas).await;
                holder.call(HolderMsg::Candidates(Some(replicas)));
            });
        });
        let _ = self.ctx.messenger.cast(MessengerMsg::Candidates { name: self.lease.clone(), done });
    }

    /// Registers a new or repeated proposal. Returns the message if it can be sent now. Otherwise it is held
    /// back until the candidate has been checked, and a group member is invited to the roster.
    pub(super) fn propose(&mut self, to: &ReplicaId, proposal: HandoffMessage) -> Option<HandoffMessage> {
        let inviter = inviter_of(&self.successors);
        let open_proposal = self.open.get_mut(to).filter(|open| open.id == proposal.handoff);
        let was_sent_before = open_proposal.as_ref().is_some_and(|open| open.unsent_message.is_none());
        if was_sent_before {
            return Some(proposal);
        }
        if let Some(inviter) = inviter {
            inviter.invite.call(to.clone());
        }
        if let Some(open) = open_proposal {
            // The candidate is still being checked, so only replace the message that is held back.
            open.unsent_message = Some(proposal);
            return None;
        }

        let can_send_now = inviter.is_none() && self.probes.is_none();
        self.add_proposal(to, proposal);
        if can_send_now { self.take_unsent(to) } else { None }
    }

    /// Stores a new proposal as unsent, and spawns the check of its candidate. In a group, marks the
    /// candidate as busy, unless the proposal is a hedge.
    fn add_proposal(&mut self, to: &ReplicaId, proposal: HandoffMessage) {
        let inviter = inviter_of(&self.successors);
        let check = CandidateCheck {
            ctx: self.ctx.clone(),
            holder: self.holder.clone(),
            lease: self.lease.clone(),
            candidate: to.clone(),
            proposal: proposal.handoff,
            min_interval: self.min_check_interval,
            first_check_at: *self
                .first_check_at
                .get_or_insert_with(|| Instant::now() + self.min_check_interval),
        };
        let busy_guard = if self.open.is_empty() {
            inviter.and_then(|inviter| Some(inviter.hedging.as_ref()?.add_first_choice(to)))
        } else {
            None
        };
        let task = spawn_on(&self.ctx.internal_runtime, check.run(inviter.cloned(), self.probes.clone()));
        self.open.insert(
            to.clone(),
            OpenProposal {
                id: proposal.handoff,
                opened_at: Instant::now(),
                unsent_message: Some(proposal),
                _task: task.into(),
                _busy_guard: busy_guard,
            },
        );
    }

    /// Takes the proposal that was held back until `candidate` was found to be reachable.
    pub(super) fn take_unsent(&mut self, candidate: &ReplicaId) -> Option<HandoffMessage> {
        self.open.get_mut(candidate)?.unsent_message.take()
    }

    /// Reminds the successor to acquire the lease, after a short delay. Its watch normally reports the
    /// reservation first, and an immediate message would only compete with its acquire request for the store.
    pub(super) fn remind_later(&mut self, to: ReplicaId, reminder: &HandoffMessage, latency: Duration) {
        // Leave the successor most of the remaining time to act on the reminder.
        let max_delay = reminder.remaining / 8;
        let delay = REMIND_AFTER.max(latency * REMIND_AFTER_ROUND_TRIPS).min(max_delay);
        let messenger = self.ctx.messenger.clone();
        let message = wire::encode(reminder, &self.ctx.replica);
        let task = spawn_on(&self.ctx.internal_runtime, async move {
            sleep(delay).await;
            let _ = messenger.cast(MessengerMsg::Send { to, message });
        });
        self.reminder = Some(task.into());
    }

    /// Cancels the reminder, because the lease has been acquired again.
    pub(super) fn on_later_term(&mut self) {
        self.reminder = None;
    }

    /// Keeps the proposals for which `is_open` is true, and cancels the checks of all others. Releases the
    /// permit to guess if none is left.
    pub(super) fn retain(&mut self, is_open: impl Fn(&ReplicaId, HandoffId) -> bool) {
        self.open.retain(|candidate, open| is_open(candidate, open.id));
        if self.open.is_empty() {
            self.guess_permit = None;
        }
    }
}

/// Returns the candidates other than `leader`, in roster order. Skips hints, which are roster entries that do
/// not represent a candidate.
fn other_candidates(roster: Vec<Candidacy>, leader: &ReplicaId) -> Vec<ReplicaId> {
    roster
        .into_iter()
        .filter(|entry| !entry.is_hint() && entry.replica != *leader)
        .map(|entry| entry.replica)
        .collect()
}

/// Returns the group's inviter, or `None` unless a group has named the successors.
const fn inviter_of(successors: &Successors) -> Option<&Inviter> {
    if let Successors::Named(_, inviter) = successors { Some(inviter) } else { None }
}

/// A task that checks that a candidate is reachable and stays in the roster while its proposal is open.
struct CandidateCheck {
    ctx: Context,
    holder: Callback<HolderMsg>,
    lease: LeaseName,
    candidate: ReplicaId,
    proposal: HandoffId,
    /// The shortest interval between two reads of the roster.
    min_interval: Duration,
    /// When the roster is first read to see whether the candidate has left.
    first_check_at: Instant,
}

impl CandidateCheck {
    /// Reports whether the candidate is reachable, and reports again if it leaves the roster. With an
    /// `inviter`, first waits for the candidate to join the roster, and reports if it does not.
    async fn run(mut self, inviter: Option<Inviter>, probes: Option<Arc<Probes>>) {
        if let Some(inviter) = inviter {
            if !self.wait_for_candidacy(inviter.timeout).await {
                return self.report(Err("it has not followed its invitation".into()));
            }
            self.first_check_at = Instant::now() + self.min_interval;
        }
        let dial = async { self.report(self.dial(probes).await) };
        tokio::join!(dial, self.watch_candidacy());
    }

    /// Returns whether the candidate is in the roster. If the roster cannot be read, returns `true`, because
    /// a store error is no evidence that the candidate has left.
    async fn is_in_roster(&self) -> bool {
        let Ok(roster) = self.ctx.store.candidates(&self.lease).await else { return true };
        roster.iter().any(|candidacy| candidacy.replica == self.candidate)
    }

    /// Waits for an invited replica to join the roster. Returns `false` on timeout.
    async fn wait_for_candidacy(&self, timeout: Duration) -> bool {
        let invited_at = Instant::now();
        while !self.is_in_roster().await {
            if invited_at.elapsed() >= timeout {
                return false;
            }
            // Poll less often as the wait grows, which prolongs a long wait by at most an eighth.
            sleep((invited_at.elapsed() / 8).max(MIN_INVITATION_POLL_INTERVAL)).await;
        }
        true
    }

    /// Checks that the candidate answers at its address. Always succeeds without `probes`.
    async fn dial(&self, probes: Option<Arc<Probes>>) -> Result<(), Arc<str>> {
        let Some(probes) = probes else { return Ok(()) };
        let candidate = self.candidate.clone();
        // The connection belongs to the runtime of the workers.
        let dial_task = self.ctx.worker_runtime.spawn(async move { probes.check(&candidate).await });
        dial_task.await.unwrap_or_else(|_| Err("it could not be dialled".into()))
    }

    /// Polls the roster, and reports when the candidate has left it. Such a candidate sends no refusal, so
    /// the leader would otherwise keep waiting for it.
    async fn watch_candidacy(&self) {
        let proposed_at = Instant::now();
        sleep_until(self.first_check_at).await;
        while self.is_in_roster().await {
            // Sleeping for the elapsed time doubles the interval with each read, up to the maximum.
            sleep(proposed_at.elapsed().min(MAX_CHECK_INTERVAL).max(self.min_interval)).await;
        }
        self.report(Err("it is no longer a candidate".into()));
    }

    fn report(&self, result: Result<(), Arc<str>>) {
        self.holder.call(HolderMsg::Checked {
            candidate: self.candidate.clone(),
            proposal: self.proposal,
            result,
        });
    }
}
