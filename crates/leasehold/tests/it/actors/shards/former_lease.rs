//! The step from one lease to shards of the same name, and back.

use crate::actors::stage::{Lines, MS, SECOND, Stage, TTL, name_of, until};
use leasehold::{Election, Node, Stopped, Term, shards::Shards, store::Verb};
use leasehold_core::{LeaseState, Predecessor, WorkEnd};
use leasehold_testkit::{Fault, Faults};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::sleep;

const SINGLE: usize = 0;
const SHARD: usize = 1;

#[derive(Default)]
struct Record {
    /// How many workers of each form run.
    counts: [usize; 2],
    has_overlapped: bool,
    /// The replicas of workers that were dropped before they had finished.
    interrupted: Vec<String>,
    terms: Vec<Term>,
}

#[derive(Clone, Default)]
struct Workers(Arc<Mutex<Record>>);

struct Running {
    workers: Workers,
    form: usize,
    unfinished_on: Option<String>,
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut record = self.workers.record();
        record.counts[self.form] -= 1;
        record.interrupted.extend(self.unfinished_on.take());
    }
}

impl Workers {
    fn record(&self) -> MutexGuard<'_, Record> {
        leasehold_core::internal::sync::lock(&self.0)
    }

    fn begin(&self, form: usize, term: &Term) -> Running {
        let record = &mut *self.record();
        record.counts[form] += 1;
        record.has_overlapped |= record.counts[1 - form] > 0;
        record.terms.push(term.clone());
        Running { workers: self.clone(), form, unfinished_on: Some(term.replica().to_string()) }
    }

    async fn work(self, form: usize, term: Term) {
        let mut running = self.begin(form, &term);
        term.quiescing().await;
        sleep(500 * MS).await;
        running.unfinished_on.take();
    }

    async fn elect(&self, node: &Node) -> Election {
        let workers = self.clone();
        node.election("feeds").lead(move |term| workers.clone().work(SINGLE, term)).await.unwrap()
    }

    async fn join(&self, node: &Node, replaces: bool) -> Shards {
        let workers = self.clone();
        let group = node.shards("feeds", 4).replacing_lease(replaces);
        group.lead(move |_, term| workers.clone().work(SHARD, term)).await.unwrap()
    }

    async fn at_rest(&self) -> [usize; 2] {
        sleep(6 * TTL).await;
        let record = self.record();
        assert!(!record.has_overlapped, "both forms have run at once");
        record.counts
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_and_its_rollback_never_run_both_forms() {
    deploy_and_roll_back(true).await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_and_its_rollback_need_no_setting() {
    deploy_and_roll_back(false).await;
}

async fn deploy_and_roll_back(replaces: bool) {
    let stage = Stage::new();
    let workers = Workers::default();
    let leader = workers.elect(&stage.node("old-1").await).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let _standby = workers.elect(&stage.node("old-2").await).await;
    let first = stage.node("new-1").await;
    let _first = workers.join(&first, replaces).await;
    assert_eq!(workers.at_rest().await, [1, 0]);

    let _ = leader.stop(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let second = stage.node("new-2").await;
    let _second = workers.join(&second, replaces).await;
    assert_eq!(workers.at_rest().await, [0, 4]);

    // The member that began the term leaves, and then the last one.
    let _ = first.shutdown(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let _ = second.shutdown(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
}

/// Two members that lead two shards each, and the old program, which waits. The first member began the shared term.
struct Deployed {
    stage: Stage,
    workers: Workers,
    members: Vec<Member>,
    _old: Election,
}

struct Member {
    node: Node,
    faults: Faults,
    shards: Shards,
}

impl Deployed {
    async fn new() -> Self {
        let stage = Stage::new();
        let workers = Workers::default();
        let mut members = Vec::new();
        for id in ["new-1", "new-2"] {
            let (node, faults, _) = stage.apart(id).await;
            let shards = workers.join(&node, true).await;
            members.push(Member { node, faults, shards });
            sleep(SECOND).await;
        }
        let old = workers.elect(&stage.node("old").await).await;
        assert_eq!(workers.at_rest().await, [0, 4]);
        assert_eq!(members[1].shards.leading().len(), 2);
        Self { stage, workers, members, _old: old }
    }
}

#[tokio::test(start_paused = true)]
async fn all_shards_have_ended_when_the_seats_of_lost_members_expire() {
    let Deployed { workers, members, .. } = &Deployed::new().await;
    members[0].faults.everything(&Fault::Hang);
    // To keep its seat, the other member needs only its renewals.
    members[1].faults.always(Verb::Acquire, Fault::Hang);
    members[1].faults.always(Verb::Inspect, Fault::Hang);
    assert_eq!(workers.at_rest().await, [0, 2]);
    members[1].faults.everything(&Fault::Hang);
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_leaves_does_not_give_away_the_lease_of_a_stalled_one() {
    let Deployed { workers, members, .. } = &Deployed::new().await;
    members[1].faults.everything(&Fault::Hang);
    let _ = members[0].node.shutdown(3 * SECOND).await;
    assert_eq!(workers.record().counts, [0, 2]);
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_member_ends_no_term_of_another_and_it_joins_again() {
    let Deployed { workers, members, .. } = &Deployed::new().await;
    let mut healthy = workers.record().terms.clone();
    healthy.retain(|term| term.replica().as_str() == "new-2");
    members[0].faults.everything(&Fault::Hang);
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert_eq!(workers.record().interrupted, ["new-1", "new-1"]);
    assert_eq!(healthy.iter().filter(|term| term.check().is_ok()).count(), 2);

    members[0].faults.heal();
    sleep(6 * TTL).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert_eq!(members[0].shards.leading().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn shards_end_with_their_seat_although_their_own_leases_are_renewed() {
    let Deployed { stage, workers, .. } = &Deployed::new().await;
    stage.force("feeds").await;
    sleep(TTL / 2).await;
    assert_eq!(workers.record().counts, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_shard_is_trusted_no_longer_than_its_seat_and_gets_its_grace() {
    let stage = Stage::new();
    let workers = Workers::default();
    let (node, faults, _) = stage.apart("new").await;
    faults.always(Verb::Renew, Fault::Hang);
    // The seat is taken at once, and the shard only when this hold has ended.
    let blocker = stage.node("blocker").await;
    let blocked = blocker.lease("feeds/shard/0").hold(|_| sleep(3 * SECOND));
    let group = node.shards("feeds", 1).replacing_lease(true).grace(SECOND);
    let recorded = workers.clone();
    let (blocked, _shards) =
        tokio::join!(blocked, group.lead(move |_, term| recorded.clone().work(SHARD, term)));
    let _ = blocked.unwrap();
    until("the shard runs", || workers.record().counts == [0, 1]).await;

    let term = workers.record().terms[0].clone();
    let seat = node.store().inspect(&name_of("feeds")).await.unwrap().state;
    let LeaseState::Held { remaining, .. } = seat else { panic!("{seat:?}") };
    assert!(term.remaining() < remaining, "{:?} of {remaining:?}", term.remaining());
    assert_eq!(term.of("feeds/shard/0").unwrap().remaining(), term.remaining());
    assert!(!term.is_shared());
    let _old = workers.elect(&blocker).await;
    sleep(remaining).await;
    assert!(workers.record().interrupted.is_empty());
    assert!(!workers.record().has_overlapped);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_hands_shards_over_and_keeps_the_seat_through_a_drain_of_several_ttls() {
    let stage = Stage::new();
    let workers = Workers::default();
    let node = stage.node("new").await;
    let recorded = workers.clone();
    let drains = move |_, term: Term| {
        let running = recorded.begin(SHARD, &term);
        async move {
            let _running = running;
            term.quiescing().await;
            sleep(3 * TTL).await;
            term.check().map(drop)
        }
    };
    let _shards = node.shards("feeds", 4).replacing_lease(true).lead(drains).await.unwrap();
    assert_eq!(workers.at_rest().await, [0, 4]);
    let next = stage.node("next").await;
    let successor = workers.join(&next, true).await;
    sleep(SECOND).await;
    let _old = workers.elect(&stage.node("old").await).await;
    assert_eq!(node.shutdown(10 * TTL).await, Stopped::Clean);
    assert_eq!(workers.at_rest().await, [0, 4]);
    for term in &workers.record().terms[4..] {
        let before = term.predecessor();
        assert!(
            matches!(before, Predecessor::HandedOff(ended) if ended.work == WorkEnd::Finished),
            "{before:?}"
        );
    }
    assert_eq!(successor.stop(TTL).await, Stopped::Clean);
    sleep(SECOND).await;
    assert_eq!(workers.record().counts, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_seat_is_not_released_while_a_late_worker_runs() {
    let stage = Stage::new();
    let node = stage.node("new").await;
    let (begun, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let blocks = move |_, term: Term| {
        let begun = begun.clone();
        async move {
            let call = move |_| {
                let (end, ended) = std::sync::mpsc::channel::<()>();
                begun.send(end).unwrap();
                let _ = ended.recv();
            };
            term.spawn_blocking(call).await
        }
    };
    let group = node.shards("feeds", 1).replacing_lease(true).ttl(60 * TTL).join_within(10 * MS);
    let shards = group.lead(blocks).await.unwrap();
    let _call = calls.recv().await.unwrap();
    let stopping = tokio::spawn(shards.stop(10 * MS));
    // The paused clock does not advance by itself during a blocking call.
    for _ in 0..3000 {
        tokio::time::advance(10 * MS).await;
    }
    assert!(stopping.is_finished());
    assert_ne!(stopping.await.unwrap(), Stopped::Clean);
    assert!(stage.holder("feeds").await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_node_ends_with_its_last_handle_whether_its_member_waits_or_has_a_seat() {
    for waits in [true, false] {
        let stage = Stage::new();
        let workers = Workers::default();
        let _old = if waits { Some(workers.elect(&stage.node("old").await).await) } else { None };
        let node = stage.node("new").await;
        let shards = workers.join(&node, true).await;
        assert_eq!(workers.at_rest().await, if waits { [1, 0] } else { [0, 4] });
        let stopped = node.stopped();
        drop((node, shards));
        tokio::time::timeout(TTL / 2, stopped).await.unwrap();
        assert_eq!(stage.holder("feeds").await.is_some(), waits);
    }
}

#[tokio::test(start_paused = true)]
async fn shards_wait_for_an_old_program_with_the_same_replica_id() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let workers = Workers::default();
    let old = workers.elect(&stage.node("web-1").await).await;
    sleep(SECOND).await;
    let _new = workers.join(&stage.node("web-1").await, true).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    assert_eq!(lines.with("the shards wait").len(), 1);
    let _ = old.stop(TTL).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
}

#[tokio::test(start_paused = true)]
async fn named_partitions_wait_for_an_election_and_say_why() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let workers = Workers::default();
    let old = workers.elect(&stage.node("old").await).await;
    sleep(SECOND).await;
    let (_names_tx, names) = tokio::sync::watch::channel(["north".to_owned()].into());
    let recorded = workers.clone();
    let group = stage.node("new").await.partitions("feeds", names);
    let _new = group.lead(move |_, term| recorded.clone().work(SHARD, term)).await.unwrap();
    assert_eq!(workers.at_rest().await, [1, 0]);
    assert_eq!(lines.with("the shards wait").len(), 1);
    let _ = old.stop(TTL).await;
    assert_eq!(workers.at_rest().await, [0, 1]);
}

/// A lock checks nothing but its own lease, like an election of an earlier release.
#[tokio::test(start_paused = true)]
async fn the_store_refuses_a_lock_beside_shards_whose_name_was_ever_a_lease() {
    let stage = Stage::new();
    let workers = Workers::default();
    let old = stage.node("old").await;
    old.lease("feeds").acquire().await.unwrap().release().await.unwrap();
    let shards = workers.join(&stage.node("new").await, false).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert!(old.lease("feeds").try_once().acquire().await.is_err_and(|error| error.is_busy()));
    let _ = shards.stop(TTL).await;
    old.lease("feeds").try_once().acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_election_waits_for_shards_whose_name_was_never_a_lease_and_says_why() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let workers = Workers::default();
    let shards = workers.join(&stage.node("old").await, false).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let election = workers.elect(&stage.node("new").await).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert_eq!(lines.with("the election waits").len(), 1);
    assert_eq!(workers.record().terms.len(), 4, "the shards were disturbed");
    assert_eq!(stage.holder("feeds").await, None);

    let _ = shards.stop(TTL).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let _rolled_back = workers.join(&stage.node("old").await, false).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let _ = election.stop(TTL).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
}

#[tokio::test(start_paused = true)]
async fn an_election_waits_for_the_shards_of_a_crashed_member_only_until_they_expire() {
    let stage = Stage::new();
    let workers = Workers::default();
    let (node, faults, _) = stage.apart("old").await;
    let _shards = workers.join(&node, false).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let _election = workers.elect(&stage.node("new").await).await;
    faults.everything(&Fault::Hang);
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_election_waits_for_shards_that_outlast_the_roster_entry_of_their_member() {
    let stage = Stage::new();
    let workers = Workers::default();
    let (node, faults, _) = stage.apart("old").await;
    // A member that is cut off does not hear of the election's term.
    faults.always(Verb::Watch, Fault::Deaf);
    let recorded = workers.clone();
    // An entry of the roster lasts a minute at most.
    let group = node.shards("feeds", 4).ttl(18 * TTL);
    let _shards = group.lead(move |_, term| recorded.clone().work(SHARD, term)).await.unwrap();
    assert_eq!(workers.at_rest().await, [0, 4]);
    let _election = workers.elect(&stage.node("new").await).await;
    faults.everything(&Fault::Hang);
    sleep(18 * TTL).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn an_election_waits_for_shards_although_its_first_read_is_slow_or_fails() {
    for fault in [Fault::Slow(2 * SECOND), Fault::Error(leasehold_core::StoreErrorKind::Unreachable)] {
        let stage = Stage::new();
        let workers = Workers::default();
        let _shards = workers.join(&stage.node("old").await, false).await;
        assert_eq!(workers.at_rest().await, [0, 4]);
        let (node, faults, _) = stage.apart("new").await;
        faults.next(Verb::Candidates, [fault]);
        let _election = workers.elect(&node).await;
        assert_eq!(workers.at_rest().await, [0, 4]);
        assert_eq!(workers.record().terms.len(), 4, "the shards were disturbed");
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_takes_the_candidates_of_another_election_for_no_group() {
    let stage = Stage::new();
    let mut others = Vec::new();
    for id in ["leader", "standby"] {
        let election = stage.node(id).await.election("feeds/members").priority(5);
        others.push(election.lead(|term| Workers::default().work(SINGLE, term)).await.unwrap());
    }
    sleep(TTL).await;
    let workers = Workers::default();
    let _election = workers.elect(&stage.node("new").await).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
}

/// A rolling deploy stops the old form only when the new one is ready.
#[tokio::test(start_paused = true)]
async fn an_election_that_waits_for_shards_warms_up() {
    let stage = Stage::new();
    let workers = Workers::default();
    let _shards = workers.join(&stage.node("old").await, false).await;
    let node = stage.node("new").await;
    let recorded = workers.clone();
    let election = node.election("feeds").warm_up(|| sleep(SECOND)).keep_warm(true);
    let election = election.lead(move |term| recorded.clone().work(SINGLE, term)).await.unwrap();
    tokio::time::timeout(2 * SECOND, election.warmed_up()).await.unwrap();
    assert_eq!(workers.at_rest().await, [0, 4]);
}

#[tokio::test(start_paused = true)]
async fn one_form_works_whenever_the_other_starts() {
    for delay in [0, 1, 299, 300, 301, 1000] {
        let stage = Stage::new();
        let workers = Workers::default();
        let (one, other) = (stage.node("one").await, stage.node("other").await);
        let elect = async {
            sleep(delay * MS).await;
            workers.elect(&other).await
        };
        let _both = tokio::join!(workers.join(&one, false), elect);
        let counts = workers.at_rest().await;
        assert!(counts == [1, 0] || counts == [0, 4], "{counts:?} after {delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn shards_give_way_to_the_first_lock_of_their_name_and_keep_later_ones_out() {
    let (lines, _guard) = Lines::capture();
    let stage = Stage::new();
    let workers = Workers::default();
    let _shards = workers.join(&stage.node("member").await, false).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    let other = stage.node("other").await;
    let lock = other.lease("feeds").acquire().await.unwrap();
    sleep(100 * MS).await;
    assert_eq!(workers.record().counts, [0, 0]);
    assert_eq!(workers.at_rest().await, [0, 0]);
    assert_eq!(lines.with("the shards wait").len(), 1);
    lock.release().await.unwrap();
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert!(other.lease("feeds").try_once().acquire().await.is_err_and(|error| error.is_busy()));
}

#[tokio::test(start_paused = true)]
async fn one_member_runs_the_shards_if_its_store_knows_no_sharers() {
    let stage = Stage::new();
    let workers = Workers::default();
    let leader = workers.elect(&stage.sound("old").await).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let _member = workers.join(&stage.node("new").await, true).await;
    assert_eq!(workers.at_rest().await, [1, 0]);
    let refusal = leasehold_core::StoreErrorKind::Config("no sharers".into());
    stage.faults.next(leasehold_core::Verb::Acquire, [Fault::Error(refusal)]);
    let _ = leader.stop(10 * SECOND).await;
    assert_eq!(workers.at_rest().await, [0, 4]);
    assert_eq!(stage.holder("feeds").await.as_deref(), Some("new"));
}
