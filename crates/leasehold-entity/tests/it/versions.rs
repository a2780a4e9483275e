//! Rows that another version of a program has written.

use crate::cluster::{Cluster, MINUTE, assert_failed, group, network, on_both};
use leasehold::BoxError;
use leasehold_entity::{Entities, Entity, EntityRef, Turn};
use leasehold_service::{Reply, call, protocol};
use serde::{Deserialize, Serialize};

on_both!(a_row_is_upgraded_with_its_next_change_and_never_replaced_by_the_default);

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Deposit(u64, Reply<u64>),
}

protocol!(Msg, name = "account");

/// Version 1 was a number of euros. Version 3 is announced.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: u64,
}

impl Entity for Account {
    const KIND: &str = "account";
    const VERSION: u32 = 2;
    const READS_UP_TO: u32 = 3;
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, Msg::Deposit(cents, reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.cents += cents;
        reply.send(self.cents);
        Ok(())
    }

    fn upgrade(_: u32, json: &str) -> Result<Self, BoxError> {
        Ok(Self { cents: 100 * json.parse::<u64>()? })
    }
}

async fn a_row_is_upgraded_with_its_next_change_and_never_replaced_by_the_default(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    cluster.sql(
        r#"INSERT INTO @state VALUES ('account', 'old', 1, '7'), ('account', 'next', 3, '{"cents":1}'),
        ('account', 'newer', 4, '{"cents":1,"limit":5}'), ('account', 'odd', 1, '[]'), ('account', 'damaged', 2, '{"cents":"secret"}')"#,
    );
    let network = network(&node).await;
    let _shards = storage.host::<Account>(()).serve(&network, group(&node, "accounts", 1)).await.unwrap();
    let accounts = Entities::<Msg>::new(&network, "accounts", 1).unwrap();
    let deposit = async |account: EntityRef<Msg>, cents| call!(account.timeout(MINUTE), Msg::Deposit, cents);
    let row = |key: &str| cluster.sql(&format!("SELECT version, state FROM @state WHERE key = '{key}'"));

    assert_eq!((deposit(accounts.key("old"), 0).await, row("old")), (Ok(700), "1|7".into()));
    assert_eq!((deposit(accounts.key("old"), 5).await, row("old")), (Ok(705), r#"2|{"cents":705}"#.into()));
    assert_eq!((deposit(accounts.key("next"), 5).await, row("next")), (Ok(6), r#"3|{"cents":6}"#.into()));
    for (key, cause) in [("newer", "versions up to 3"), ("odd", "invalid digit"), ("damaged", "expected u64")]
    {
        let (before, result) = (row(key), deposit(accounts.key(key), 5).await);
        assert!(!format!("{result:?}").contains("secret"));
        assert_failed(result, cause);
        assert_eq!(row(key), before);
    }
    cluster.sql(r#"UPDATE @state SET state = '{"cents":2}' WHERE key = 'damaged'"#);
    assert_eq!(deposit(accounts.key("damaged"), 5).await, Ok(7), "a repair is found at once");
}
