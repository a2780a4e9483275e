//! An unfit holder finds a member that can warm up, and its search harms none.

use super::fleet::{Fleet, SETTLED};
use crate::actors::{
    metered::Metered,
    stage::{MS, SECOND},
};
use leasehold::{
    BoxError, LeaseName, SharedStore,
    extension::{Health, Unfit},
    shards::ShardsBuilder,
    store::Roster,
};
use std::{
    future::pending,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

type Switch = watch::Sender<Option<Unfit>>;

/// A group whose only member has led all shards for longer than the settle time.
async fn with_holder(count: u32, with: impl FnOnce(ShardsBuilder) -> ShardsBuilder) -> (Fleet, Switch) {
    let mut fleet = Fleet::new(count);
    let store = Arc::new(fleet.stage.memory.peer());
    let switch = add_holder(&mut fleet, store, with).await;
    (fleet, switch)
}

async fn add_holder(
    fleet: &mut Fleet,
    store: SharedStore,
    with: impl FnOnce(ShardsBuilder) -> ShardsBuilder,
) -> Switch {
    let (unfit_tx, unfit_rx) = watch::channel(None);
    let health = Health::new(unfit_rx, |_| Box::pin(async { Ok(()) }));
    fleet.join_on(store, "holder", |group| with(group.health(health))).await;
    fleet.until_led().await;
    sleep(SETTLED).await;
    unfit_tx
}

async fn make_unfit(switch: &Switch) {
    sleep(2 * SECOND).await;
    switch.send_replace(Some(Unfit { why: "expired".into(), is_certain: true }));
}

/// Returns how long the holder keeps any shard, or `None` if that is longer than 10 minutes.
async fn until_handed_over(fleet: &Fleet) -> Option<Duration> {
    let begun = Instant::now();
    timeout(600 * SECOND, fleet.until_idle("holder")).await.ok()?;
    Some(begun.elapsed())
}

/// Takes 10 s alone. Concurrent loads share the source evenly.
async fn load(source: Arc<Mutex<()>>, up_at: Instant, shard: u32) -> Result<u32, BoxError> {
    if Instant::now() < up_at {
        return Err("the source is down".into());
    }
    for _ in 0..100 {
        let _turn = source.lock().await;
        sleep(100 * MS).await;
    }
    Ok(shard)
}

#[tokio::test(start_paused = true)]
async fn an_unfit_holder_hands_over_once_a_shared_source_is_back() {
    let (mut fleet, switch) = with_holder(1, |group| group).await;
    let (source, up_at) = (Arc::new(Mutex::new(())), Instant::now() + 40 * SECOND);
    for member in 0..4 {
        let source = source.clone();
        let warm_up = move |shard| load(source.clone(), up_at, shard);
        fleet.join_with(&format!("m{member}"), |group| group.warm_up(warm_up)).await;
    }
    make_unfit(&switch).await;
    let took = until_handed_over(&fleet).await;
    assert!(took.is_some_and(|took| took < 110 * SECOND), "I20: {took:?}");
}

/// Eight loads take 80 s in all.
#[tokio::test(start_paused = true)]
async fn an_unfit_holder_does_not_slow_down_the_loads_of_its_standbys() {
    let (mut fleet, switch) = with_holder(8, |group| group.keep_warm(true)).await;
    let (source, up_at) = (Arc::new(Mutex::new(())), Instant::now());
    for member in 0..4 {
        let source = source.clone();
        let warm_up = move |shard| load(source.clone(), up_at, shard);
        fleet.join_with(&format!("m{member}"), |group| group.keep_warm(true).warm_up(warm_up)).await;
    }
    make_unfit(&switch).await;
    let took = until_handed_over(&fleet).await;
    assert!(took.is_some_and(|took| took < 130 * SECOND), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_invitations_of_an_unfit_holder_override_no_later_pause() {
    // The end of the outage decides which members were invited last.
    for outage in 60..64 {
        let (mut fleet, switch) = with_holder(1, |group| group.pause_after_crashes(true)).await;
        let up_at = Instant::now() + outage * SECOND;
        let warm_up = move |shard| async move {
            if Instant::now() < up_at { Err("no route".into()) } else { Ok::<u32, BoxError>(shard) }
        };
        for member in 0..8 {
            let id = format!("m{member}");
            fleet.join_with(&id, |group| group.pause_after_crashes(true).warm_up(warm_up)).await;
        }
        fleet.take_terms();
        make_unfit(&switch).await;
        until_handed_over(&fleet).await.unwrap();

        // The shard kills each fit member that runs it.
        let (mut killed, until) = (Vec::new(), Instant::now() + 15 * SECOND);
        while Instant::now() < until {
            sleep(50 * MS).await;
            for term in fleet.take_terms() {
                if term.replica != "holder" && fleet.replicas.contains_key(&term.replica) {
                    fleet.kill(&[term.replica.as_str()], true).await;
                    killed.push(term.replica);
                }
            }
        }
        assert!(killed.len() <= 3, "{killed:?} after an outage of {outage} s");
    }
}

/// The new member becomes the standby under about half of the ids.
#[tokio::test(start_paused = true)]
async fn a_former_standby_that_hangs_leaves_the_new_one_its_time() {
    let mut times = Vec::new();
    for id in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let (mut fleet, switch) = with_holder(1, |group| group).await;
        fleet.join_with("hangs", |group| group.warm_up(|_| pending::<Result<u32, BoxError>>())).await;
        make_unfit(&switch).await;
        sleep(SETTLED).await;
        fleet.record().warming = 11 * SECOND;
        fleet.join(id).await;
        times.push(until_handed_over(&fleet).await);
    }
    assert!(times.iter().all(|took| took.is_some_and(|took| took <= 70 * SECOND)), "I19: {times:?}");
}

#[tokio::test(start_paused = true)]
async fn several_shards_of_an_unfit_holder_find_the_only_sound_member_in_time() {
    let mut times = Vec::new();
    for sound in 0..3 {
        let (mut fleet, switch) = with_holder(8, |group| group).await;
        for member in 0..9 {
            let warm_up = move |shard| async move {
                if member == sound { Ok::<u32, BoxError>(shard) } else { Err("no route".into()) }
            };
            fleet.join_with(&format!("m{member}"), |group| group.warm_up(warm_up)).await;
        }
        make_unfit(&switch).await;
        times.push(until_handed_over(&fleet).await);
    }
    assert!(times.iter().all(|took| took.is_some_and(|took| took <= 70 * SECOND)), "I19: {times:?}");
}

/// One shard is too few for a quarantine, so the members that cannot warm up stay in the plan. Each of the three
/// is the sound one in turn, so in two of the runs, the standby is not.
#[tokio::test(start_paused = true)]
async fn an_unfit_holder_finds_the_only_member_that_can_warm_up() {
    for (keeps_warm, others_hang) in [(false, false), (false, true), (true, false)] {
        for sound in ["a", "b", "c"] {
            let (mut fleet, switch) = with_holder(1, |group| group.keep_warm(keeps_warm)).await;
            for id in ["a", "b", "c"] {
                let warm_up = move |shard| async move {
                    if id != sound && others_hang {
                        pending::<()>().await;
                    }
                    if id == sound { Ok::<u32, BoxError>(shard) } else { Err("no route".into()) }
                };
                fleet.join_with(id, |group| group.keep_warm(keeps_warm).warm_up(warm_up)).await;
            }
            sleep(SETTLED).await;
            assert_eq!(fleet.replicas["holder"].shards.leading(), [0]);
            make_unfit(&switch).await;
            sleep(40 * SECOND).await;
            let case = format!("{sound}, keep_warm: {keeps_warm}, the others hang: {others_hang}");
            assert_eq!(fleet.replicas[sound].shards.leading(), [0], "I19: {case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unfit_holder_finds_the_only_sound_member_on_a_store_that_polls() {
    let mut times = Vec::new();
    for poll in [2 * SECOND, 5 * SECOND] {
        for sound in 0..4 {
            let mut fleet = Fleet::new(1);
            let store = Metered::new(&fleet.stage).ticking(poll).store();
            let switch = add_holder(&mut fleet, store, |group| group).await;
            for member in 0..4 {
                // The members poll at different times.
                sleep(730 * MS).await;
                let warm_up = move |shard| async move {
                    if member == sound { Ok::<u32, BoxError>(shard) } else { Err("no route".into()) }
                };
                let store = Metered::new(&fleet.stage).ticking(poll).store();
                fleet.join_on(store, &format!("m{member}"), |group| group.warm_up(warm_up)).await;
            }
            sleep(SETTLED).await;
            make_unfit(&switch).await;
            times.push(until_handed_over(&fleet).await);
        }
    }
    assert!(times.iter().all(|took| took.is_some_and(|took| took <= 70 * SECOND)), "I19: {times:?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_recovers_does_not_wait_until_all_members_have_been_asked() {
    for (members, others_hang) in [(8, true), (40, false)] {
        let (mut fleet, switch) = with_holder(1, |group| group).await;
        let (standby, up_at) = (Arc::new(OnceLock::new()), Instant::now() + 25 * SECOND);
        for member in 0..members {
            let standby = standby.clone();
            let warm_up = move |shard| {
                // The standby is asked first.
                let is_standby = *standby.get_or_init(|| member) == member;
                async move {
                    if others_hang && !is_standby {
                        pending::<()>().await;
                    }
                    let works = is_standby && Instant::now() >= up_at;
                    if works { Ok::<u32, BoxError>(shard) } else { Err("no route".into()) }
                }
            };
            fleet.join_with(&format!("m{member}"), |group| group.warm_up(warm_up)).await;
        }
        make_unfit(&switch).await;
        sleep_until(up_at).await;
        let took = until_handed_over(&fleet).await;
        assert!(took.is_some_and(|took| took <= 70 * SECOND), "I19: {took:?} with {members} members");
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_fails_slowly_does_not_hide_the_last_member() {
    let (mut fleet, switch) = with_holder(1, |group| group.keep_warm(true)).await;
    let tried = Arc::new(std::sync::Mutex::new(Vec::new()));
    for member in 0..24 {
        let (tried, unfit_rx) = (tried.clone(), switch.subscribe());
        let warm_up = move |shard| {
            let mut tried = tried.lock().unwrap();
            if unfit_rx.borrow().is_some() && !tried.contains(&member) {
                tried.push(member);
            }
            let rank = tried.iter().position(|other| *other == member);
            async move {
                if rank == Some(0) {
                    sleep(30 * SECOND).await;
                }
                if rank == Some(23) { Ok::<u32, BoxError>(shard) } else { Err("no route".into()) }
            }
        };
        fleet.join_with(&format!("m{member}"), |group| group.keep_warm(true).warm_up(warm_up)).await;
    }
    sleep(SETTLED).await;
    make_unfit(&switch).await;
    assert!(until_handed_over(&fleet).await.is_some(), "only {:?} were asked", tried.lock().unwrap());
}

#[tokio::test(start_paused = true)]
async fn shards_that_warm_up_nowhere_put_no_member_in_quarantine() {
    let warm_up = |shard| async move {
        if shard < 4 { Err("no such tenant".into()) } else { Ok::<u32, BoxError>(shard) }
    };
    let (mut fleet, switch) = with_holder(20, |group| group).await;
    for member in 0..4 {
        fleet.join_with(&format!("m{member:02}"), |group| group.warm_up(warm_up)).await;
    }
    sleep(2 * SETTLED).await;
    make_unfit(&switch).await;
    sleep(2 * SETTLED).await;
    assert_eq!(fleet.replicas["holder"].shards.leading(), [0, 1, 2, 3]);
    let members = fleet.stage.memory.candidates(&LeaseName::new("g/members").unwrap()).await.unwrap();
    let in_quarantine = members.iter().filter(|member| member.priority < 0);
    assert_eq!(in_quarantine.map(|member| member.replica.as_str()).collect::<Vec<_>>(), ["holder"]);
}
