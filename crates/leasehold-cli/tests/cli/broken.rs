//! Runs every kind of work beside every way of being broken, on one of two replicas and on both.
//!
//! | who is broken | what a case checks |
//! |---|---|
//! | one replica | The work goes on at the other. |
//! | all | No term moves, nobody gets a penalty, and the work resumes with the mend. |
//!
//! In each case, a warning names the cause, and no record is lost or doubled. A case prints its seconds, but
//! asserts none. `LEASEHOLD_CASES=Deadpool/Shards` selects the cases with that text in their name.
//!
//! Only the resource breaks: the leases are in memory, or in SQLite for a crontab. The table is in this crate
//! because a crontab needs the program.

mod case;
mod journal;
mod replica;
mod servers;
mod workers;

use case::{Case, Client, Fault, Scope, Work};
use journal::{Journal, Record};
use replica::{Fleet, Replica};
use servers::{Account, Servers};
use std::{collections::BTreeSet, thread, time::Duration};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

/// An outage that is too short to move any work.
const BRIEF_OUTAGE: Duration = Duration::from_secs(5);
/// An outage that outlasts the time in which a replica that is broken alone hands over.
const LONG_OUTAGE: Duration = Duration::from_secs(20);
/// Spreads the cases, because PostgreSQL starts a process for each of their many refused connections.
const START_INTERVAL: Duration = Duration::from_millis(700);

/// Runs the cases at once. Each has a thread, which gives it a log of its own.
fn run_all(mut cases: Vec<Case>) {
    if let Ok(text) = std::env::var("LEASEHOLD_CASES") {
        cases.retain(|case| case.to_string().contains(&text));
    }
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let servers = &runtime.block_on(Servers::start(&cases));
    let mut failed = Vec::new();
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for case in cases {
            let thread = thread::Builder::new().name(case.to_string()).stack_size(16 << 20);
            threads.push((case, thread.spawn_scoped(scope, move || run_on_thread(case, servers)).unwrap()));
            thread::sleep(START_INTERVAL);
        }
        for (case, thread) in threads {
            match thread.join() {
                Ok(seconds) => println!("{case}: {seconds}"),
                Err(_) => failed.push(case.to_string()),
            }
        }
    });
    assert!(failed.is_empty(), "{failed:#?}");
}

fn run_on_thread(case: Case, servers: &Servers) -> String {
    let journal = Journal::new(case);
    let _log = journal.capture_log();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Box::pin(run(case, servers, &journal)))
}

/// Returns what the case has measured.
async fn run(case: Case, servers: &Servers, journal: &Journal) -> String {
    let [account_a, account_b] = servers.prepare(case).await;
    let fleet = Fleet::start(case, journal).await;
    let mut a = Replica::new(&fleet, &account_a);
    let mut b = Replica::new(&fleet, &account_b);
    let broken: &[&Account<'_>] =
        if case.scope == Scope::One { &[&account_a] } else { &[&account_a, &account_b] };

    if case.fault == Fault::FullAtJoin {
        b.start().await;
        journal.until_all_lanes_work_at("b").await;
    } else {
        start_both(case, &fleet, &mut a, &mut b, journal).await;
    }
    let tokens = fleet.tokens();
    for account in broken {
        account.break_down().await;
    }
    let broken_at = Instant::now();
    if case.fault == Fault::FullAtJoin {
        a.start().await;
        if case.scope == Scope::One {
            b.hand_over().await;
        }
    }

    journal.until_cause_is_named().await;
    let mut seconds = String::new();
    if case.fault == Fault::BrieflyReadOnly {
        sleep(BRIEF_OUTAGE.saturating_sub(broken_at.elapsed())).await;
    } else if case.scope == Scope::One {
        journal.until("only b leads", || fleet.leaders().iter().all(|leader| leader == "b")).await;
        journal.until_each_lane_has(3, Instant::now(), |record| record.replica == "b").await;
        seconds = format!("stood still for {:.1?}, ", journal.longest_standstill(broken_at));
    } else {
        sleep(LONG_OUTAGE.saturating_sub(broken_at.elapsed())).await;
    }

    for account in broken {
        account.mend().await;
    }
    let mended_at = Instant::now();
    // The further records leave time for a move, if the replicas notice the mend at different times.
    journal.until_each_lane_has(6, mended_at, |_| true).await;
    let moves = journal.new_terms(&tokens);
    if case.scope != Scope::One {
        assert!(moves == 0 || !case.keeps_its_terms(), "{moves} new terms, although all were broken");
        assert!(!journal.has_warning(&["takes no more for a while"]), "a penalty, although all were broken");
    }
    assert_each_record_is_stored_once(case, &account_a, journal).await;
    format!("{seconds}worked {:.1?} after the mend, {moves} new terms", journal.time_to_resume(mended_at))
}

/// Starts both replicas, and returns when `a` has work.
async fn start_both(case: Case, fleet: &Fleet, a: &mut Replica<'_>, b: &mut Replica<'_>, journal: &Journal) {
    if case.work.has_one_leader() && case.scope == Scope::All {
        // A replica knows a resource only from its own terms.
        b.start().await;
        journal.until_all_lanes_work_at("b").await;
        a.start().await;
        b.hand_over().await;
        journal.until_all_lanes_work_at("a").await;
        return;
    }
    a.start().await;
    journal.until_all_lanes_work_at("a").await;
    b.start().await;
    if case.work.lanes() > 1 {
        let share_of = |name| fleet.leaders().iter().filter(|leader| *leader == name).count();
        let half = case.work.lanes() as usize / 2;
        journal.until("the shards are shared", || share_of("a") == half && share_of("b") == half).await;
    }
    journal.until_each_lane_has(2, Instant::now(), |_| true).await;
}

async fn assert_each_record_is_stored_once(case: Case, account: &Account<'_>, journal: &Journal) {
    let records = journal.records();
    for lane in 0..case.work.lanes() {
        let stored = account.stored(lane).await;
        assert!(stored.iter().copied().eq((1..).take(stored.len())), "lost or doubled: {stored:?}");
        let mut unclaimed = BTreeSet::from_iter(stored);
        for Record { number, .. } in records.iter().filter(|record| record.lane == lane) {
            assert!(unclaimed.remove(number), "the record {number} is lost, or was confirmed twice");
        }
    }
    let mut slots = BTreeSet::new();
    for slot in records.iter().filter_map(|record| record.slot.as_ref()) {
        assert!(slots.insert(slot), "the slot {slot} has succeeded twice");
    }
}

mod real_deadline {
    use super::{Case, Client, Fault, Scope, Work, run_all};

    #[test]
    #[ignore = "needs PostgreSQL and Redis"]
    fn parallel_cases_of_each_kind_of_work_outlast_a_broken_replica() {
        let case = |client, work, fault, scope| Case { client, work, fault, scope };
        run_all(vec![
            case(Client::Sqlx, Work::Shards, Fault::RefusedLogin, Scope::One),
            case(Client::Sqlx, Work::Shards, Fault::FullAtJoin, Scope::One),
            case(Client::Sqlx, Work::LedSchedule, Fault::RefusedConnections, Scope::One),
            case(Client::Deadpool, Work::Shards, Fault::BrieflyReadOnly, Scope::All),
            case(Client::Deadpool, Work::Election, Fault::RevokedRights, Scope::One),
            case(Client::Deadpool, Work::Guard, Fault::RefusedLogin, Scope::All),
            case(Client::Redis, Work::Shards, Fault::RefusedLogin, Scope::All),
            case(Client::Redis, Work::Election, Fault::RevokedRights, Scope::All),
            case(Client::Redis, Work::Guard, Fault::Full, Scope::One),
            case(Client::Redis, Work::Schedule, Fault::FailingJob, Scope::One),
            case(Client::Storage, Work::Entities, Fault::ReadOnly, Scope::One),
            case(Client::Psql, Work::Crontab, Fault::RefusedLogin, Scope::One),
        ]);
    }

    #[test]
    #[ignore = "needs PostgreSQL"]
    fn extended_parallel_cases_with_sqlx() {
        run_all(Case::all_of(&[Client::Sqlx]));
    }

    #[test]
    #[ignore = "needs PostgreSQL"]
    fn extended_parallel_cases_with_deadpool() {
        run_all(Case::all_of(&[Client::Deadpool]));
    }

    #[test]
    #[ignore = "needs Redis"]
    fn extended_parallel_cases_with_redis() {
        run_all(Case::all_of(&[Client::Redis]));
    }

    #[test]
    #[ignore = "needs PostgreSQL"]
    fn extended_parallel_cases_with_entities_and_crontabs() {
        run_all(Case::all_of(&[Client::Storage, Client::Psql]));
    }
}
