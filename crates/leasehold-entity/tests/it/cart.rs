//! The entity of the tests.

use leasehold::BoxError;
use leasehold_entity::{Entities, Entity, Turn};
use leasehold_service::{Reply, call, protocol};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{sync::Semaphore, time::sleep};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cart {
    items: Vec<String>,
    /// Its order differs each time that it is read.
    counts: HashMap<String, u32>,
    weight: f64,
    #[serde(default)]
    discount: Option<f64>,
    /// What the next alarms do, the last first.
    on_alarm: Vec<Then>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Add(String, Reply<usize>),
    Items(Reply<Vec<String>>),
    /// Adds the item `x`, and then does something else.
    Try(Then, Reply<String>),
    SetAlarm(Duration, Vec<Then>),
    CancelAlarm,
    Delete,
    SetDiscountToNan,
    Whom(Reply<(String, Option<String>)>),
}

protocol!(Msg, name = "cart", event = String);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Then {
    Nothing,
    Fail,
    Panic,
    Hang,
    Sleep(Duration),
    /// For a permit of the gate.
    Wait,
    Forget,
    StoreNan,
    StoreMuch,
    ReplyMuch,
    PublishMuch,
    /// Calls these keys, each from the turn of the one before.
    Call(Vec<String>),
    AwaitCommit,
    AlarmNow,
    Delete,
}

pub(crate) struct Probe {
    pub(crate) turns: AtomicUsize,
    pub(crate) gate: Semaphore,
}

impl Probe {
    pub(crate) fn turns(&self) -> usize {
        self.turns.load(SeqCst)
    }
}

impl Entity for Cart {
    const KIND: &str = "cart";
    type Protocol = Msg;
    type Shared = (Arc<Probe>, Entities<Msg>);

    async fn handle(&mut self, request: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        turn.shared().0.turns.fetch_add(1, SeqCst);
        match request {
            Msg::Add(item, reply) => reply.send(self.add(item, turn)),
            Msg::Items(reply) => reply.send(self.items.clone()),
            Msg::Try(then, reply) => {
                self.add("x".into(), turn);
                match then {
                    Then::Forget => {}
                    Then::ReplyMuch => reply.send("x".repeat(256 << 10)),
                    // Before the failure, which must withhold it.
                    _ => reply.send("done".into()),
                }
                self.act(then, turn).await?;
            }
            Msg::SetAlarm(delay, on_alarm) => {
                self.on_alarm = on_alarm.into_iter().rev().collect();
                turn.alarm_in(delay);
            }
            Msg::CancelAlarm => turn.cancel_alarm(),
            Msg::Delete => turn.delete(),
            Msg::SetDiscountToNan => self.discount = Some(f64::NAN),
            Msg::Whom(reply) => {
                let user = reply.metadata("user").map(str::to_owned);
                reply.send((turn.key().into(), user));
            }
        }
        Ok(())
    }

    async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        turn.shared().0.turns.fetch_add(1, SeqCst);
        self.add("alarm".into(), turn);
        let then = self.on_alarm.pop().unwrap_or(Then::Nothing);
        self.act(then, turn).await
    }
}

impl Cart {
    fn add(&mut self, item: String, turn: &mut Turn<Self>) -> usize {
        turn.publish(&item);
        *self.counts.entry(item.clone()).or_default() += 1;
        self.items.push(item);
        self.items.len()
    }

    async fn act(&mut self, then: Then, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match then {
            Then::Nothing | Then::Forget | Then::ReplyMuch => {}
            Then::Fail => return Err("out of stock".into()),
            Then::Panic => panic!("a bug"),
            Then::Hang => pending().await,
            Then::Sleep(time) => sleep(time).await,
            Then::Wait => turn.shared().0.gate.acquire().await?.forget(),
            Then::StoreNan => self.weight = f64::NAN,
            Then::StoreMuch => self.items.push("x".repeat(256 << 10)),
            Then::PublishMuch => turn.publish(&"x".repeat(1 << 20)),
            Then::Call(keys) => {
                if let Some((next, rest)) = keys.split_first() {
                    call!(turn.shared().1.key(next), Msg::Try, Then::Call(rest.to_vec()))?;
                }
            }
            Then::AwaitCommit => {
                turn.committed().await?;
                turn.shared().0.gate.add_permits(1);
            }
            Then::AlarmNow => turn.alarm_in(Duration::ZERO),
            Then::Delete => turn.delete(),
        }
        Ok(())
    }
}
