//! An election: it campaigns for a lease again after each term, until it is stopped.
//!
//! ```text
//! Campaigning ── won ──► Leading ── term over ──► Resting ── rested ──► Campaigning
//! ```

mod asking;
mod builder;
mod candidate;
mod flapping;
mod handle;
mod leader;
mod leading;
mod pacer;
mod preferring;
mod resting;
mod succession;

pub use builder::{ElectError, ElectionBuilder};
pub(crate) use candidate::{CampaignMsg, CampaignOptions, Candidate, Verdict, Win};
pub(crate) use handle::shut;
pub use handle::{Election, Position};
pub use leader::Leader;
pub(crate) use pacer::Pacer;
pub(crate) use succession::WarmUp;

use crate::{
    client::messenger::MessengerMsg,
    context::Context,
    handoff::Asker,
    health::Health,
    holding::holder::{HolderMsg, Settings, TermNews},
    observe::{event::Happening, measurement::Measurement, standing::StandingFeed},
    stopped::Worst,
    support::{alarm::Alarm, ended::ended, reply::Callback, seed},
    worker::WorkerFactory,
};
use candidate::given_up;
use flapping::Changes;
use leader::Following;
use leasehold_core::{
    Candidacy, Message, TraceContext,
    backoff::Backoff,
    handoff::{Ask, Otherwise, Preference, To},
};
use preferring::PreferenceCheck;
use ractor::{Actor, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::{sync::Arc, time::Duration};
use succession::{Succession, SuccessionMsg};
use tokio::{sync::watch, task::JoinSet};

// Large variants are boxed, because every message of an actor is as large as the largest variant.
#[derive(Debug)]
pub(crate) enum ElectionMsg {
    /// Start campaigning, unless the replica already campaigns or leads.
    Begin,
    Campaign(Box<CampaignMsg>),
    /// News of the present term.
    Term(TermNews),
    /// A holder has ended, and all messages that it sent before have been handled.
    HolderEnded(ActorId),
    HandOff {
        ask: Box<Ask>,
        asker: Asker,
    },
    /// A message about this lease from another replica.
    Message(Box<Message>),
    Succession(SuccessionMsg),
    /// Check whether another candidate is preferred.
    ReadRoster,
    /// The candidates in order of rank; `None` if they could not be read.
    Line(Option<Vec<Candidacy>>),
    /// End the present term, and then the election.
    Stop(Box<Stop>),
}

#[derive(Debug)]
pub(crate) struct Stop {
    /// How long the worker may take to finish.
    within: Duration,
    by: Arc<str>,
    reason: Arc<str>,
    trace: TraceContext,
}

impl From<CampaignMsg> for ElectionMsg {
    fn from(msg: CampaignMsg) -> Self {
        Self::Campaign(Box::new(msg))
    }
}

#[cfg(feature = "cluster")]
impl ractor::Message for ElectionMsg {}

pub(crate) struct ElectionArgs {
    pub(crate) ctx: Context,
    pub(crate) options: CampaignOptions,
    pub(crate) settings: Settings,
    pub(crate) factory: Arc<dyn WorkerFactory>,
    pub(crate) standings: StandingFeed,
    pub(crate) position: watch::Sender<Position>,
    pub(crate) leader: watch::Sender<Option<Leader>>,
    pub(crate) warm_up: Option<WarmUp>,
    pub(crate) preference: Option<Preference>,
    pub(crate) health: Option<Health>,
    pub(crate) last_end: Worst,
}

pub(crate) struct ElectionActor;

pub(crate) struct Electing {
    args: ElectionArgs,
    phase: Phase,
    succession: Box<Succession>,
    // Set while this replica leads.
    preference_check: Option<PreferenceCheck>,
    // Set while this replica leads a service.
    health_check: Option<JoinSet<()>>,
    changes: Changes,
    // Set while this replica rests.
    following: Option<Following>,
    // Requests to follow the handoffs of the next term.
    early_followers: Vec<Message>,
    // Identifies this election among the messenger's readers.
    id: u64,
    stopping: bool,
    // Whether this replica was asked to step down and let others lead.
    stepped_down: bool,
    // Grows while terms end quickly, so that a worker that fails on every replica does not cause a hot loop.
    rest: Backoff,
    rested: Alarm,
}

enum Phase {
    Campaigning(Box<Candidate>),
    Leading(ActorRef<HolderMsg>),
    Resting,
}

/// The first pause after a worker that ended quickly.
const SHORTEST_REST: Duration = Duration::from_secs(1);
/// The longest pause after workers that ended quickly.
const LONGEST_REST: Duration = Duration::from_secs(60);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for ElectionActor {
    type Msg = ElectionMsg;
    type State = Electing;
    type Arguments = ElectionArgs;

    async fn pre_start(
        &self,
        me: ActorRef<ElectionMsg>,
        args: ElectionArgs,
    ) -> Result<Electing, ActorProcessingErr> {
        // A random seed, so that two replicas do not rest in step. Process ids are equal in containers.
        let rest = Backoff::new(SHORTEST_REST, LONGEST_REST, seed::fresh());
        let rested = alarm(&me, || ElectionMsg::Begin);
        let succession = Box::new(Succession::new(&args, me));
        Ok(Electing {
            args,
            phase: Phase::Resting,
            succession,
            preference_check: None,
            health_check: None,
            changes: Changes::default(),
            following: None,
            early_followers: Vec::new(),
            id: seed::fresh(),
            stopping: false,
            stepped_down: false,
            rest,
            rested,
        })
    }

    async fn post_start(
        &self,
        me: ActorRef<ElectionMsg>,
        s: &mut Electing,
    ) -> Result<(), ActorProcessingErr> {
        let (name, id) = (s.args.options.name.clone(), s.id);
        let reader = Callback::new(move |message| drop(me.cast(ElectionMsg::Message(Box::new(message)))));
        let _ = s.args.ctx.messenger.cast(MessengerMsg::Subscribe { name, id, reader });
        Ok(())
    }

    async fn handle(
        &self,
        me: ActorRef<ElectionMsg>,
        msg: ElectionMsg,
        s: &mut Electing,
    ) -> Result<(), ActorProcessingErr> {
        match msg {
            ElectionMsg::Begin => {
                if matches!(s.phase, Phase::Resting) && !s.stopping {
                    s.campaign(&me);
                }
            }
            ElectionMsg::Campaign(msg) => {
                // This comes first, because the following request belongs to the handoff.
                if s.observed(&msg) {
                    s.invited(&me).await?;
                }
                s.campaigned(&me, *msg).await?;
            }
            ElectionMsg::Term(TermNews::Started(fence)) => {
                s.succession.started(fence);
                s.stay();
            }
            ElectionMsg::Term(TermNews::NotStarted(why)) => s.succession.not_started(why),
            ElectionMsg::Term(TermNews::Ending(fence)) => {
                s.leads(None, Some(fence));
                if matches!(s.phase, Phase::Leading(_)) {
                    s.args.position.send_if_modified(|position| {
                        let ending = Position::Ending(fence);
                        *position != ending && {
                            *position = ending;
                            true
                        }
                    });
                }
            }
            ElectionMsg::Term(TermNews::Ended(report)) => s.term_ended(&me, Some(report)),
            ElectionMsg::ReadRoster => s.read_roster(&me),
            ElectionMsg::Line(line) => s.line(line),
            ElectionMsg::Message(message) => {
                if s.message(*message) {
                    s.invited(&me).await?;
                }
            }
            ElectionMsg::Succession(msg) => {
                if s.succession.on(msg) {
                    s.invited(&me).await?;
                }
            }
            ElectionMsg::HandOff { ask, asker } => s.put(*ask, asker),
            ElectionMsg::HolderEnded(ended) => {
                // A holder reports before it ends. If it did not, it was killed or panicked, and its worker was killed too
                // but not joined. The lease expires, and this replica must not campaign before that.
                if matches!(&s.phase, Phase::Leading(holder) if holder.get_id() == ended) {
                    s.term_ended(&me, None);
                }
            }
            ElectionMsg::Stop(stop) => s.stop(&me, *stop),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<ElectionMsg>,
        event: SupervisionEvent,
        _: &mut Electing,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(holder) = ended(event) {
            // Supervision events overtake messages. Without this detour, the holder's end would be handled before its
            // report.
            me.cast(ElectionMsg::HolderEnded(holder))?;
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<ElectionMsg>, s: &mut Electing) -> Result<(), ActorProcessingErr> {
        // Drops the candidate now, because ractor may keep the state alive for longer.
        s.phase = Phase::Resting;
        s.ended();
        let (lease, ctx) = (&s.args.options.name, &s.args.ctx);
        ctx.meters.record(&Measurement::Left { lease, replica: &ctx.replica });
        Ok(())
    }
}

impl Electing {
    fn stop(&mut self, me: &ActorRef<ElectionMsg>, stop: Stop) {
        let Stop { within, by, reason, trace } = stop;
        self.stopping = true;
        self.succession.on(SuccessionMsg::Unwilling("this replica is shutting down".into()));
        match &self.phase {
            Phase::Leading(_) => {
                let otherwise = Otherwise::Leave;
                let (to, stay) = (To::Anyone, Duration::ZERO);
                let ask = Ask { to, within, otherwise, stay, by, reason, trace };
                self.hand_off(ask, Asker::nobody());
            }
            Phase::Campaigning(_) | Phase::Resting => {
                self.phase = Phase::Resting;
                me.stop(None);
            }
        }
    }

    fn ended(&self) {
        self.args.position.send_if_modified(|position| {
            let over = matches!(position, Position::Failed(_) | Position::Stopped);
            if !over {
                *position = Position::Stopped;
            }
            !over
        });
    }

    fn campaign(&mut self, me: &ActorRef<ElectionMsg>) {
        // Only the first campaign belongs to the trace that started the election. Later ones may begin months after it.
        let trace = std::mem::take(&mut self.args.options.trace);
        let options = CampaignOptions { trace, begun: self.args.ctx.now(), ..self.args.options.clone() };
        self.args.ctx.events.emit(&options.name, None, Happening::Campaigning);
        let (me, alarm) = (me.clone(), alarm(me, || CampaignMsg::Wake.into()));
        let me = Callback::new(move |msg: CampaignMsg| drop(me.cast(msg.into())));
        let (ctx, health) = (self.args.ctx.clone(), self.args.health.clone());
        let candidate = Candidate::begin_checked(ctx, me, alarm, options, None, health);
        self.phase = Phase::Campaigning(Box::new(candidate));
        // The new campaign has its own subscription.
        self.following = None;
        self.args.last_end.forget();
        self.args.position.send_replace(Position::Campaigning);
    }

    /// Passes a campaign's observations to the succession. Returns whether the lease is probably reserved for this
    /// replica.
    fn observed(&mut self, msg: &CampaignMsg) -> bool {
        let (CampaignMsg::Observed(record) | CampaignMsg::Inspected(Ok(record))) = msg else { return false };
        self.saw_leader(record);
        if let Some(claim) = record.claim() {
            self.changed(claim.fence, record.predecessor.end_reason());
        }
        self.succession.observed(record.clone())
    }

    async fn campaigned(
        &mut self,
        me: &ActorRef<ElectionMsg>,
        msg: CampaignMsg,
    ) -> Result<(), ActorProcessingErr> {
        let Phase::Campaigning(candidate) = &mut self.phase else { return Ok(()) };
        match candidate.on(msg) {
            None => {}
            // Boxed, because an actor's task reserves memory for its largest future as long as it lives.
            Some(Verdict::Won(win)) => Box::pin(self.lead(me, win)).await?,
            Some(Verdict::Defeated(defeat)) => {
                given_up(&self.args.options.name, &defeat);
                if !self.args.position.is_closed() {
                    let why =
                        format!("the election for lease {} has failed: {defeat}", self.args.options.name);
                    self.args.ctx.failures.send_modify(|failures| failures.push((me.get_id(), why)));
                }
                self.args.position.send_replace(Position::Failed(defeat));
                me.stop(None);
            }
        }
        Ok(())
    }

    /// The lease is probably reserved for this replica.
    async fn invited(&mut self, me: &ActorRef<ElectionMsg>) -> Result<(), ActorProcessingErr> {
        let trace = self.succession.assume();
        match &self.phase {
            Phase::Campaigning(_) => self.campaigned(me, CampaignMsg::Invited(trace)).await?,
            // A new campaign begins with a request.
            Phase::Resting if !self.stopping => {
                self.args.options.trace = trace;
                self.campaign(me);
            }
            Phase::Resting | Phase::Leading(_) => {}
        }
        Ok(())
    }
}

impl Drop for Electing {
    fn drop(&mut self) {
        let (name, id) = (self.args.options.name.clone(), self.id);
        let _ = self.args.ctx.messenger.cast(MessengerMsg::Unsubscribe { name, id });
        // Also runs if the actor was killed, so that `position` never stays at `Leading`.
        self.ended();
    }
}

/// An alarm that sends the election this message.
fn alarm(election: &ActorRef<ElectionMsg>, msg: fn() -> ElectionMsg) -> Alarm {
    let election = election.clone();
    Alarm::calling(move || drop(election.cast(msg())))
}
