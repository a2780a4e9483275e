//! Elections that are told whether their replica can be called, as those of `leasehold-service` are.

use super::super::stage::{MS, SECOND, Stage, TTL, leads};
use super::player::{Player, obliging, player};
use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use leasehold::{
    Election, Node, ReplicaId, RosterEntry,
    extension::{self, Health, Unfit, Witnesses},
    presence::Address,
    shards::Shards,
    store::AttemptId,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

fn expired() -> Option<Unfit> {
    Some(Unfit { why: "expired".into(), is_certain: true })
}

async fn checked(player: &Player, unfit: Option<Unfit>) -> (Election, watch::Sender<Option<Unfit>>) {
    let (sender, own) = watch::channel(unfit);
    let health = Health::new(own, |_| Box::pin(async { Ok(()) }));
    (player.node.election("l").health(health).lead(obliging).await.unwrap(), sender)
}

#[tokio::test(start_paused = true)]
async fn a_vacant_lease_goes_to_a_fit_candidate_although_an_unfit_one_is_first_in_line() {
    let stage = Stage::new();
    let (a, b, c) = (player(&stage, "a").await, player(&stage, "b").await, player(&stage, "c").await);
    let first = a.works().await;
    leads(&first).await;
    let _second = checked(&b, expired()).await;
    sleep(5 * SECOND).await;
    let third = checked(&c, None).await;
    sleep(SECOND).await;
    a.faults.everything(&leasehold_testkit::Fault::Hang);
    sleep(3 * TTL).await;
    assert!(third.0.leading().is_some());
    assert_eq!(b.log.count("acquired"), 0);
}

#[tokio::test(start_paused = true)]
async fn among_unfit_replicas_one_leads_and_stays_until_another_is_fit() {
    let stage = Stage::new();
    let (a, b) = (player(&stage, "a").await, player(&stage, "b").await);
    let (first, _of_a) = checked(&a, expired()).await;
    let fence = leads(&first).await;
    let (second, of_b) = checked(&b, expired()).await;
    sleep(600 * SECOND).await;
    assert_eq!(first.leading(), Some(fence));
    of_b.send_replace(None);
    sleep(35 * SECOND).await;
    let fence = second.leading().unwrap();
    sleep(600 * SECOND).await;
    assert_eq!(second.leading(), Some(fence));
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_does_not_keep_an_unfit_leader_waiting_for_a_silent_candidate() {
    let stage = Stage::new();
    let (a, b, c) = (player(&stage, "a").await, player(&stage, "b").await, player(&stage, "c").await);
    let (first, of_a) = checked(&a, None).await;
    leads(&first).await;
    let _silent = checked(&b, None).await;
    a.faults.always(leasehold::store::Verb::Renew, leasehold_testkit::Fault::Late(2500 * MS));
    sleep(TTL).await;
    b.faults.everything(&leasehold_testkit::Fault::Hang);
    of_a.send_replace(expired());
    sleep(4 * SECOND).await;
    a.faults.heal();
    let third = checked(&c, None).await;
    sleep(35 * SECOND).await;
    assert!(third.0.leading().is_some(), "I19");
}

#[tokio::test(start_paused = true)]
async fn silent_candidates_do_not_use_up_a_short_shutdown() {
    let (stage, mut replicas) = (Stage::new(), Vec::new());
    let health = Health::new(watch::channel(None).1, |replica| match replica.as_str() {
        "healthy" => Box::pin(async { Ok(()) }),
        _ => Box::pin(std::future::pending()),
    });
    for id in ["leader", "silent", "silent too", "healthy"] {
        let node = stage.node(id).await;
        replicas.push((node.election("l").health(health.clone()).lead(obliging).await.unwrap(), node));
        sleep(SECOND).await;
    }
    let _ = replicas[0].1.shutdown(4 * SECOND).await;
    assert!(replicas[3].0.leading().is_some());
}

/// A replica with an election and a group. Letters of its id name its faults while `is_cut` is set: others cannot connect to
/// it (`u`), it cannot dial others (`n`) or itself (`s`). One with `o` does not knock, like release 0.1.4.
struct Served {
    _node: Node,
    _address: RosterEntry,
    election: Election,
    shards: Shards,
    unfit: watch::Receiver<Option<Unfit>>,
}

#[derive(Clone, Default)]
struct Links {
    listeners: Arc<Mutex<BTreeMap<String, Witnesses>>>,
    is_cut: Arc<AtomicBool>,
    fails_after: Duration,
}

impl Links {
    fn dial(&self, from: &str, to: String) -> BoxFuture<'static, Result<(), String>> {
        let (links, is_own) = (self.clone(), from == to);
        let is_faulty = if is_own { to.contains('s') } else { from.contains('n') || to.contains('u') };
        Box::pin(async move {
            if is_faulty && links.is_cut.load(Relaxed) {
                sleep(links.fails_after).await;
                return Err("no answer".into());
            }
            if let Some(listener) = links.listeners.lock().unwrap().get(&to).filter(|_| !is_own) {
                listener.on_connection();
            }
            Ok(())
        })
    }

    async fn serve(&self, stage: &Stage, id: &'static str) -> Served {
        let (node, (sender, unfit)) = (stage.node(id).await, watch::channel(None));
        let own = Address { process: AttemptId::random(), url: id.into() };
        let address = RosterEntry::announce(&node, own.entry(node.replica()).unwrap(), TTL).await.unwrap();
        let (links, witnesses) = (self.clone(), Witnesses::default());
        let reach = move |to: &ReplicaId| links.dial(id, to.to_string()).map_err(Arc::from).boxed();
        let (links, mut health) = (self.clone(), Health::new(unfit.clone(), reach));
        if !id.contains('o') {
            let report = move |why: Option<String>| _ = sender.send(why.and_then(|_| expired()));
            tokio::spawn(witnesses.run(&node, own, move |at| links.dial(id, at.url), report));
            self.listeners.lock().unwrap().insert(id.into(), witnesses.clone());
            health = health.witnessed_by(witnesses);
        }
        let election = node.election("l").health(health.clone()).lead(obliging).await.unwrap();
        let shards = node.shards("g", 12).health(health).lead(|_, term| obliging(term)).await.unwrap();
        Served { _node: node, _address: address, election, shards, unfit }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn only_replicas_that_others_cannot_connect_to_lose_their_leases_and_only_for_that_time() {
    let cases = ["u a", "uns a", "un a b", "un1 u2 a", "un1 un2 a b c", "s a", "n a b", "n a o"];
    for (ids, fails_after) in cases.into_iter().flat_map(|ids| [(ids, Duration::ZERO), (ids, 10 * SECOND)]) {
        let (stage, links, mut all) = (Stage::new(), Links { fails_after, ..Links::default() }, Vec::new());
        for id in ids.split(' ') {
            all.push((id, links.serve(&stage, id).await));
        }
        sleep(10 * SECOND).await;
        links.is_cut.store(true, Relaxed);
        sleep(25 * SECOND).await;
        for _ in 0..30 {
            for (id, Served { election, shards, unfit, .. }) in &all {
                let leads = election.leading().is_some() || !shards.leading().is_empty();
                assert_eq!(
                    (unfit.borrow().is_none(), leads),
                    (!id.contains('u'), !id.contains('u')),
                    "{id} of {ids}, {fails_after:?}"
                );
            }
            sleep(SECOND).await;
        }
        links.is_cut.store(false, Relaxed);
        sleep(12 * SECOND).await;
        assert!(all.iter().all(|(_, served)| served.unfit.borrow().is_none()), "{ids}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_nobody_has_reached_gets_no_shards_of_one_that_leaves() {
    let (stage, links) = (Stage::new(), Links { fails_after: 10 * SECOND, ..Links::default() });
    links.is_cut.store(true, Relaxed);
    let (a, b) = (links.serve(&stage, "a").await, links.serve(&stage, "b").await);
    sleep(60 * SECOND).await;
    let _unreachable = links.serve(&stage, "u").await;
    sleep(SECOND).await;
    let _ = a.shards.stop(5 * SECOND).await;
    sleep(SECOND).await;
    assert_eq!(b.shards.leading().len(), 12);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn shards_leave_a_replica_that_lacks_what_its_workers_need_unless_all_do() {
    let (stage, mut replicas) = (Stage::new(), Vec::new());
    for id in ["a", "b"] {
        let ((node, log), (sender, check)) = (stage.told(id).await, watch::channel(None));
        let stuck = move |_, term| {
            extension::needs(&term, check.clone());
            std::future::pending::<()>()
        };
        replicas.push((node.shards("g", 200).lead(stuck).await.unwrap(), sender, log, node));
    }
    sleep(10 * SECOND).await;
    let terms = || replicas.iter().map(|replica| replica.2.count("acquired")).sum::<usize>();
    let before = terms();
    for (_, sender, ..) in &replicas {
        sender.send_replace(expired());
        sleep(2 * SECOND).await;
    }
    sleep(120 * SECOND).await;
    assert_eq!(terms(), before);
    replicas[1].1.send_replace(None);
    sleep(15 * SECOND).await;
    assert_eq!(replicas[1].0.leading().len(), 200);
}

#[tokio::test(start_paused = true)]
async fn an_unfit_leader_that_cannot_dial_hands_over_through_a_slow_store() {
    let (stage, mut replicas) = (Stage::new(), Vec::new());
    for id in ["a", "b"] {
        let (player, (sender, own)) = (player(&stage, id).await, watch::channel(None));
        player.faults.everything(&leasehold_testkit::Fault::Slow(4900 * MS));
        // The look for a group of the election's name must not shift the renewals.
        player.faults.next(leasehold::store::Verb::Candidates, [leasehold_testkit::Fault::None]);
        let election = player
            .node
            .election("l")
            .ttl(6 * TTL)
            .health(Health::new(own, |_| Box::pin(std::future::pending())));
        replicas.push((election.lead(obliging).await.unwrap(), sender, player));
        sleep(30 * SECOND).await;
    }
    replicas[0].1.send_replace(expired());
    sleep(90 * SECOND).await;
    assert!(replicas[1].0.leading().is_some());
}
