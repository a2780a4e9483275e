//! Redis as a resource that a term opens.

mod clients;
mod dialling;
mod link;
mod rights;
mod transfers;

use super::{connect, fenced, keys, mark, stale};
use crate::{fence, holder::Holder};
use leasehold_core::{
    FencedError,
    resource::{Access, Resource},
};
use leasehold_fence::{
    Retirement,
    redis::{Connection, Database, FencedScript, Opened, retire},
};
use leasehold_testkit::{
    redis::{Flavour, Redis, RedisServer},
    steps::within,
};
use link::{Fault, Link};
use redis::aio::ConnectionLike;
use std::time::Duration;

const LIST: &str = "{d}:list";

struct Setup {
    server: RedisServer,
    link: Link,
    holder: Holder,
    data: Opened<Link>,
}

impl Setup {
    async fn new() -> Self {
        let server = Redis::new().start().await.unwrap();
        let link = Link::to(&server.url()).await;
        let holder = Holder::with_token(1).await;
        Self { data: open(&holder, link.clone()).await, server, link, holder }
    }
}

async fn open<C: ConnectionLike + Clone + Send + Sync + 'static>(
    holder: &Holder,
    connection: C,
) -> Opened<C> {
    within(holder.term().open("d", Database::new(connection))).await.unwrap()
}

fn list(server: &RedisServer) -> Vec<u64> {
    server.cli(&["LRANGE", LIST, "0", "-1"]).text().lines().map(|line| line.parse().unwrap()).collect()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn each_kind_of_write_stores_its_value() {
    let Setup { server, data, holder: _holder, .. } = Setup::new().await;
    let writes = tokio::spawn(async move {
        data.set(b"{d}:\xff", b"\0\xff").await.unwrap();
        assert_eq!(data.get::<Vec<u8>>(b"{d}:\xff").await.unwrap(), b"\0\xff");
        assert!(data.delete(b"{d}:\xff").await.unwrap() && !data.delete(b"{d}:\xff").await.unwrap());
        data.set_for("{d}:e", "", Duration::from_secs(600)).await.unwrap();
        data.hash_set("{d}:h", "kept", 1).await.unwrap();
        data.hash_set("{d}:h", "gone", 2).await.unwrap();
        assert!(data.hash_delete("{d}:h", "gone").await.unwrap());
        assert!(matches!(data.list_push("{d}:h", 1).await, Err(FencedError::Failed(_))));
        assert!(matches!(data.get::<String>("{d}:h").await, Err(FencedError::Failed(_))));
        assert!(matches!(data.delete(vec!["{d}:h", "{d}:e"]).await, Err(FencedError::Failed(_))));
        data.stream_add("{d}:x", &[("a", 1), ("b", 2)]).await.unwrap()
    });
    let id = writes.await.unwrap();
    assert!(server.cli(&["PTTL", "{d}:e"]).number() > Some(1_000));
    assert_eq!(server.cli(&["HGETALL", "{d}:h"]).text(), "kept\n1");
    assert_eq!(server.cli(&["XRANGE", "{d}:x", "-", "+"]).text(), format!("{id}\na\n1\nb\n2"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_paused_holder_cannot_deposit_after_its_successor_has_read() {
    let Setup { server, link, holder, data: old } = Setup::new().await;
    old.set("{d}:ada", 10).await.unwrap();
    let successor = Holder::with_token(2).await;
    let new = open(&successor, link).await;
    let balance: u64 = new.get("{d}:ada").await.unwrap();
    assert_eq!(stale(&old.set("{d}:ada", 110).await.unwrap_err()).highest, fence(2));
    new.set("{d}:ada", balance + 1).await.unwrap();
    assert_eq!(server.cli(&["GET", "{d}:ada"]).text(), "11");
    within(holder.term().ended()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn opening_shuts_out_the_delayed_write_of_a_plain_adapter() {
    let Setup { server, link, mut holder, .. } = Setup::new().await;
    let plain = leasehold_fence::redis::Fenced::new(link.clone(), mark());
    plain.list_push(holder.term(), LIST, 1).await.unwrap();
    for number in 2..=5 {
        link.fail_next(Fault::Late);
        plain.list_push(holder.term(), LIST, number).await.unwrap_err();
        holder = holder.next_term().await;
        let data = open(&holder, link.clone()).await;
        link.deliver().await;
        data.list_push(LIST, number).await.unwrap();
    }
    assert_eq!(list(&server), [1, 2, 3, 4, 5]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn an_unknown_write_cannot_follow_the_next_read() {
    let Setup { server, link, holder, data } = Setup::new().await;
    link.fail_next(Fault::Late);
    assert!(data.set("{d}:s", 1).await.unwrap_err().is_unknown());
    assert_eq!(data.get::<Option<u64>>("{d}:s").await.unwrap(), None);
    // A restarted child opens again.
    open(&holder, link.clone()).await;
    link.deliver().await;
    assert_eq!(server.cli(&["EXISTS", "{d}:s"]).number(), Some(0));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn settling_leaves_a_slower_write_alone() {
    let Setup { server, link, data, holder: _holder } = Setup::new().await;
    let other = data.clone();
    link.clone().fail_next(Fault::After(Box::pin(async move {
        link.fail_next(Fault::Late);
        other.list_push(LIST, 99).await.unwrap_err();
        other.list_push(LIST, 1).await.unwrap();
    })));
    data.list_push(LIST, 2).await.unwrap();
    assert_eq!(list(&server), [1, 2]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_write_whose_second_copy_is_refused_is_unknown() {
    let Setup { server, link, holder, data } = Setup::new().await;
    let successor = Holder::with_token(2).await;
    link.clone().fail_next(Fault::Around(Box::pin(async move { drop(open(&successor, link).await) })));
    assert!(data.list_push(LIST, 1).await.unwrap_err().is_unknown());
    assert_eq!(list(&server), [1]);
    within(holder.term().ended()).await;
}

/// Lets a test use up the numbers of requests without sending any.
struct Numbers;

impl Resource for Numbers {
    type Handle = Access;

    async fn open(&self, access: Access) -> Result<Access, FencedError> {
        Ok(access)
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_record_stays_small_and_still_refuses_settled_writes() {
    let Setup { server, link, holder, data } = Setup::new().await;
    let access = holder.term().open("d", Numbers).await.unwrap();
    // The record is shortened twice. The first time keeps the late write's number, and the second does not.
    for (number, gap) in [(1, 100_000), (2, 40_000), (3, 70_000)] {
        link.fail_next(Fault::Late);
        data.list_push(LIST, 99).await.unwrap_err();
        for _ in 0..gap {
            access.request().await.unwrap();
        }
        data.list_push(LIST, number).await.unwrap();
        link.deliver().await;
    }
    assert_eq!(list(&server), [1, 2, 3]);
    assert!(server.cli(&["STRLEN", "{d}:requests:l"]).number() < Some(17_000));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_script_that_fails_halfway_is_unknown_and_the_term_goes_on() {
    let Setup { server: _server, data, holder: _holder, .. } = Setup::new().await;
    let fails = FencedScript::new("redis.call('INCRBY', KEYS[1], ARGV[1]) error('mine')");
    let error = data.run(&fails, &["{d}:n"], &[5]).await.unwrap_err();
    assert!(error.is_unknown() && error.to_string().contains("mine"), "{error}");
    assert_eq!(data.get::<u64>("{d}:n").await.unwrap(), 5);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn after_a_move_of_the_store_the_second_term_writes() {
    let Setup { server, link, .. } = Setup::new().await;
    fenced(&server).await.list_push(fence(500), LIST, 1).await.unwrap();
    let holder = Holder::with_token(1).await;
    stale(&holder.term().open("d", Database::new(link.clone())).await.unwrap_err());
    open(&holder.next_term().await, link).await.list_push(LIST, 2).await.unwrap();
    assert_eq!(list(&server), [1, 2]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_token_that_is_issued_again_has_its_own_requests() {
    let Setup { server, link, data, holder: _holder } = Setup::new().await;
    data.list_push(LIST, 1).await.unwrap();
    open(&Holder::with_token(1).await, link).await.list_push(LIST, 2).await.unwrap();
    assert_eq!(list(&server), [1, 2]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn retiring_removes_the_record_and_revives_no_write() {
    let Setup { server, mut link, holder, data } = Setup::new().await;
    link.fail_next(Fault::Late);
    data.list_push(LIST, 1).await.unwrap_err();
    data.delete(LIST).await.unwrap();
    assert_eq!(retire(&mut link, &mark().resource, &Retirement::of("l").unwrap()).await.unwrap(), 1);
    assert_eq!(keys(&server), ["{d}:fence:"]);
    link.deliver().await;
    data.list_push(LIST, 2).await.unwrap_err();
    assert!(list(&server).is_empty());
    within(holder.term().ended()).await;
}

/// The mark and the data go back together, so the term that is forgotten must not build on what it has read.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_term_whose_opening_a_restart_has_undone_writes_nothing() {
    let mut server = Redis::new().start().await.unwrap();
    let connection = Connection::from_url(&server.url()).unwrap();
    let (former, holder) = (Holder::with_token(1).await, Holder::with_token(2).await);
    open(&former, connection.clone()).await.list_push(LIST, 1).await.unwrap();
    server.cli(&["SAVE"]);
    let data = open(&holder, connection).await;
    server.restart().await.unwrap();

    within(data.get::<Option<u64>>("{d}:s")).await.unwrap();
    within(data.list_push(LIST, 2)).await.unwrap_err();
    assert_eq!(list(&server), [1]);
    within(holder.term().ended()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn opening_needs_the_documented_rights_and_names_them() {
    check_rights(Flavour::System).await;
}

#[tokio::test]
#[ignore = "needs other versions of Redis, and Valkey"]
async fn extended_opening_needs_the_same_rights_on_other_versions() {
    for flavour in Flavour::ALL.into_iter().filter(|flavour| *flavour != Flavour::System) {
        check_rights(flavour).await;
    }
}

async fn check_rights(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let grant = |change: &str| {
        let rights =
            "ACL SETUSER writer on >pw resetkeys ~{d}:* -@all +eval +evalsha +get +set +getrange +setbit";
        server.cli(&Vec::from_iter(rights.split(' ').chain(change.split_whitespace())));
    };
    grant("");
    let connection = connect(&format!("redis://writer:pw@{}", server.addr())).await;
    let holder = Holder::with_token(1).await;
    for change in ["-eval", "-evalsha", "-get", "-set", "-getrange", "-setbit", "resetkeys ~{d}:fence:*"] {
        grant(change);
        let error = within(holder.term().open("d", Database::new(connection.clone()))).await.unwrap_err();
        assert!(error.to_string().contains("+getrange +setbit"), "{flavour:?} {change}: {error}");
    }
    grant("");
    let data = open(&holder, connection).await;
    data.set("{d}:s", 1).await.unwrap();
    assert_eq!(data.get::<u64>("{d}:s").await.unwrap(), 1);
    assert!(matches!(data.set("forbidden", 1).await, Err(FencedError::Failed(_))));
}

/// A term of that release may still ask whether its write has run, so its successor must carry that over.
#[tokio::test]
#[ignore = "needs Redis"]
async fn the_record_of_requests_that_a_release_has_left_is_understood() {
    let recorded = include_bytes!("../../../testdata/c97a501/requests");
    let server = Redis::new().start().await.unwrap();
    let mut restore = redis::cmd("MSET");
    restore.arg("{d}:fence:l").arg(1).arg("{d}:requests:l").arg(&recorded[..]);
    restore.exec_async(&mut connect(&server.url()).await).await.unwrap();
    let holder = Holder::with_token(2).await;
    open(&holder, connect(&server.url()).await).await.list_push(LIST, 4).await.unwrap();
    let former = server.cli(&["GETRANGE", "{d}:requests:l", "32", "63"]).text();
    assert_eq!(former, format!("{}{:16}", str::from_utf8(&recorded[..16]).unwrap(), 3));
}
