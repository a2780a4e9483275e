//! `handoff`: asks the leader of a lease to hand over to a successor, and prints each step.
//!
//! The request and the leader's progress reports ([`News`]) are messages that pass through the store, and may
//! be lost. The request is therefore repeated until it is answered. If the leader stays silent, the result is
//! derived from the lease's record.

mod report;
mod words;

pub(super) use words::{describe_step, without_passwords};

use super::status::named::Composite;
use crate::{
    cli::{Common, Handoff},
    config,
    duty::Drain,
    events::ms,
    exit::Exit,
    observed, say,
    session::{Session, report_change_error, report_store_error, report_unknown},
};
use leasehold::{LeaseName, ReplicaId, handoff::HandoffId};
use leasehold_core::{
    Claim, Inbox, LeaseRecord, LeaseState, StoreError, Verb,
    handoff::{To, Vacated},
    internal::handoff::{
        Plan,
        request::{self, News, Outcome, Request},
    },
};
use report::{Report, Verdict};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How often the record is read while no message comes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The request is sent again after this time without an answer.
const RESEND_AFTER: Duration = Duration::from_secs(5);
/// How far a leader may exceed its own time limits.
const DEADLINE_MARGIN: Duration = Duration::from_secs(5);
/// After this long without a message from the leader, the result may be derived from the lease's record. A
/// leader that is waiting for its successor to start sends a message every 2 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(8);
/// The default of `--within`, before it is extended for a slow store and for the leader's drain time.
const DEFAULT_WITHIN: Duration = Duration::from_secs(30);
/// Estimates the time for a message and its reply from the time of one read: a read of 40 ms gives 1 s. The
/// factor is sized for the store that needs the most requests for such an exchange.
const READS_PER_EXCHANGE: u32 = 25;

/// Requests the handoff, and maps its result to an exit status. With `--json`, also prints the [`Report`].
pub(super) async fn handoff(handoff: Handoff, common: Common) -> Result<Exit, Exit> {
    let start = RequestStart { id: HandoffId::random(), at: Instant::now() };
    let (exit, report) = match perform(&handoff, common, start).await {
        Ok(report) => (report.outcome.exit(), report),
        Err(exit) => {
            let mut report = start.report(Verdict::Unknown, None, None);
            report.may_have_happened = exit.may_have_happened();
            (exit, report)
        }
    };
    if handoff.json {
        say::out(&(serde_json::to_string(&report).unwrap_or_default() + "\n")).ok();
    }
    Ok(exit)
}

/// The id of a request, and when it was made.
#[derive(Clone, Copy)]
struct RequestStart {
    id: HandoffId,
    at: Instant,
}

impl RequestStart {
    /// Builds the report for a result that the leader did not send.
    fn report(self, outcome: Verdict, successor: Option<&Claim>, why: Option<String>) -> Report {
        let news = News {
            handoff: self.id.to_string(),
            step: outcome.step().into(),
            to: successor.map(|claim| claim.replica.to_string()),
            why,
            fence: successor.map(|claim| claim.fence.get()),
            elapsed_ms: ms(self.at.elapsed()),
            gap_us: None,
        };
        Report { news, outcome, may_have_happened: None }
    }
}

/// Sends the request to the current leader, if there is one, and follows the handoff to its end.
async fn perform(handoff: &Handoff, common: Common, start: RequestStart) -> Result<Report, Exit> {
    let session = Session::open(common).await?;
    let name = &session.resolve_name(&handoff.name).await?;
    let read_start = Instant::now();
    let record = session.request(Verb::Inspect, session.store.inspect(name)).await?;
    let exchange_time = read_start.elapsed() * READS_PER_EXCHANGE;

    let Some(claim) = record.claim().cloned() else {
        let why = explain_no_leader(name, &record, &session).await;
        say::note(format_args!("lease {}: {why}", handoff.name));
        return Ok(start.report(Verdict::Vacated, None, Some(why)));
    };
    if claim.replica.is_shared() {
        let why = "a shared term cannot be handed over; to end it, stop the members that share it, which \
                   `status` lists";
        say::note(format_args!("lease {}: {why}", handoff.name));
        return Ok(start.report(Verdict::Kept, None, Some(why.into())));
    }

    let within = match handoff.within {
        Some(within) => within,
        None => default_time_limit(&session, &claim.replica, exchange_time).await?,
    };

    // The inbox gets a new id, because two readers of one inbox would take each other's messages.
    let reply_to = config::default_replica();
    let inbox = session.request(Verb::Inbox, session.store.inbox(&reply_to)).await?;
    let request = Request {
        id: start.id,
        lease: name.clone(),
        to: handoff.to.clone().map_or(To::Anyone, To::Replica),
        within,
        reason: handoff.reason.as_str().into(),
        trace: observed::current_trace(),
    };
    let mut pending = PendingHandoff {
        session: &session,
        start,
        reply_to,
        claim,
        request,
        exchange_time,
        json: handoff.json,
        last_step: None,
    };

    let change = format!("lease {name} is handed over");
    pending.send_request().await.map_err(|error| report_change_error(&error, &change))?;
    // From here on the outcome of a failure is unknown, because the leader acts on the request without us.
    let report = pending.follow(inbox).await.map_err(|error| {
        report_store_error(&error);
        report_unknown(&change)
    })?;
    session.finish();
    Ok(report)
}

/// Returns the default of `--within`, which includes the time that the leader's command may take to drain.
async fn default_time_limit(
    session: &Session,
    leader: &ReplicaId,
    exchange_time: Duration,
) -> Result<Duration, Exit> {
    let drain = Drain::announced_by(session, leader).await.map_err(|error| report_store_error(&error))?;
    // Allow several exchanges on a slow store: the leader spends only half of this time on finding a
    // successor, and the first candidate may be dead.
    Ok(DEFAULT_WITHIN.max(exchange_time * 3) + drain)
}

/// Explains why a name without a leader cannot be handed over.
async fn explain_no_leader(name: &LeaseName, record: &LeaseRecord, session: &Session) -> String {
    match Composite::find(name, session).await {
        Some(Composite::Group(_)) => format!(
            "this is a group; hand over one of its leases, {name}/shard/INDEX or {name}/partition/NAME, or \
             stop a replica to move all of its shards"
        ),
        Some(semaphore) => {
            format!("this is {semaphore}; a place cannot be handed over, but `release` ends its term")
        }
        None => format!("{}; there is nothing to hand over", describe_holder(record)),
    }
}

/// A handoff request and its progress so far.
struct PendingHandoff<'a> {
    session: &'a Session,
    start: RequestStart,
    reply_to: ReplicaId,
    /// The claim of the leader that was asked.
    claim: Claim,
    request: Request,
    /// How long a message and its answer may take.
    exchange_time: Duration,
    json: bool,
    /// The latest step that the leader has reported, or `None` if it has not answered yet.
    last_step: Option<News>,
}

impl PendingHandoff<'_> {
    async fn send_request(&self) -> Result<(), StoreError> {
        let message = request::encode(&self.request, &self.reply_to);
        self.session.handle.send(&self.claim.replica, &message).await
    }

    /// Prints the leader's steps until the last one, or until the record shows the result. Resends the
    /// request as long as the leader has not answered.
    async fn follow(&mut self, mut inbox: Inbox) -> Result<Report, StoreError> {
        let started_at = Instant::now();
        // Allow for the leader's longest possible handoff, plus a margin for the messages in transit.
        let deadline = started_at
            + Plan::default().longest(self.request.within)
            + DEADLINE_MARGIN.max(self.exchange_time * 2);
        let mut last_request_at = started_at;
        let mut last_message_at = None;
        loop {
            match timeout_at((Instant::now() + POLL_INTERVAL).min(deadline), inbox.next()).await {
                Ok(Some(message)) => {
                    let news = request::decode_news(&message).ok().map(without_passwords);
                    if let Some(news) = news
                        && self.is_new_step(&news)
                    {
                        if let Some(outcome) = news.outcome() {
                            return Ok(self.final_report(news, outcome));
                        }
                        self.show(&news);
                        self.last_step = Some(news);
                        last_message_at = Some(Instant::now());
                    }
                    continue;
                }
                // The store has closed the inbox, so poll the record.
                Ok(None) => tokio::time::sleep_until((Instant::now() + POLL_INTERVAL).min(deadline)).await,
                // No message arrived within the poll interval.
                Err(_) => {}
            }

            let record = self.session.handle.inspect(&self.request.lease).await?;
            // Wait for the leader's last message, because only it learns whether the successor's worker has
            // started.
            let is_reporting =
                last_message_at.is_some_and(|at| at.elapsed() < SILENCE_TIMEOUT.max(self.exchange_time));
            let is_timed_out = Instant::now() >= deadline;
            if (is_timed_out || !is_reporting)
                && let Some(report) = self.report_from_record(&record, is_timed_out)
            {
                return Ok(report);
            }

            if self.last_step.is_none() && last_request_at.elapsed() >= RESEND_AFTER.max(self.exchange_time) {
                let is_first_resend = last_request_at == started_at;
                if is_first_resend {
                    say::to_a_person(format_args!(
                        "lease {}: {} has not answered yet; only an election of leasehold can hand over",
                        self.request.lease, self.claim.replica
                    ));
                }
                last_request_at = Instant::now();
                self.send_request().await?;
            }
        }
    }

    /// Returns whether `news` is about this request, and does not repeat the previous step.
    fn is_new_step(&self, news: &News) -> bool {
        news.handoff == self.request.id.to_string() && self.last_step.as_ref() != Some(news)
    }

    /// Derives the result from the lease's record, and prints it. Returns `None` to keep waiting, if no new
    /// term has begun and the deadline has not passed.
    fn report_from_record(&self, record: &LeaseRecord, is_timed_out: bool) -> Option<Report> {
        let was_starting = self.last_step.as_ref().is_some_and(|news| news.step == "starting");
        let verdict = match Verdict::of(record, &self.claim, &self.request.to) {
            Verdict::HandedOver if was_starting => Verdict::Unconfirmed,
            verdict => verdict,
        };
        let has_unrequested_leader = match (&self.request.to, record.claim()) {
            (To::Replica(successor), Some(claim)) => claim.replica != *successor,
            _ => false,
        };
        let detail = match verdict {
            // The leader's messages may be lost or late, and the record is enough.
            Verdict::HandedOver => String::new(),
            Verdict::Unconfirmed => "; the start of its worker is not confirmed".into(),
            Verdict::TakenOver if has_unrequested_leader => {
                "; this is a takeover, and not the requested successor".into()
            }
            Verdict::TakenOver => format!(
                "; this is a takeover, not the requested handoff (the term before it: {})",
                record.predecessor.end_reason().as_str()
            ),
            _ if !is_timed_out => return None,
            Verdict::Kept if self.last_step.is_none() => {
                "; it did not answer: it may be another client, be paused, or be disconnected; it may still \
                 get the request within a minute"
                    .into()
            }
            Verdict::Kept => "; it sent no further messages, and may still hand over".into(),
            _ => String::new(),
        };

        let why = format!("according to the store, {}{detail}", describe_holder(record));
        say::note(format_args!("lease {}: {why}", self.request.lease));
        Some(self.start.report(verdict, record.claim().filter(|claim| **claim != self.claim), Some(why)))
    }

    /// Builds the report from the leader's last step. Without `--json`, also prints that step.
    fn final_report(&self, news: News, outcome: Outcome) -> Report {
        if !self.json {
            self.show(&news);
        }
        let verdict = match outcome {
            // A completed handoff has a `why` only if the successor's start was not confirmed.
            Outcome::Done if news.why.is_some() => Verdict::Unconfirmed,
            Outcome::Done => Verdict::HandedOver,
            Outcome::Aborted => Verdict::Kept,
            Outcome::Released if news.why == Some(Vacated::TakenByAnother.to_string()) => Verdict::TakenOver,
            Outcome::Released => Verdict::Vacated,
        };
        Report { news, outcome: verdict, may_have_happened: None }
    }

    /// Prints one step.
    fn show(&self, news: &News) {
        let line = if self.json {
            serde_json::to_string(news).unwrap_or_default()
        } else {
            format!(
                "{:>7} ms  {}",
                news.elapsed_ms,
                describe_step(news, &self.request.lease, &self.claim.replica)
            )
        };
        // Ignore a failed write, because the exit status still reports the result.
        say::out(&format!("{line}\n")).ok();
    }
}

fn describe_holder(record: &LeaseRecord) -> String {
    match &record.state {
        LeaseState::Held { claim, .. } => format!("{} leads under fence {}", claim.replica, claim.fence),
        LeaseState::Reserved { successor, .. } => {
            format!("the lease is reserved for {successor}, which has not acquired it yet")
        }
        LeaseState::Vacant => "no replica holds the lease".into(),
    }
}
