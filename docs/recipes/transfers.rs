//! The transfer under several names, beside the next holder of its second account.

use super::interrupted::{Stage, next_node_of, pool, under_each_fault};

recipe!("transfer");

#[tokio::test]
async fn an_interrupted_and_repeated_transfer_counts_once_beside_another_to_the_same_account() {
    let stage = Stage::start(
        "CREATE TABLE transfer (id bigint PRIMARY KEY);
         CREATE TABLE account AS SELECT unnest('{ada,bob,eve}'::text[]) AS owner, 0::bigint AS cents",
    )
    .await;
    stage.slow_down_commits("account").await;
    let (proxied, direct) = (Database::new(pool(&stage.proxied())), Database::new(pool(&stage.direct())));
    let next_node = async || next_node_of(&["account", "account/ada", "account/bob", "account/eve"]).await;
    let balances = "SELECT array_agg(cents ORDER BY owner) FROM account";
    under_each_fault(&stage.proxy, async |trial| {
        stage.sql("DELETE FROM transfer; UPDATE account SET cents = 1000").await;
        let (old, new) = (next_node().await, next_node().await);
        let late = transfer(&old, &proxied, 1, "bob", "ada", 100);
        trial.run(late, transfer(&new, &direct, 2, "eve", "ada", 7)).await.rival.unwrap();
        transfer(&next_node().await, &proxied, 1, "bob", "ada", 100).await.unwrap();
        assert_eq!(stage.sql(balances).await, "{1107,900,993}", "I34");
    })
    .await;

    let node = next_node().await;
    transfer(&node, &direct, 3, "bob", "ada", 901).await.unwrap_err();
    transfer(&node, &direct, 4, "bob", "bob", 5).await.unwrap();
    assert_eq!(stage.sql(balances).await, "{1107,900,993}");
}
