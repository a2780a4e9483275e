//! The log has lines for incidents, and those of single shards only at level debug. All replicas write to one log here.

use super::fleet::{DOWN, Fleet, SETTLED};
use crate::actors::stage::{Lines, SECOND, Stage, TTL, leader_on, leads, obeys};
use leasehold::Stopped;
use leasehold_testkit::Fault;
use std::time::Duration;
use tokio::time::sleep;
use tracing::Level;

const CHANGED: &str = "the shards of this replica have changed";
/// Longer than the time for which repetitions are counted.
const COUNTED: Duration = Duration::from_secs(65);

async fn restart_in_turn(fleet: &mut Fleet) {
    for id in ["r0", "r1", "r2"] {
        assert_eq!(fleet.exit(id).await, Stopped::Clean);
        fleet.join(id).await;
        sleep(5 * SECOND).await;
    }
    sleep(SETTLED).await;
    fleet.assert_balanced();
}

/// The sum of a field over some lines.
fn sum(lines: &[String], field: &str) -> usize {
    let value =
        |line: &String| line.split(' ').find_map(|word| word.strip_prefix(field)?.parse::<usize>().ok());
    lines.iter().filter_map(value).sum()
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_rolling_restart_logs_one_line_for_each_replica_and_change() {
    let mut fleet = Fleet::of(3, 64).await;
    let (lines, _captured) = Lines::capture();
    restart_in_turn(&mut fleet).await;
    let all = lines.with("");
    assert!(all.len() <= 12, "{} lines: {all:#?}", all.len());
    assert_eq!(lines.with(CHANGED), all);
    let terms = fleet.take_terms().len();
    assert_eq!((sum(&all, "gained="), sum(&all, "given_up=")), (terms, terms));
}

#[tokio::test(start_paused = true)]
async fn each_shard_has_its_lines_at_level_debug() {
    let mut fleet = Fleet::of(3, 8).await;
    let (lines, _captured) = Lines::capture_from(Level::DEBUG);
    restart_in_turn(&mut fleet).await;
    let acquired = lines.with(": acquired lease=g/shard/");
    assert_eq!(acquired.len(), fleet.take_terms().len());
    assert!(
        acquired.iter().all(|line| line.contains("DEBUG") && line.contains(" predecessor=")),
        "{acquired:#?}"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn each_survivor_names_a_crashed_replica_once() {
    for is_witnessed in [true, false] {
        let mut fleet = Fleet::of(3, 64).await;
        fleet.kill(&["r1"], false).await;
        let (lines, _captured) = Lines::capture();
        if is_witnessed {
            fleet.stage.memory.crash(&"r1".try_into().unwrap());
        }
        sleep(TTL + COUNTED).await;
        fleet.assert_balanced();
        let of_survivors = [lines.with(" replica=r0"), lines.with(" replica=r2")].concat();
        assert_eq!(of_survivors.len(), 4, "{of_survivors:#?}");
        assert_eq!(lines.with(CHANGED).len(), 2);
        let warnings = lines.with(" crashed=r1");
        assert!(warnings.len() == 2 && warnings.iter().all(|line| line.contains("WARN")), "{warnings:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plain_election_names_its_crashed_leader_each_time_but_not_one_that_has_left() {
    let stage = Stage::new();
    let (lines, _captured) = Lines::capture();
    let survivor = stage.sound("b").await;
    for crashes in 1..=2 {
        let (node, faults, _) = stage.apart("a").await;
        let _leader = leader_on(&node).await;
        let next = survivor.election("l").lead(obeys).await.unwrap();
        faults.everything(&Fault::Hang);
        let _ = node.shutdown(Duration::ZERO).await;
        leads(&next).await;
        assert_eq!(lines.with(" crashed=a").len(), crashes);
        let _ = next.stop(SECOND).await;
        sleep(COUNTED).await;
    }
    assert_eq!(lines.with(" crashed=").len(), 2);
    assert_eq!(lines.with(": acquired lease=l ").len(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_store_warns_once_for_all_shards_and_then_counts() {
    let fleet = Fleet::of(1, 64).await;
    let (lines, _captured) = Lines::capture();
    fleet.replicas["r0"].faults.everything(&DOWN);
    sleep(TTL + COUNTED).await;
    let all = lines.with("");
    assert!(all.len() <= 15, "{} lines: {all:#?}", all.len());
    assert_eq!(lines.with(": lost lease=g/shard/").len(), 1);
    assert_eq!(sum(&lines.with("repeated: lost"), "count="), 63);
}

#[tokio::test(start_paused = true)]
async fn the_counts_of_an_outage_are_logged_when_it_ends_and_not_later() {
    let fleet = Fleet::of(1, 64).await;
    let (lines, _captured) = Lines::capture();
    fleet.replicas["r0"].faults.everything(&DOWN);
    sleep(2 * TTL).await;
    fleet.replicas["r0"].faults.heal();
    sleep(10 * SECOND).await;
    assert_eq!(sum(&lines.with("repeated: lost"), "count="), 63);
    let summaries = lines.with("repeated: ");
    sleep(2 * COUNTED).await;
    assert_eq!(lines.with("repeated: "), summaries);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_has_refused_connections_is_not_called_slow_when_later_requests_time_out() {
    let stage = Stage::new();
    let (node, faults, _) = stage.apart("a").await;
    let _leader = leader_on(&node).await;
    let (lines, _captured) = Lines::capture();
    faults.everything(&DOWN);
    sleep(TTL * 2 / 3).await;
    faults.heal();
    faults.everything(&Fault::Hang);
    let error = node.store_handle().inspect(&"l".try_into().unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("cannot be reached"), "{error}");
    sleep(TTL / 3).await;
    assert_eq!(lines.with(": lost lease=l ").len(), 1);
    let warnings = lines.with("not renewed");
    assert!(
        !warnings.is_empty() && warnings.iter().all(|line| line.contains("cannot be reached")),
        "{warnings:#?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_code_is_news_and_a_count_quotes_the_latest_failure() {
    let fleet = Fleet::of(1, 2).await;
    let instruments = leasehold::extension::Instruments::of(&fleet.replicas["r0"].node);
    let is_first = |lease: &str, cause: &str| instruments.incidents().is_first("failed", lease, &cause);
    let (lines, _captured) = Lines::capture();
    assert!(is_first("g/shard/0", "db1.internal answered 503"));
    assert!(is_first("g/shard/1", "db2.internal answered 403"));
    assert!(!is_first("g/shard/1", "db2.internal answered 503"));
    sleep(COUNTED).await;
    let [count] = &lines.with("repeated: failed")[..] else { panic!("{:#?}", lines.with("")) };
    assert!(count.contains("lease=g/shard/1") && count.contains("db2.internal answered 503"), "{count}");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn an_outage_is_not_logged_as_a_crash() {
    for fault in [DOWN, Fault::Hang] {
        for seconds in [12, 60] {
            let fleet = Fleet::of(3, 9).await;
            let (lines, _captured) = Lines::capture();
            fleet.replicas.values().for_each(|replica| replica.faults.everything(&fault));
            sleep(seconds * SECOND).await;
            fleet.replicas.values().for_each(|replica| replica.faults.heal());
            fleet.until_led().await;
            assert_eq!(lines.with("has crashed"), [""; 0], "{fault:?} for {seconds} s");
            assert!((1..=3).contains(&lines.with("while the store was failing").len()));
        }
    }
}
