//! Messages between entities, beside transactions and a queue table. Each case has a database of its own, so that none meets the dead
//! rows of another.

use super::{
    Bench, KEYS, ROUND, ROUNDS, STATES,
    account::{Account, GROUP, Msg, Replica, SHARDS},
    load::{Side, calls_during, key},
    median_rate, pause,
    row_locks::{self, CONNECTIONS, RowLocks, connect},
};
use crate::{
    memory::resident_of,
    table::{
        Figure::{Bytes, Time},
        Table, median,
    },
};
use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, future::try_join_all};
use leasehold::{BoxError, Node, Term, shards::Layout};
use leasehold_entity::{Entity, Storage};
use leasehold_service::{CallError, Reason, Reply, call};
use std::{num::NonZero, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

const CASES: [&str; 8] = ["transfers", "delivery", "idle", "blocked", "spread", "timers", "import", "paced"];
const CALLERS: usize = 64;
const DEPOSIT: &str = r#"{"Deposit":[1,null]}"#;
const POLL: Duration = Duration::from_millis(5);
const IMPORTED_KEYS: u32 = 1_000_000;
/// For so long, live messages are sent beside an import. The replica searches about once a second, so they meet each phase of that.
const WATCH_IMPORT_FOR: Duration = Duration::from_secs(20);
/// After this, a message is taken to be stuck.
const LONGEST_WAIT: Duration = Duration::from_mins(3);

/// Runs `messages`, or one case, as in `messages-idle`. The backlogs and durations are divided by `divisor`.
#[tokio::main]
pub(crate) async fn run(table: &mut Table, part: &str, divisor: NonZero<u32>) -> Result<()> {
    let is_named = |case: &&str| part == "messages" || part.strip_prefix("messages-") == Some(case);
    ensure!(CASES.iter().any(is_named), "there is no part {part}; messages has {}", CASES.join(", "));
    let divisor = divisor.get();
    for case in CASES.into_iter().filter(is_named) {
        let run = Run::start(divisor).await?;
        match case {
            "transfers" => run.transfers(table).await?,
            "delivery" => run.delivery(table).await?,
            "import" => run.import_by_sql(table).await?,
            "paced" => run.paced_import(table).await?,
            _ => run.latency(table, case).await?,
        }
    }
    Ok(())
}

pub(super) struct Run {
    pub(super) bench: Bench,
    sql: Client,
    divisor: u32,
}

impl Run {
    pub(super) async fn start(divisor: u32) -> Result<Self> {
        let bench = Bench::start(KEYS / divisor).await?;
        let sql = connect(&bench.server.url()).await?;
        Ok(Self { bench, sql, divisor })
    }

    async fn transfers(&self, table: &mut Table) -> Result<()> {
        let sides =
            [Side::Transfers(self.bench.accounts.clone()), Side::SqlTransfers(self.row_locks().await?)];
        for (case, keys) in
            [("**transfers among 10,000 accounts**", KEYS), ("**transfers among 10 accounts**", 10)]
        {
            let mut rates: [Vec<_>; 2] = Default::default();
            for side in [0, 1].repeat(ROUNDS) {
                rates[side].push(self.rate(&sides[side], keys, ROUND * 2).await?);
                self.bench.check_sum([STATES, row_locks::TABLE][side], 0)?;
            }
            let [ours, theirs] = rates.map(median_rate);
            table.compare(case, ours, "row locks", theirs);
        }
        Ok(())
    }

    async fn delivery(&self, table: &mut Table) -> Result<()> {
        let (queue, keys) = (self.row_locks().await?, KEYS.div_ceil(self.divisor));
        let (count, mut ours, mut theirs) = (2 * keys, Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            self.bench.server.sql(&format!(
                "TRUNCATE queue; INSERT INTO queue (key, body)
                SELECT lpad((n % {keys})::text, 7, '0'), '{DEPOSIT}' FROM generate_series(1, {count}) n; ANALYZE queue"
            ));
            let began = Instant::now();
            let consumers = try_join_all((0..CONNECTIONS).map(|_| tokio::spawn(queue.clone().consume())));
            consumers.await?.into_iter().collect::<Result<()>>()?;
            theirs.push(f64::from(count) / began.elapsed().as_secs_f64());

            self.bench.server.sql("VACUUM leasehold_entity.message");
            self.insert(keys, 2, None, "0").await?;
            // An idle search is up to a second late, which is a latency. So the time runs from the first commit.
            let (mut began, mut left) = (Instant::now(), count);
            while left == count {
                ensure!(began.elapsed() < LONGEST_WAIT, "no message is delivered");
                sleep(POLL).await;
                left = self.waiting().await?;
            }
            began = Instant::now();
            self.drain(0).await?;
            ours.push(f64::from(left) / began.elapsed().as_secs_f64());
        }
        table.compare("**delivered messages**", median_rate(ours), "a queue table", median_rate(theirs));
        self.bench.check_sum(STATES, ROUNDS * count as usize)?;
        self.bench.check_sum(row_locks::TABLE, ROUNDS * count as usize)
    }

    async fn latency(&self, table: &mut Table, case: &str) -> Result<()> {
        let second = Replica::start(&self.bench.url).await?;
        let replicas = [&self.bench.replica, &second].map(|replica| replica.process.id());
        let pair = self.key_on_each(replicas).await?;
        // The second replica's cache is not to be counted as growth.
        self.bench.read(0..KEYS / self.divisor).await?;
        let resident = || anyhow::Ok((resident_of(replicas[0])? + resident_of(replicas[1])?) as f64);
        let [idle, call] = self.ping(&pair).await?;
        let (before, count) = (resident()?, 1_000_000_u32.div_ceil(self.divisor));
        let what = match case {
            "blocked" => {
                // The first message is in the pause after a failure.
                self.insert(1, 1, None, "1 hour").await?;
                self.bench.server.sql("UPDATE leasehold_entity.message SET failures = 1");
                self.insert(1, count, None, "0").await?;
                "blocked ones"
            }
            "spread" => self.insert(count.div_ceil(100), 100, None, "0").await.map(|()| "due ones")?,
            "timers" => self.insert(count, 1, Some("expiry"), "1 hour").await.map(|()| "timers")?,
            _ => {
                table.compare("an idle message to another replica", Time(idle), "a durable call", Time(call));
                return Ok(());
            }
        };
        // By then, the search and the count of the backlog have met the rows.
        sleep(Duration::from_secs(3)).await;
        let early = resident()?;
        let [beside, call_beside] = self.ping(&pair).await?;
        let (growth, left) = (resident()?.max(early) - before, self.waiting().await?);
        eprintln!("{left} rows are left");
        ensure!(case == "spread" || left >= count, "rows that should wait were delivered");
        table.compare(format!("a message beside {count} {what}"), Time(beside), "none", Time(idle));
        table.compare("a call beside them", Time(call_beside), "none", Time(call));
        table.figure("the growth of memory", Bytes(growth.max(0.0)));
        Ok(())
    }

    async fn import_by_sql(&self, table: &mut Table) -> Result<()> {
        let count = IMPORTED_KEYS.div_ceil(self.divisor);
        let import = format!(
            "SELECT count(leasehold_entity.send('{}', 'new-' || n, '{DEPOSIT}')) FROM generate_series(1, {count}) n",
            Account::KIND
        );
        self.sql.batch_execute(&import).await?;
        let longest = self.longest_wait_of_live_message().await?;
        table.figure(format!("longest wait of a message from SQL, after {count} others"), Time(longest));
        Ok(())
    }

    async fn paced_import(&self, table: &mut Table) -> Result<()> {
        let count = IMPORTED_KEYS.div_ceil(self.divisor);
        let storage = Storage::connect(&self.bench.url).await?;
        let node = Node::connect(&self.bench.url).await?;
        let import = node.election("import").lead(move |term| import(storage.clone(), term, count)).await?;
        let longest = self.longest_wait_of_live_message().await?;
        let _ = import.stop(LONGEST_WAIT).await;
        table.figure(format!("longest wait beside `send_to_many` of {count} keys"), Time(longest));
        Ok(())
    }

    /// Sends messages by SQL, each to a new key. A wait lasts from the commit to the receiver's event.
    async fn longest_wait_of_live_message(&self) -> Result<Duration> {
        let send = format!("SELECT leasehold_entity.send('{}', $1, '\"Pong\"')", Account::KIND);
        let began = Instant::now();
        let mut waits = Vec::new();
        while waits.is_empty() || began.elapsed() < WATCH_IMPORT_FOR / self.divisor {
            let key = format!("live-{}", waits.len());
            let mut events = self.bench.accounts.key(&key).subscribe().await?;
            self.sql.execute(&send, &[&key]).await?;
            let sent = Instant::now();
            timeout(LONGEST_WAIT, events.next()).await?.context("the subscription has ended")??;
            waits.push(sent.elapsed());
        }
        let states = self.sql.query_one(&format!("SELECT count(*) FROM {STATES}"), &[]).await?;
        eprintln!("{} live messages; {} keys have a state", waits.len(), states.get::<_, i64>(0));
        Ok(waits.into_iter().max().unwrap_or_default())
    }

    /// Waits until each replica has half of the shards. The keys have no backlog.
    async fn key_on_each(&self, replicas: [u32; 2]) -> Result<[String; 2]> {
        let (layout, began) = (Layout::new(GROUP, SHARDS)?, Instant::now());
        let key_of = |shard| (0..KEYS).map(|n| format!("ping-{n}")).find(|key| layout.shard_of(key) == shard);
        let keys: Vec<_> = (0..SHARDS).filter_map(key_of).collect();
        loop {
            let mut held: [Vec<_>; 2] = Default::default();
            for key in &keys {
                let process = call!(self.bench.accounts.key(key), Msg::Process)?;
                held[usize::from(process == replicas[1])].push(key);
            }
            if held[0].len() == held[1].len() {
                return Ok(held.map(|keys| keys[0].clone()));
            }
            ensure!(began.elapsed() < LONGEST_WAIT, "the shards are not balanced");
            sleep(ROUND / 4).await;
        }
    }

    /// The median times from the sender's reply to the receiver's event, and of a deposit. Each comes after a pause.
    async fn ping(&self, [from, to]: &[String; 2]) -> Result<[Duration; 2]> {
        let (sender, receiver) = (self.bench.accounts.key(from), self.bench.accounts.key(to));
        let (mut events, mut messages, mut calls) = (receiver.subscribe().await?, Vec::new(), Vec::new());
        let began = Instant::now();
        while messages.is_empty() || began.elapsed() < ROUND * 4 / self.divisor {
            sleep(ROUND / 25).await;
            match sender.tell(Msg::Ping(to.clone())).await {
                // A million waiting messages are the limit of a kind, until the next count.
                Err(CallError::NotDelivered(Reason::Overloaded)) if began.elapsed() < LONGEST_WAIT => {
                    continue;
                }
                sent => sent?,
            }
            let sent = Instant::now();
            timeout(LONGEST_WAIT, events.next()).await?.context("the subscription has ended")??;
            messages.push(sent.elapsed());
            sleep(ROUND / 25).await;
            let sent = Instant::now();
            call!(receiver, Msg::Deposit, 1)?;
            calls.push(sent.elapsed());
        }
        Ok([median(&mut messages), median(&mut calls)])
    }

    /// Calls a second. The time ends when the last of their messages is handled.
    pub(super) async fn rate(&self, side: &Side, keys: u32, time: Duration) -> Result<f64> {
        let next_id = "SELECT nextval(pg_get_serial_sequence('leasehold_entity.message', 'id'))";
        let (first, began) = (self.sql.query_one(next_id, &[]).await?.get(0), Instant::now());
        let calls = calls_during(side, CALLERS, keys, pause(time / self.divisor)).await?;
        self.drain(first).await?;
        Ok(calls.times.len() as f64 / began.elapsed().as_secs_f64())
    }

    /// Waits until no message has this id or a higher one. It follows the lowest id, so that it passes each dead row only once.
    pub(super) async fn drain(&self, mut lowest: i64) -> Result<()> {
        let (next, began) =
            ("SELECT id FROM leasehold_entity.message WHERE id >= $1 ORDER BY id LIMIT 1", Instant::now());
        let next = self.sql.prepare(next).await?;
        while let Some(row) = self.sql.query_opt(&next, &[&lowest]).await? {
            ensure!(began.elapsed() < LONGEST_WAIT, "the backlog does not drain");
            lowest = row.get(0);
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Gives `each` deposits to as many keys, due after the interval `delay`. With a name, they are timers.
    async fn insert(&self, keys: u32, each: u32, name: Option<&str>, delay: &str) -> Result<()> {
        let (layout, keys) = (Layout::new("slots", 4096)?, (0..keys).map(key).collect::<Vec<_>>());
        let slots: Vec<_> = keys.iter().map(|key| i64::from(layout.shard_of(key))).collect();
        let insert = format!(
            "INSERT INTO leasehold_entity.message (kind, key, slot, name, body, sent_at, due_at)
            SELECT '{}', key, slot, $3, '{DEPOSIT}', now(), now() + interval '{delay}'
            FROM generate_series(1, {each}) n, unnest($1::text[], $2::bigint[]) k(key, slot) ORDER BY n",
            Account::KIND
        );
        Ok(self.sql.execute(&insert, &[&keys, &slots, &name]).await.map(drop)?)
    }

    async fn waiting(&self) -> Result<u32> {
        let row = self.sql.query_one("SELECT count(*) FROM leasehold_entity.message", &[]).await?;
        Ok(row.get::<_, i64>(0).try_into()?)
    }

    pub(super) async fn row_locks(&self) -> Result<Arc<RowLocks>> {
        self.bench.server.sql(row_locks::CREATE);
        Ok(Arc::new(RowLocks::connect(&self.bench.server.url()).await?))
    }
}

/// Sends a deposit to each of `count` new keys.
async fn import(storage: Storage, term: Term, count: u32) -> Result<(), BoxError> {
    let read_page = move |after: Option<u32>| async move {
        let numbers = (after.unwrap_or(0) + 1..=count).take(1000);
        Ok(numbers.map(|n| (n, format!("new-{n}"), Msg::Deposit(1, Reply::none()))).collect())
    };
    storage.send_to_many::<Account, _, _>(&term, read_page).await?;
    term.quiescing().await;
    Ok(())
}
