//! The worker, which runs while the lease is held.

use crate::{
    duties::Duties,
    voice::{self, say},
};
use leasehold::{BoxError, Fence, Term, store::Stale};
use leasehold_tests::{Order, What};
use std::{
    io::{BufRead, BufReader as LineReader, Write},
    net::{SocketAddr, TcpStream as BlockingStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::{Interval, MissedTickBehavior, interval},
};

/// One term of work: follows orders, and writes periodically if so configured, until it is asked to stop.
pub(crate) async fn lead(term: Term, duties: Arc<Duties>) -> Result<(), BoxError> {
    let fence = term.fence().get();
    let _stage = Stage::enter(&term);
    if duties.cast.sample {
        sample(term.clone());
    }
    let writer = Writer { term, duties, checked: AtomicU64::new(0) };
    let mut ticks = writer.duties.cast.every.map(|every| {
        let mut ticks = interval(every.into());
        // After a pause one write is due, not all that were missed.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    });
    let mut written = 0;
    loop {
        tokio::select! {
            _ = writer.term.quiescing(), if !writer.duties.cast.deaf => return Ok(writer.term.leave_note(format!("left by {fence}").into_bytes())?),
            order = writer.duties.next() => match order {
                Order::Write(text) => writer.write(&text).await,
                Order::InHand(text) => {
                    if writer.write_in_hand(&text) {
                        return Err("the write in hand was refused: this term is over".into());
                    }
                }
                Order::Panic => panic!("told to panic"),
                Order::Finish => return Ok(()),
                // Orders for the process, which has already received them.
                Order::Go | Order::HaltAt(_) | Order::Abandon | Order::DropRuntime => {}
            },
            () = tick(&mut ticks) => {
                written += 1;
                writer.write(&format!("line {written}")).await;
            }
        }
    }
}

async fn tick(ticks: &mut Option<Interval>) {
    match ticks {
        Some(ticks) => drop(ticks.tick().await),
        None => std::future::pending().await,
    }
}

/// Reports when the worker begins, and when its future is dropped.
struct Stage(u64);

impl Stage {
    fn enter(term: &Term) -> Self {
        let (fence, until) = (term.fence().get(), term.grant().trusted_until());
        let note = term.inherited().map(|note| String::from_utf8_lossy(note.bytes()).into_owned());
        say(Some(fence), What::Began { trusted_until: until.as_nanos(), note });
        Self(fence)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        say(Some(self.0), What::Ended);
    }
}

/// Polls the lease on a separate thread, and reports the last instant at which it was trusted.
fn sample(term: Term) {
    thread::spawn(move || {
        let mut last = 0;
        loop {
            let at = voice::now();
            if term.check().is_err() {
                break;
            }
            last = at;
            thread::sleep(Duration::from_millis(1));
        }
        say(Some(term.fence().get()), What::TrustedUntil { last });
    });
}

struct Writer {
    term: Term,
    duties: Arc<Duties>,
    // When the lease was last found to be trusted.
    checked: AtomicU64,
}

impl Writer {
    fn say(&self, what: What) {
        say(Some(self.term.fence().get()), what);
    }

    async fn write(&self, text: &str) {
        // Before the check: if it passes, the lease was trusted at this instant too.
        let to = voice::now();
        let Ok(permit) = self.term.check() else { return self.say(What::Unwritten { text: text.into() }) };
        let from = self.checked.swap(to, Ordering::Relaxed);
        if from != 0 {
            self.say(What::Trusted { from, to });
        }
        let Some(log) = self.duties.cast.log else { return };
        let answer = async {
            let mut stream = BufReader::new(TcpStream::connect(log).await?);
            stream.write_all(format!("WRITE {} {text}\n", permit.fence()).as_bytes()).await?;
            let mut answer = String::new();
            stream.read_line(&mut answer).await?;
            Ok(answer)
        };
        self.report_answer(text, answer.await);
    }

    /// A write that cannot be cancelled, because it has no await. Returns whether it was refused.
    fn write_in_hand(&self, text: &str) -> bool {
        let Some(log) = self.duties.cast.log else { return false };
        let Ok(permit) = self.term.check() else {
            self.say(What::Unwritten { text: text.into() });
            return false;
        };
        self.say(What::InHand { text: text.into() });
        let answer = self.blocking(|| {
            self.duties.await_leave_to_go();
            write_blocking(log, permit.fence(), text)
        });
        self.report_answer(text, answer)
    }

    fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        if self.duties.cast.one_thread { work() } else { tokio::task::block_in_place(work) }
    }

    /// Reports the answer. Returns whether it was a refusal.
    fn report_answer(&self, text: &str, answer: std::io::Result<String>) -> bool {
        let (text, answer) = (text.to_owned(), answer.unwrap_or_else(|error| error.to_string()));
        let fences = Vec::from_iter(answer.split_whitespace().filter_map(|word| word.parse().ok()));
        match (answer.split_whitespace().next(), &fences[..]) {
            (Some("ok"), []) => self.say(What::Wrote { text }),
            (Some("stale"), &[presented, highest]) => {
                self.say(What::Stale { text, presented, highest });
                // A resource that has seen a higher fence proves that this term is over.
                self.term.outranked(Stale {
                    presented: self.term.fence(),
                    highest: Fence::new(highest).expect("a fence"),
                });
                return true;
            }
            _ => self.say(What::LogGone { error: answer }),
        }
        false
    }
}

fn write_blocking(log: SocketAddr, fence: Fence, text: &str) -> std::io::Result<String> {
    let stream = BlockingStream::connect(log)?;
    writeln!(&stream, "WRITE {fence} {text}")?;
    let mut answer = String::new();
    LineReader::new(&stream).read_line(&mut answer)?;
    Ok(answer)
}
