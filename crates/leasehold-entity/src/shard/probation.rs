//! Finds the message, timer, task or alarm that ends its process, and spares those that only happened to be there.
//!
//! After a crash, the work that was due before it is *suspect*. Its code runs in *steps*, each from one wait to the next. The table
//! `suspect` counts a crash against it before each step, and takes that back after the step. So only a crash within its own code
//! stays counted. Work with such a crash steps alone, and ever more rarely, so that a kill from outside seldom falls into a step.
//! Decision 0043 has the reasons.

use crate::{
    TARGET,
    commit::Backend,
    database::{Database, Fault, Mark, messages::Message, retry_pauses},
    lock,
};
use futures_util::future::join_all;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout_at},
};

/// With so many crashes within its steps, work is set aside. Kills from outside hardly ever fall into so many steps of one run.
pub(crate) const MAX_CRASHES: i64 = 4;
/// How many suspects without a crash step together. All of them step alone after a crash.
const TOGETHER: usize = 16;
/// The pause after a lone step, as a multiple of its time.
const REST: u32 = 19;
/// Otherwise one stall of the database would stop them for minutes.
const LONGEST_REST: Duration = Duration::from_secs(3);
/// The time between two steps of one suspect, by its crashes. Each further crash is less likely to be chance.
const GAPS: [Duration; MAX_CRASHES as usize] =
    [Duration::ZERO, Duration::ZERO, Duration::from_millis(200), Duration::from_secs(1)];
/// The first lone step waits for up to this time. Whatever ends a process just after its start must not fall into it each time.
const FIRST_STEP_WITHIN: Duration = Duration::from_secs(1);

/// The task of a process that lets suspects step. It waits while there are none.
#[derive(Clone)]
pub(crate) struct Probation(mpsc::UnboundedSender<Request>);

enum Request {
    Step(Asked),
    /// The run has ended, and leaves this.
    End(Mark),
}

struct Asked {
    during: Mark,
    after: Mark,
    grant: oneshot::Sender<Step>,
}

/// Lets a suspect's code run until it waits. Drop it then.
pub(crate) struct Step {
    _ended: oneshot::Sender<()>,
}

/// What one term knows of the suspects of its kind.
#[derive(Clone)]
pub(crate) struct Suspects(Option<Arc<Survey>>);

struct Survey {
    probation: Probation,
    kind: Arc<str>,
    follows_crash: bool,
    /// With how old each was when the survey began.
    listed: Mutex<HashMap<Arc<str>, (Mark, Duration)>>,
    began: Instant,
}

/// One run of suspect work. If it is dropped before it is [cleared](Self::clear), its mark is as it was before.
pub(crate) struct Suspect {
    survey: Arc<Survey>,
    before: Mark,
    has_begun: AtomicBool,
    is_cleared: bool,
}

/// What the mark of a suspect says of its earlier runs.
#[derive(Clone, Copy)]
pub(crate) struct CrashCounts {
    /// How many crashes have come within its steps.
    pub(crate) crashes: i64,
    /// How many of its runs have ended with their process, whoever was the cause.
    pub(crate) interruptions: i64,
}

impl Probation {
    pub(crate) fn start(backend: &Backend) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        let (database, requests) = (backend.database.clone(), Arc::new(tokio::sync::Mutex::new(requests)));
        backend.health.supervise("the marks of suspects", move |_| {
            let (database, requests) = (database.clone(), requests.clone());
            async move { Rounds::default().run(&*database, &mut *requests.lock().await).await }
        });
        Self(sender)
    }

    /// Without the table, nothing is suspect. Work must not wait for this safeguard.
    pub(super) async fn survey(&self, backend: &Backend, kind: &Arc<str>, follows_crash: bool) -> Suspects {
        let began = Instant::now();
        match listed(&*backend.database, kind).await {
            Ok(listed) => {
                let (probation, kind, listed) = (self.clone(), kind.clone(), listed.into());
                Suspects(Some(Arc::new(Survey { probation, kind, follows_crash, listed, began })))
            }
            Err(fault) => {
                // The start has warned of earlier tables.
                if backend.database.has_table("suspect").await.is_ok_and(|has_table| has_table) {
                    tracing::warn!(target: TARGET, error = fault.why, "this term cannot find out which work ends its process");
                }
                Suspects(None)
            }
        }
    }
}

async fn listed(
    database: &dyn Database,
    kind: &Arc<str>,
) -> Result<HashMap<Arc<str>, (Mark, Duration)>, Fault> {
    const LIST: &str = "SELECT work, crashes, interruptions, CAST(@millis(@now) - @millis(marked_at) AS bigint) FROM @suspect WHERE kind = $1";
    // Those of work that was cancelled or erased.
    const FORGET: &str =
        "DELETE FROM @suspect WHERE kind = $1 AND @millis(marked_at) < @millis(@now) - 86400000";
    let rows = database.query(LIST, &[kind]).await?;
    if !rows.is_empty() {
        database.query(FORGET, &[kind]).await?;
    }
    let read = |row: Vec<String>| {
        let [work, crashes, interruptions, age] = row.try_into().ok()?;
        let (crashes, interruptions) = (crashes.parse().ok()?, interruptions.parse().ok()?);
        let mark = Mark { kind: kind.clone(), work: work.into(), crashes, interruptions };
        Some((mark.work.clone(), (mark, Duration::from_millis(age.parse().unwrap_or(0)))))
    };
    Ok(rows.into_iter().filter_map(read).collect())
}

impl Suspects {
    /// `may_have_run` says whether the term before this one could have been running the row at its end.
    pub(crate) fn of(&self, key: &str, row: &Message, may_have_run: bool) -> Option<Suspect> {
        let survey = self.0.as_ref()?;
        let (is_new, mut listed) = (survey.follows_crash && may_have_run, lock(&survey.listed));
        if !is_new && listed.is_empty() {
            return None;
        }
        let work = if row.is_set_alarm() { name_of_alarm(key) } else { row.id.to_string() };
        let new = || {
            is_new.then(|| Mark {
                kind: survey.kind.clone(),
                work: work.as_str().into(),
                crashes: 0,
                interruptions: 0,
            })
        };
        // An alarm that a turn has set since the mark is another one. Rows have ids instead.
        let is_another = |age: &Duration| {
            row.is_set_alarm() && row.failures == 0 && row.late < *age + survey.began.elapsed()
        };
        if listed.get(&*work).is_some_and(|(_, age)| is_another(age))
            && let Some((mark, _)) = listed.remove(&*work)
        {
            let _ = survey.probation.0.send(Request::End(Mark { interruptions: 0, ..mark }));
        }
        let before = listed.get(&*work).map(|(mark, _)| mark.clone()).or_else(new)?;
        Some(Suspect { survey: survey.clone(), before, has_begun: false.into(), is_cleared: false })
    }
}

impl Suspect {
    pub(crate) const fn counts(&self) -> CrashCounts {
        CrashCounts { crashes: self.before.crashes, interruptions: self.before.interruptions }
    }

    /// Waits until a crash would be counted against it.
    pub(crate) async fn step(&self) -> Option<Step> {
        let Mark { crashes, interruptions, .. } = self.before;
        let has_begun = self.has_begun.swap(true, Relaxed);
        if crashes > 0 {
            let gap = GAPS[crashes.min(MAX_CRASHES - 1) as usize];
            sleep(if has_begun { gap } else { retry_pauses().jitter(FIRST_STEP_WITHIN) }).await;
        }
        let mark =
            |crashes| Mark { crashes, interruptions: interruptions.saturating_add(1), ..self.before.clone() };
        let (during, after, (grant, granted)) =
            (mark(crashes.saturating_add(1)), mark(crashes), oneshot::channel());
        self.survey.probation.0.send(Request::Step(Asked { during, after, grant })).ok()?;
        granted.await.ok()
    }

    /// Its run has ended without a crash, or it has been set aside.
    pub(crate) fn clear(mut self) {
        self.is_cleared = true;
        lock(&self.survey.listed).remove(&self.before.work);
    }
}

impl Drop for Suspect {
    fn drop(&mut self) {
        let interruptions = if self.is_cleared { 0 } else { self.before.interruptions };
        if self.is_cleared || *self.has_begun.get_mut() {
            // Without the task, the runtime has ended.
            let _ = self.survey.probation.0.send(Request::End(Mark { interruptions, ..self.before.clone() }));
        }
    }
}

#[derive(Default)]
struct Rounds {
    together: VecDeque<Asked>,
    alone: VecDeque<Asked>,
    rests_until: Option<Instant>,
    /// By kind and work. All processes lock them in this order.
    unwritten: BTreeMap<(Arc<str>, Arc<str>), Mark>,
    has_failed: bool,
}

impl Rounds {
    async fn run(mut self, database: &dyn Database, requests: &mut mpsc::UnboundedReceiver<Request>) {
        let mut pauses = retry_pauses();
        loop {
            while let Ok(request) = requests.try_recv() {
                self.receive(request);
            }
            self.rests_until.take_if(|until| *until <= Instant::now());
            let lone = if self.rests_until.is_none() { take_open(&mut self.alone, 1) } else { Vec::new() };
            if !lone.is_empty() {
                let began = Instant::now();
                self.step(database, lone).await;
                self.write(database).await;
                let rest = (began.elapsed().max(Duration::from_millis(1)) * REST).min(LONGEST_REST);
                self.rests_until = Some(Instant::now() + rest);
                continue;
            }
            let group = take_open(&mut self.together, TOGETHER);
            if !group.is_empty() {
                // The next request takes these marks back.
                self.step(database, group).await;
                continue;
            }
            self.write(database).await;
            let retry = (!self.unwritten.is_empty()).then(|| Instant::now() + pauses.next_delay());
            let request = match retry.into_iter().chain(self.rests_until).min() {
                Some(until) => timeout_at(until, requests.recv()).await,
                None => Ok(requests.recv().await),
            };
            match request {
                Ok(Some(request)) => self.receive(request),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    fn receive(&mut self, request: Request) {
        match request {
            Request::Step(asked) if asked.after.crashes > 0 => self.alone.push_back(asked),
            Request::Step(asked) => self.together.push_back(asked),
            Request::End(mark) => self.mark(mark),
        }
    }

    fn mark(&mut self, mark: Mark) {
        self.unwritten.insert((mark.kind.clone(), mark.work.clone()), mark);
    }

    /// They step also if their marks cannot be written. A crash is then not counted.
    async fn step(&mut self, database: &dyn Database, suspects: Vec<Asked>) {
        suspects.iter().for_each(|asked| self.mark(asked.during.clone()));
        self.write(database).await;
        let grant = |Asked { after, grant, .. }| {
            let (step, ended) = oneshot::channel();
            self.mark(after);
            drop(grant.send(Step { _ended: step }));
            ended
        };
        join_all(suspects.into_iter().map(grant)).await;
    }

    async fn write(&mut self, database: &dyn Database) {
        if self.unwritten.is_empty() {
            return;
        }
        let written = database.mark(self.unwritten.values().cloned().collect()).await;
        match &written {
            Ok(()) => self.unwritten.clear(),
            Err(_) if self.has_failed => {}
            Err(fault) => {
                tracing::warn!(target: TARGET, error = fault.why, "work that may end its process runs without a mark");
            }
        }
        self.has_failed = written.is_err();
    }
}

fn take_open(line: &mut VecDeque<Asked>, most: usize) -> Vec<Asked> {
    std::iter::from_fn(|| line.pop_front()).filter(|asked| !asked.grant.is_closed()).take(most).collect()
}

/// The key may be personal data, which an erasure would have to find. No two keys may share a name, or they would share crashes.
fn name_of_alarm(key: &str) -> String {
    let hash = Sha256::digest(key).iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte));
    format!("alarm {hash:032x}")
}
