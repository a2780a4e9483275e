//! The client: bursts of calls, watches that begin among them, and a subscription.

use super::service::{Deed, Msg, Office, READER, Shared, TICKER_KEYS, Ticker};
use crate::{MS, SECOND};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::Cluster;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use std::{cell::RefCell, collections::BTreeMap, pin::pin, sync::Arc};
use tokio::time::{sleep, timeout};

pub(super) struct Callers<'a> {
    cluster: &'a Cluster,
    shared: Arc<Shared>,
    offices: Entities<Msg>,
    /// By id, for the calls that relay and whose outcome is known: the receiver, and whether the call has had its effect.
    relays: RefCell<BTreeMap<u64, (String, bool)>>,
}

impl<'a> Callers<'a> {
    pub(super) fn new(cluster: &'a Cluster, shared: Arc<Shared>) -> Result<Self, BoxError> {
        let offices = cluster.network.entities("offices", shared.settings.shards)?;
        Ok(Self { cluster, shared, offices, relays: RefCell::default() })
    }

    fn key(&self, rng: &mut StdRng) -> String {
        format!("office {}", rng.random_range(0..self.shared.settings.keys))
    }

    fn deed(&self, rng: &mut StdRng) -> Deed {
        let (name, time) = (rng.random_range(0..3), *[0, 0, 40, 300, 1200, 4000].choose(rng).unwrap() * MS);
        match rng.random_range(0..16) {
            0 | 1 => Deed::Sleep(time.min(1200 * MS)),
            2..5 => Deed::Count,
            5..7 => Deed::Alarm(Some(time)),
            7 => Deed::Alarm(None),
            8 | 9 => Deed::Timer(name, time),
            10 | 11 => Deed::Task(name, time),
            12 => Deed::Cancel(name),
            13 => Deed::Notes(self.key(rng), rng.random_range(0..2)),
            _ => Deed::Relay(self.key(rng)),
        }
    }

    /// It never ends.
    pub(super) async fn call(&self, rng: &mut StdRng) {
        let (mut bursts, mut ids) = (FuturesUnordered::new(), 1..);
        loop {
            let (key, count) = (self.key(rng), rng.random_range(1..=5));
            let calls = ids.by_ref().take(count).map(|id| {
                let limit = *[500, 4000, 30_000].choose(rng).unwrap() * MS;
                self.tell(self.offices.key(&key).timeout(limit), id, self.deed(rng), rng.random_bool(0.2))
            });
            bursts.push(join_all(calls));
            let mut pause = pin!(sleep(rng.random_range(0..2000) * MS));
            while tokio::select! { () = &mut pause => false, Some(_) = bursts.next() => true } {}
        }
    }

    async fn tell(&self, office: EntityRef<Msg>, id: u64, deed: Deed, is_once: bool) {
        let office = if is_once { office.once(id.to_string()) } else { office };
        let mut results = vec![office.tell(Msg::Do(id, deed.clone())).await];
        if is_once {
            results.push(office.tell(Msg::Do(id, deed.clone())).await);
        }
        let has_effect = results.iter().any(Result::is_ok);
        if let Deed::Relay(to) = deed
            && (has_effect
                || !results.iter().any(|result| result.as_ref().is_err_and(|error| error.is_unknown())))
        {
            self.relays.borrow_mut().insert(id, (to, has_effect));
        }
    }

    /// Sets a timer, and keeps calls waiting at its key. It never ends.
    pub(super) async fn flood(&self) {
        let office = self.offices.key("office 0");
        let _ = office.tell(Msg::Do(0, Deed::Timer(0, 2 * SECOND))).await;
        let keep_busy = async |_| {
            loop {
                let _ = tokio::join!(office.tell(Msg::Do(0, Deed::Sleep(300 * MS))), sleep(100 * MS));
            }
        };
        join_all((0..4).map(keep_busy)).await;
    }

    /// One watch after the other. It never ends.
    pub(super) async fn watch(&self, rng: &mut StdRng) {
        loop {
            let office = self.offices.key(self.key(rng));
            let watching = async {
                let (mut watch, mut last) = (office.watch(Msg::Count).await.ok()?, 0);
                loop {
                    let (follows, count) = match watch.recv().await.ok()? {
                        Update::Reply(count) => (count >= last || self.shared.settings.restores, count),
                        Update::Event(count) => (count == last + 1, count),
                    };
                    if !follows {
                        return Some(format!("I26: a watch has seen {count} after {last}"));
                    }
                    last = count;
                }
            };
            let violation = timeout(rng.random_range(500..6000) * MS, watching).await;
            self.shared.record().violations.extend(violation.ok().flatten());
            sleep(200 * MS).await;
        }
    }

    /// It never ends.
    pub(super) async fn subscribe(&self) {
        let ticker = self.cluster.network.proxy::<Ticker>("ticker").unwrap();
        let come_and_go = async {
            loop {
                let _ = timeout(3 * SECOND, self.follow(&ticker, Some("b"))).await;
                sleep(2 * SECOND).await;
            }
        };
        tokio::join!(self.follow(&ticker, None), self.follow(&ticker, Some("a")), come_and_go);
    }

    /// It never ends.
    async fn follow(&self, ticker: &Proxy<Ticker>, key: Option<&str>) {
        let is_wanted = |tick: &u64| {
            let key_of_tick = TICKER_KEYS[*tick as usize % TICKER_KEYS.len()];
            key.is_none() || key_of_tick.is_none() || key_of_tick == key
        };
        let mut events = loop {
            let result = match key {
                Some(key) => ticker.subscribe_to(key).await,
                None => ticker.subscribe().await,
            };
            if let Ok(events) = result {
                break events;
            }
            sleep(SECOND).await;
        };
        let mut last: Option<u64> = None;
        loop {
            let tick = events.recv().await.ok().map(|event| event.value);
            let skip = last.zip(tick).filter(|(last, tick)| (last + 1..).find(is_wanted) != Some(*tick));
            self.shared.record().violations.extend(
                skip.map(|skip| format!("I13: events of {key:?} are missing without a gap: {skip:?}")),
            );
            last = tick;
        }
    }

    /// The outer error is for good. The inner one says what has not happened yet.
    pub(super) async fn check(&self) -> Result<Result<(), String>, String> {
        let mut offices = BTreeMap::<_, Office>::new();
        for key in
            (0..self.shared.settings.keys).map(|number| format!("office {number}")).chain([READER.into()])
        {
            match call!(self.offices.key(&key).timeout(5 * SECOND), Msg::Read) {
                Ok(office) => offices.insert(key, office),
                Err(error) => return Ok(Err(format!("I20: a call of {key} is not answered: {error}"))),
            };
        }
        let violation = offices.values().find_map(|office| office.violation.clone());
        violation.or_else(|| self.shared.record().violations.first().cloned()).map_or(Ok(()), Err)?;
        let mut late = None;
        for (id, (to, has_effect)) in &*self.relays.borrow() {
            match (has_effect, offices[to].relayed.contains(id)) {
                (false, true) => {
                    return Err(format!("I15: the call {id} has had an effect, although it has failed"));
                }
                (true, false) if !self.shared.settings.restores => {
                    late = Some(format!("I14, I22: the message of the call {id} is missing"));
                }
                _ => {}
            }
        }
        for (key, office) in &offices {
            let is_missing = |(to, count): (&String, &u32)| offices[to].received.get(key) != Some(count);
            if office.alarm.is_some() || !office.names.is_empty() || office.sent.iter().any(is_missing) {
                late = Some(format!(
                    "I20: {key} waits for {:?} and {:?}, or its notes do",
                    office.alarm, office.names
                ));
            }
        }
        Ok(late.map_or(Ok(()), Err))
    }
}
