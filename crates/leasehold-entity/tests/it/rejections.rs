//! A rejection concerns only the turns that were built on it, however busy its key is.

use crate::{
    agent::{Agents, Msg, Step, World, note, send},
    cluster::{Cluster, SECOND},
};
use futures_util::future::join_all;
use leasehold_entity::extension::{Failure, Fate, Verb, intercept};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// Calls come faster than their receipts are read, so the key is never idle.
const CALL_EVERY: Duration = Duration::from_millis(3);
const REQUEST_TAKES: Duration = Duration::from_millis(4);
const CALLS: u32 = 1500;
/// The commits of the key fail from the first of these calls until the second.
const TROUBLE: (u32, u32) = (100, 300);
/// The longest pause of a key whose commits have failed is 500 ms.
const RECOVERED: u32 = TROUBLE.1 + 200;

async fn a_busy_key_recovers_from(failure: Failure) {
    let cluster = Cluster::memory().await;
    let trouble = Arc::new(Mutex::new(None));
    let current = trouble.clone();
    let storage = intercept(&cluster.storage().await, move |request| {
        let is_concerned = request.verb == Verb::Commit && request.keys.iter().any(|key| &**key == "hot");
        let failure = if is_concerned { *current.lock().unwrap() } else { None };
        Fate { runs_after: failure.is_none().then_some(REQUEST_TAKES), answers_after: REQUEST_TAKES, failure }
    });
    let agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
    let hot = agents.all.key("hot");
    let call = async |number: u32| {
        sleep(number * CALL_EVERY).await;
        if number == TROUBLE.0 {
            *trouble.lock().unwrap() = Some(failure);
            agents.tell("x", [send("hot", [note("first")]), send("hot", [note("second")])]).await.unwrap();
        } else if number == TROUBLE.1 {
            *trouble.lock().unwrap() = None;
        }
        hot.once(number.to_string()).tell(Msg::Do(vec![note(number)])).await
    };
    let results = join_all((0..CALLS).map(call)).await;

    let failed: Vec<_> = (0..CALLS).filter(|number| results[*number as usize].is_err()).collect();
    let last = *failed.last().expect("the trouble fails some calls");
    assert!(last < RECOVERED, "I20: the call {last} has failed: {:?}", results[last as usize]);
    let mut log = agents.log("hot").await;
    let messages: Vec<_> = log.extract_if(.., |note| note.parse::<u32>().is_err()).collect();
    assert_eq!(messages, ["first", "second"], "I22, I23");
    let mut effects: Vec<u32> = log.iter().map(|note| note.parse().unwrap()).collect();
    effects.sort_unstable();
    let confirmed: Vec<_> = (0..CALLS).filter(|number| !failed.contains(number)).collect();
    assert_eq!(effects, confirmed, "I14, I15");
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_busy_key_recovers_from_a_constraint() {
    a_busy_key_recovers_from(Failure::Rejected).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_busy_key_recovers_from_a_full_disk() {
    a_busy_key_recovers_from(Failure::Full).await;
}

/// The receipt of the rejected turn is in the key's memory, and the repetition waits in its queue.
#[tokio::test(start_paused = true)]
async fn a_queued_repetition_of_a_rejected_call_has_its_own_turn() {
    let cluster = Cluster::memory().await;
    let rejects = Mutex::new(true);
    let storage = intercept(&cluster.storage().await, move |request| {
        let is_rejected = request.carries.receipt && std::mem::take(&mut *rejects.lock().unwrap());
        let failure = is_rejected.then_some(Failure::Rejected);
        Fate { runs_after: failure.is_none().then_some(REQUEST_TAKES), answers_after: REQUEST_TAKES, failure }
    });
    let agents = Agents::on::<false>(&cluster, storage, "a", &World::new(0), |host| host).await;
    let once = agents.all.key("x").once("id");
    let (rejected, built_on_it, repetition) = tokio::join!(
        biased;
        once.tell(Msg::Do(vec![note("rejected")])),
        agents.tell("x", [Step::Sleep(SECOND), note("built on it")]),
        once.tell(Msg::Do(vec![note("repetition")])),
    );
    assert!(rejected.is_err() && built_on_it.is_err(), "{rejected:?} {built_on_it:?}");
    repetition.unwrap();
    assert_eq!(agents.log("x").await, ["repetition"], "I14, I15");
}
