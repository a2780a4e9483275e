//! Random batches of swaps on a server, and the same swaps one by one on the driver in memory.
//!
//! A batch shares commands that a user may lack, so the comparison is made for several users. `LEASEHOLD_SEED=n`
//! replaces the seed.

use super::{number, step::Dice};
use crate::{
    common::{calls, connect, open, within},
    deployments::{ACL, add_user},
};
use futures_util::StreamExt;
use leasehold_core::{
    LeaseStore, ManualClock, StoreErrorKind,
    driver::{Attachment, Collection, Condition, Driver, Entry, Key, Selection, Swap, Swapped, Write},
    memory::MemoryDriver,
};
use leasehold_redis::RedisDriver;
use leasehold_testkit::redis::{Flavour, Redis, RedisServer};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

crate::common::on_each_version!(a_batch_does_what_its_swaps_would_do_alone);

const BATCHES: usize = 30;
const NAMES: usize = 24;
const COLLECTIONS: [Collection; 3] = [Collection::Lease, Collection::Schedule, Collection::FenceMark];
const HOUR: Duration = Duration::from_secs(3_600);

async fn a_batch_does_what_its_swaps_would_do_alone(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let seed = number("LEASEHOLD_SEED").unwrap_or(1);
    let mut dice = Dice::new(seed);
    for missing in ["", "-mset", "-mset -mget -exists -sadd -srem"] {
        println!("seed {seed}, rights {missing:?}");
        server.cli(&["FLUSHALL"]);
        server.cli(&["CONFIG", "RESETSTAT"]);
        add_user(&server, &[ACL, missing]);
        compare(&server, &mut dice).await;
        assert_eq!(calls(&server, "mset") > 0, missing.is_empty(), "swaps were merged");
    }
}

async fn compare(server: &RedisServer, dice: &mut Dice) {
    let store = open(&format!("redis://lh:pw@{}", server.addr())).await;
    let (real, reference) = (store.driver(), MemoryDriver::new(Arc::new(ManualClock::default())));
    // A listing waits for the probe for shards, before which no batch is made.
    store.list("").await.unwrap();
    server.cli(&["HSET", "leasehold:{typed}:lease", "a", "b"]);
    server.cli(&["SET", "leasehold:{old}:fence", "a record\nof layout 1"]);
    let mut messages = redis::Client::open(server.url()).unwrap().get_async_pubsub().await.unwrap();
    messages.psubscribe("leasehold:*:lease").await.unwrap();
    let mut messages = messages.into_on_message();
    let mut connection = connect(server).await;

    let keys: Vec<_> =
        COLLECTIONS.into_iter().flat_map(|collection| (0..NAMES).map(move |n| key(collection, n))).collect();
    for _ in 0..BATCHES {
        let (mut swaps, mut expected) = (Vec::new(), Vec::new());
        let (real_entries, reference_entries) = (read(real, &keys).await, read(&reference, &keys).await);
        // Swaps are merged only if they are alike, so most of a batch has one of two kinds.
        let kinds = [dice.next(), dice.next()];
        for (position, key) in keys.iter().enumerate() {
            let kind = match dice.below(8) {
                0 | 1 => continue,
                2 => dice.next(),
                _ => kinds[dice.index(2)],
            };
            let details = dice.next();
            let roll = |entries: &[Option<Entry>]| roll(key, entries[position].as_ref(), kind, details);
            swaps.push(roll(&real_entries));
            expected.extend(reference.compare_and_swap(&[roll(&reference_entries)]).await);
        }
        // These two are like the last swap of a lease, but cannot be made.
        let last_lease = swaps.iter().rfind(|swap| swap.key.collection == Collection::Lease).unwrap().clone();
        let like_last = |name| Swap { key: Key::new(Collection::Lease, name, ""), ..last_lease.clone() };
        swaps.extend([like_last("typed"), Swap { confirmed: true, ..like_last("old") }]);

        let mut answers = real.compare_and_swap(&swaps).await;
        let mut refusal = || answers.pop().unwrap().unwrap_err();
        let (old, typed) = (refusal(), refusal());
        assert!(matches!(old.kind(), StoreErrorKind::NotLaidOut(_)) && !old.is_unknown(), "{old:?}");
        assert!(matches!(typed.kind(), StoreErrorKind::Corrupt { .. }) && !typed.is_unknown(), "{typed:?}");

        let mut announced = BTreeMap::new();
        for ((swap, answer), expected) in swaps.iter().zip(answers).zip(expected) {
            match (answer.unwrap(), expected.unwrap()) {
                (Swapped::Conflict(real), Swapped::Conflict(expected)) => {
                    assert_eq!(real.as_ref().map(content), expected.as_ref().map(content), "{swap:?}");
                }
                (Swapped::Done(_), Swapped::Done(_)) if swap.write == Write::Delete => {}
                (Swapped::Done(version), Swapped::Done(_)) => {
                    let name = real.name(&swap.key);
                    let text: String =
                        redis::cmd("GET").arg(&name).query_async(&mut connection).await.unwrap();
                    let before = &real_entries[keys.iter().position(|key| *key == swap.key).unwrap()];
                    let before = before.as_ref().map_or("----------------", |entry| &entry.version);
                    assert_eq!((&text[..16], &text[31..47]), (&*version, before), "{swap:?}");
                    if swap.key.collection == Collection::Lease {
                        announced.insert(name, text);
                    }
                }
                (answer, expected) => panic!("{swap:?}: {answer:?} instead of {expected:?}"),
            }
        }
        while !announced.is_empty() {
            let message = within(messages.next()).await.unwrap();
            assert_eq!(announced.remove(message.get_channel_name()), Some(message.get_payload().unwrap()));
        }
        assert_same_entries(real, &reference).await;
    }
}

fn key(collection: Collection, number: usize) -> Key {
    let item = if collection == Collection::FenceMark { "resource" } else { "" };
    Key::new(collection, &format!("name {number}"), item)
}

async fn read(driver: &impl Driver, keys: &[Key]) -> Vec<Option<Entry>> {
    driver.get(keys).await.into_iter().map(Result::unwrap).collect()
}

/// Returns a swap of `entry`. `kind` decides its options, and `details` its values and whether its version is outdated.
fn roll(key: &Key, entry: Option<&Entry>, kind: u64, details: u64) -> Swap {
    let (mut kind, mut details) = (Dice::new(kind), Dice::new(details));
    let version = match entry {
        Some(entry) if details.below(5) > 0 => entry.version.clone(),
        _ => "0123456789abcdef".into(),
    };
    let condition = match kind.below(6) {
        0 => Condition::Always,
        1 | 2 => Condition::Absent,
        _ => Condition::Unchanged { version, live: kind.below(2) == 0 },
    };
    // An unconditional write does not index its name, so it is used only for entries that exist.
    let condition =
        if condition == Condition::Always && entry.is_none() { Condition::Absent } else { condition };
    let value = ["", "two\nlines", &details.next().to_string()][details.index(3)].to_owned();
    let ttl = (kind.below(2) == 0).then_some(HOUR);
    let mut swap = Swap::put(key.clone(), condition, value, ttl);
    swap.confirmed = kind.below(2) == 0;
    let is_deletion = kind.below(4) == 0;
    if is_deletion {
        swap.write = Write::Delete;
    }
    if key.collection == Collection::Lease {
        swap.ephemeral = ttl.is_some() && kind.below(3) == 0;
        swap.attachment = match kind.below(4) {
            _ if is_deletion => Attachment::Delete,
            0 => Attachment::Put(details.next().to_be_bytes().into()),
            1 => Attachment::Delete,
            _ => Attachment::Keep,
        };
    }
    swap
}

/// What two drivers agree on: neither the version, nor the remaining time.
fn content(entry: &Entry) -> (Arc<str>, bool, bool) {
    (entry.value.clone(), entry.liveness.is_live(), entry.session.is_some())
}

/// Compares listings, which also shows that the index is complete, and the attachments.
async fn assert_same_entries(real: &RedisDriver, reference: &MemoryDriver) {
    async fn listing(driver: &impl Driver, collection: Collection) -> BTreeMap<Key, (Arc<str>, bool, bool)> {
        let listed = driver.list(collection, Selection::Prefix("name")).await.unwrap();
        listed.into_iter().map(|(key, entry)| (key, content(&entry.unwrap()))).collect()
    }
    for collection in COLLECTIONS {
        assert_eq!(listing(real, collection).await, listing(reference, collection).await);
    }
    for key in (0..NAMES).map(|number| key(Collection::Lease, number)) {
        assert_eq!(
            real.attachment(&key).await.unwrap(),
            reference.attachment(&key).await.unwrap(),
            "{key:?}"
        );
    }
}
