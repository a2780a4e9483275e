//! Keyed calls in a stream, and watches.
//!
//! `tests/stored/write.sh` builds this file with the libraries of a release, and runs [`main`].

use super::{
    conversation::{self, Conversation},
    program::{Cart, Msg, SHARDS},
    wire::Seen,
};
use leasehold::{Node, shards::Shards};
use leasehold_entity::{Entities, Storage, Update};
use leasehold_service::{CallError, Network, Reason, call};
use leasehold_testkit::steps::{TTL, within};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

struct Carts {
    _shards: Shards,
}

/// The keys `ada` and `eve` are in different shards.
impl Conversation for Carts {
    const GROUP: &str = "carts";

    async fn serve(node: &Node, network: &Network) -> Self {
        let host = Storage::connect("memory:").await.unwrap().host::<Cart>(());
        let group = node.shards(Self::GROUP, SHARDS).ttl(TTL).settle(Duration::ZERO);
        let shards = host.serve(network, group).await.unwrap();
        let carts = Entities::<Msg>::new(network, Self::GROUP, SHARDS).unwrap();
        call!(carts.key("ada"), Msg::Add, "tea".into()).unwrap();
        call!(carts.key("eve"), Msg::Items).unwrap();
        Self { _shards: shards }
    }

    async fn converse(network: &Network, seen: &Seen) {
        let carts = Entities::<Msg>::new(network, Self::GROUP, SHARDS).unwrap();
        let (ada, eve) = (carts.key("ada"), carts.key("eve"));
        let mut watch = ada.watch(Msg::Items).await.unwrap();
        assert_eq!(watch.recv().await, Ok(Update::Reply(vec!["tea".into()])));
        assert_eq!(call!(ada.once("order-1"), Msg::Add, "mïlk\n".into()), Ok(2));
        assert_eq!(call!(ada.once("order-1"), Msg::Add, "salt".into()), Ok(2));
        assert_eq!(within(watch.recv()).await, Ok(Update::Event("mïlk\n".into())));

        assert_eq!(call!(eve.metadata("user", "ö"), Msg::User), Ok(Some("ö".into())));
        assert_eq!(eve.tell(Msg::Remind(3600)).await, Ok(()));
        assert_eq!(eve.tell(Msg::Fail).await, Err(CallError::Failed(Reason::Turn("out of stock".into()))));
        seen.until("call", 6).await;
    }
}

/// Writes the recordings into the folder that is its argument.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write.sh` calls it")]
pub(super) async fn main() {
    conversation::record::<Carts>(&PathBuf::from(std::env::args().nth(1).unwrap())).await;
}

fn folder() -> &'static Path {
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/762faac/carts").as_ref()
}

#[tokio::test]
async fn a_caller_of_the_release_gets_the_items_and_the_position_that_it_knows() {
    conversation::play_caller::<Carts>(folder()).await;
}

#[tokio::test]
async fn a_leader_of_the_release_gets_the_items_and_the_watch_that_it_knows_and_is_understood() {
    conversation::play_leader::<Carts>(folder()).await;
}

/// The reasons that came with entities and typed calls.
#[test]
fn reasons_are_read_and_written_as_in_the_release() {
    for (reason, recorded) in [
        (Reason::Turn("why".into()), json!({"turn": "why"})),
        (Reason::Database("why".into()), json!({"database": "why"})),
        (
            Reason::Protocol { caller: "a".into(), leader: "b".into() },
            json!({"protocol": {"caller": "a", "leader": "b"}}),
        ),
    ] {
        assert_eq!(json!(reason), recorded);
        assert_eq!(serde_json::from_value::<Reason>(recorded).unwrap(), reason);
    }
}
