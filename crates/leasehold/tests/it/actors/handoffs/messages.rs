//! Messages from outside: who asks for a handoff, and who only disturbs.

use super::super::stage::{MS, SECOND, Stage, TTL, leads, name_of, until};
use super::player::two;
use leasehold::{
    handoff::{Ending, HandoffId, To},
    store::{Message, Messages},
};
use leasehold_core::internal::handoff::request::{self, News, Outcome, Request};
use tokio::time::{sleep, timeout};

/// Asks a replica by message, as somebody on another machine does, and reads what comes of it.
pub(crate) async fn asked_by_message(stage: &Stage, replica: &str) -> Vec<News> {
    asked_as(stage, replica, HandoffId::random()).await
}

async fn asked_as(stage: &Stage, replica: &str, id: HandoffId) -> Vec<News> {
    let cli = "cli".try_into().unwrap();
    let mut inbox = stage.memory.inbox(&cli).await.unwrap();
    let request = Request {
        id,
        lease: name_of("l"),
        to: To::Anyone,
        within: 10 * SECOND,
        reason: "a deploy".into(),
        trace: leasehold::store::TraceContext::NONE,
    };
    stage.memory.send(&replica.try_into().unwrap(), &request::encode(&request, &cli)).await.unwrap();
    let mut all = Vec::new();
    loop {
        let message = timeout(30 * SECOND, inbox.next()).await.expect("an answer").unwrap();
        let news = request::decode_news(&message).unwrap();
        assert_eq!(news.handoff, request.id.to_string());
        all.push(news);
        if all.last().unwrap().outcome().is_some() {
            return all;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_a_request_that_has_failed_gets_the_same_answer() {
    let stage = Stage::new();
    let (_players, [first, second]) = two(&stage).await;
    let (fence, id) = (leads(&first).await, HandoffId::random());
    second.decline("not now");
    let end = asked_as(&stage, "a", id).await.pop().unwrap();
    assert_eq!(end.outcome(), Some(Outcome::Aborted));
    second.accept();
    sleep(SECOND).await;
    assert_eq!(asked_as(&stage, "a", id).await, [end]);
    assert_eq!(leads(&first).await, fence);
    assert_eq!(asked_by_message(&stage, "a").await.pop().unwrap().outcome(), Some(Outcome::Done));
}

#[tokio::test(start_paused = true)]
async fn whoever_asks_by_message_is_told_each_step() {
    let stage = Stage::new();
    let (_players, [first, second]) = two(&stage).await;
    let refused = asked_by_message(&stage, "b").await;
    assert_eq!(refused[0].outcome(), Some(Outcome::Aborted));
    assert!(refused[0].why.as_deref().unwrap().contains("ask the replica that leads"), "{refused:?}");
    let steps = asked_by_message(&stage, "a").await;
    let words: Vec<_> = steps.iter().map(|news| news.step.as_str()).collect();
    assert_eq!(words, ["asked", "proposed", "ready", "quiescing", "joined", "released", "done"]);
    let last = steps.last().unwrap();
    assert_eq!((last.outcome(), last.to.as_deref()), (Some(Outcome::Done), Some("b")));
    assert_eq!(last.fence, Some(leads(&second).await.get()));
    assert!(last.gap_us.is_some());
    drop((first, second));
    // A lease that is held for one job is not handed over, and that is said, too.
    let once = stage.node("once").await;
    let holding = tokio::spawn(async move { once.lease("l").hold(|_| sleep(60 * SECOND)).await });
    until("it holds", || !holding.is_finished()).await;
    sleep(10 * SECOND).await;
    let refused = asked_by_message(&stage, "once").await;
    assert_eq!(refused[0].step, "refused");
    holding.abort();
}

/// Messages are untrusted: damaged, huge, of strangers, about other terms. None does anything.
#[tokio::test(start_paused = true)]
async fn messages_of_strangers_change_nothing() {
    let stage = Stage::new();
    let (players, [first, second]) = two(&stage).await;
    let fence = leads(&first).await;
    let id = "0".repeat(31) + "7";
    let about = |fence: u64| {
        format!(r#"{{"v":1,"min":1,"handoff":"{id}","fence":{fence},"remaining_ms":1000,"assumed":99}}"#)
    };
    let bodies = [about(1), about(7), about(u64::MAX), "{}".into(), "\0".into(), "x".repeat(60_000)];
    for kind in ["propose", "ready", "decline", "yours", "assumed", "abort", "ask", "news", "ponder"] {
        for body in &bodies {
            for reader in ["a", "b"] {
                let message = Message {
                    from: "stranger".try_into().unwrap(),
                    lease: name_of("l"),
                    kind: format!("handoff.{kind}").into(),
                    body: body.as_bytes().into(),
                    trace: leasehold::store::TraceContext::parse("00-zz-zz-01"),
                };
                stage.memory.send(&reader.try_into().unwrap(), &message).await.unwrap();
            }
        }
        sleep(100 * MS).await;
    }
    sleep(2 * TTL).await;
    assert_eq!(leads(&first).await, fence, "it led all the time");
    assert_eq!(second.leading(), None);
    assert_eq!(players[0].steps(), [""; 0], "nothing was handed over");
    let handover = first.hand_off(To::Anyone, 10 * SECOND, "testing").await.unwrap();
    assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
}

#[tokio::test(start_paused = true)]
async fn the_steps_arrive_in_order_although_earlier_messages_are_slower() {
    let mut orders = Vec::new();
    for delay in [0, 100] {
        let stage = Stage::new();
        let (players, _elections) = two(&stage).await;
        let slow = (1..=5).rev().map(|turn| leasehold_testkit::Fault::Slow(SECOND * delay * turn / 1000));
        players[0].faults.next(leasehold_core::Verb::Send, slow);
        orders.push(Vec::from_iter(asked_by_message(&stage, "a").await.into_iter().map(|news| news.step)));
    }
    assert!(orders[0].windows(2).any(|steps| steps == ["ready", "quiescing"]), "{orders:?}");
    assert_eq!(orders[0], orders[1]);
}
