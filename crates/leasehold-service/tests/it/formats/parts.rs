//! What came with release 0.1.6: requests in parts, and the marks and receipts that pace a stream.
//!
//! `tests/stored/write.sh` builds this file with the libraries of a release, and runs [`main`].

use super::{
    conversation::{self, Conversation},
    streams::{Echo, Request, serve_echoes},
    wire::{Seen, stream::FILLER},
};
use leasehold::{Node, shards::Shards};
use leasehold_service::Network;
use std::path::{Path, PathBuf};

/// So many bytes need three parts.
const LARGE: usize = 40 << 10;

struct Parts {
    _shards: Shards,
}

impl Conversation for Parts {
    const GROUP: &str = "echoes";

    async fn serve(node: &Node, network: &Network) -> Self {
        let shards = serve_echoes(node, network).await;
        let echo = network.sharded::<Echo>(Self::GROUP, 1).unwrap().key("any");
        echo.call(Request::User).await.unwrap();
        Self { _shards: shards }
    }

    async fn converse(network: &Network, _: &Seen) {
        let echo = network.sharded::<Echo>(Self::GROUP, 1).unwrap().key("any");
        for text in ["ä\n".into(), FILLER.repeat(LARGE), "last".into()] {
            let reply = echo.call(Request::Echo(text.clone())).await.unwrap();
            assert!(reply == text, "{} bytes came back as {}", text.len(), reply.len());
        }
    }
}

/// Writes the recordings into the folder that is its argument.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write.sh` calls it")]
pub(super) async fn main() {
    conversation::record::<Parts>(&PathBuf::from(std::env::args().nth(1).unwrap())).await;
}

fn folder() -> &'static Path {
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/dd4909c").as_ref()
}

#[tokio::test]
async fn the_parts_of_a_caller_of_the_release_are_joined_and_its_marks_get_receipts() {
    conversation::play_caller::<Parts>(folder()).await;
}

#[tokio::test]
async fn a_leader_of_the_release_gets_the_parts_and_the_receipts_that_it_knows() {
    conversation::play_leader::<Parts>(folder()).await;
}
