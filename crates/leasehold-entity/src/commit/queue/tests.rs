//! Tests how the queue sizes, shares and splits batches, with a simulated database.

use super::*;
use crate::commit::health::Health;
use tokio::{sync::mpsc::unbounded_channel, time::sleep};

struct Write {
    kind: Arc<str>,
    key: Arc<str>,
    size: usize,
}

impl Write {
    fn new(kind: &str, key: usize, size: usize) -> Self {
        Self { kind: kind.into(), key: key.to_string().into(), size }
    }
}

impl Item for Write {
    fn kind(&self) -> &Arc<str> {
        &self.kind
    }

    fn lease(&self) -> &str {
        &self.kind
    }

    fn key(&self) -> &Arc<str> {
        &self.key
    }

    fn class(&self) -> WorkClass {
        WorkClass::Call
    }

    fn size(&self) -> usize {
        self.size
    }
}

/// Sends `count` writes of `size` for each `(kind, count, size)`, and returns when the last write of each
/// kind ends, in seconds. A request takes `latency` ms, and `each` ms for each unit of size. It fails after
/// 5 s.
async fn serve(latency: u64, each: u64, writes: &[(&str, usize, usize)]) -> Vec<u64> {
    let (sender, mut arrivals) = unbounded_channel();
    let began = Instant::now();
    let mut queue = Queue::new(&mut arrivals, Health::start().check(""), 1024);
    let mut ends = vec![0; writes.len()];
    for &(kind, count, size) in writes {
        (0..count).for_each(|key| sender.send(Write::new(kind, key, size)).unwrap());
    }
    loop {
        let batch = queue.next();
        let took = Duration::from_millis(latency + each * total_size(&batch) as u64).min(10 * BUDGET);
        if batch.is_empty() && !queue.has_isolated_items() {
            return ends;
        }
        sleep(took).await;
        if took == 10 * BUDGET {
            queue.failed(batch, took, Cause::Unknown, "");
            continue;
        }
        queue.succeeded(&batch, took);
        for write in batch {
            let index = writes.iter().position(|(kind, ..)| **kind == *write.kind).unwrap();
            ends[index] = began.elapsed().as_secs();
        }
    }
}

#[tokio::test]
async fn callers_that_wait_for_their_answers_settle_into_two_equal_batches() {
    let (sender, mut arrivals) = unbounded_channel();
    let mut queue = Queue::new(&mut arrivals, Health::start().check(""), 1024);
    (0..63).for_each(|key| sender.send(Write::new("", key, 1)).unwrap());
    let mut answered = vec![Write::new("", 63, 1)];
    for first in [0, 32, 0, 32] {
        let batch = queue.next_pipelined(answered.len());
        assert!(batch.iter().map(|write| write.key.parse()).eq((first..first + 32).map(Ok)));
        std::mem::replace(&mut answered, batch).into_iter().for_each(|write| sender.send(write).unwrap());
    }
}

/// The refused rows keep coming back, as locked timers do.
#[tokio::test(start_paused = true)]
async fn a_key_among_many_whose_rows_are_refused_gets_through_after_few_batches() {
    let (sender, mut arrivals) = unbounded_channel();
    let mut queue = Queue::new(&mut arrivals, Health::start().check(""), 1024);
    (0..=100).for_each(|key| sender.send(Write::new("", key, 1)).unwrap());
    for _ in 0..200 {
        sleep(FIRST_PAUSE).await;
        let batch = queue.next();
        if matches!(&batch[..], [alone] if &*alone.key == "70") {
            return;
        }
        queue.failed(batch, FIRST_PAUSE, Cause::Row, "");
    }
    panic!("it was never tried alone");
}

#[tokio::test(start_paused = true)]
async fn large_writes_over_a_slow_link_share_it_and_latency_alone_keeps_batches_large() {
    // 200 s of large writes, and 1.6 s of small ones.
    let ends = serve(1, 16, &[("large", 200, 62), ("small", 100, 1)]).await;
    assert!(ends[0] <= 210 && ends[1] <= 18, "{ends:?}");
    // Eight batches, and one that measures the latency.
    assert_eq!(serve(2000, 0, &[("small", 8192, 1)]).await, [18]);
}
