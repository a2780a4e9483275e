//! What turns on a large state cost, and that the savings change no result.

use crate::cluster::{Cluster, Database, assert_failed, group, network, on_both};
use leasehold::BoxError;
use leasehold_entity::{Entities, Entity, Turn};
use leasehold_service::{Reply, call, protocol};
use leasehold_testkit::postgres::{Flavour, Postgres};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{cell::Cell, collections::HashSet};

on_both!(a_turn_sees_only_what_is_stored_and_a_read_never_writes);

/// The default server of the tests is built without it.
#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn postgres_compresses_with_lz4_where_it_has_that() {
    let server = Postgres::new().flavour(Flavour::Postgres18).start().await.unwrap();
    assert_eq!(server.sql("SET default_toast_compression = lz4; SELECT 1").lines().last(), Some("1"));
    a_turn_sees_only_what_is_stored_and_a_read_never_writes(Cluster::new(Database::Postgres(server.into())))
        .await;
}

thread_local! {
    /// How often a state was read, and written.
    static PASSES: Cell<(u32, u32)> = const { Cell::new((0, 0)) };
}

#[derive(Default)]
struct Counted;

impl Serialize for Counted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        PASSES.set((PASSES.get().0, PASSES.get().1 + 1));
        serializer.serialize_u8(0)
    }
}

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        PASSES.set((PASSES.get().0 + 1, PASSES.get().1));
        u8::deserialize(deserializer).map(|_| Self)
    }
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Divides the weight, and adds so many tags. Answers whether an earlier turn has left a trace in memory.
    Change(f64, u32, Reply<bool>),
}

protocol!(Msg, name = "page");

#[derive(Default, Serialize, Deserialize)]
struct Page {
    text: String,
    weight: f64,
    tags: HashSet<u32>,
    counted: Counted,
    #[serde(skip)]
    is_touched: bool,
}

impl Entity for Page {
    const KIND: &str = "page";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(
        &mut self,
        Msg::Change(by, tags, reply): Msg,
        _: &mut Turn<Self>,
    ) -> Result<(), BoxError> {
        if self.text.is_empty() {
            (self.text, self.weight) = ("a line of text ".repeat(700), 1.0);
        }
        self.weight /= by;
        self.tags.extend(0..tags);
        reply.send(std::mem::replace(&mut self.is_touched, true));
        Ok(())
    }
}

async fn a_turn_sees_only_what_is_stored_and_a_read_never_writes(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    let network = network(&node).await;
    let host = storage.host::<Page>(());
    let _shards = host.serve(&network, group(&node, "pages", 1)).await.unwrap();
    let page = Entities::<Msg>::new(&network, "pages", 1).unwrap().key("p");
    let passes = async |by, tags| {
        PASSES.set((0, 0));
        assert_eq!(call!(page, Msg::Change, by, tags), Ok(false));
        PASSES.get()
    };
    for _ in 0..2 {
        passes(2.0, 0).await;
    }
    // Each begins with the value that the one before has read back.
    assert_eq!([passes(2.0, 0).await, passes(2.0, 0).await], [(1, 2); 2]);
    assert_eq!([passes(1.0, 0).await, passes(1.0, 0).await], [(0, 1), (1, 2)], "it only reads");
    assert_failed(call!(page, Msg::Change, 0.0, 0), "could not be read again");
    assert_eq!(cluster.sql("SELECT CAST(state->>'weight' AS text) FROM @state"), "0.0625");
    if matches!(cluster.database, Database::Postgres(_)) {
        let best = "SELECT enumvals[cardinality(enumvals)] FROM pg_settings WHERE name = 'default_toast_compression'";
        assert_eq!(cluster.sql("SELECT pg_column_compression(state) FROM @state"), cluster.sql(best));
    }

    // Each hash set has an order of its own, which for two tags is often the stored one by chance.
    for tags in [2, 100] {
        passes(1.0, tags).await;
        let written = "SELECT count(*), (SELECT CAST(state AS text) FROM @state) FROM @receipt";
        let before = cluster.sql(written);
        for _ in 0..30 {
            passes(1.0, 0).await;
        }
        page.watch(|reply| Msg::Change(1.0, 0, reply)).await.map(drop).unwrap();
        assert!(cluster.sql(written) == before, "a read has written");
    }
}
