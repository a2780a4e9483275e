//! Fenced writes to PostgreSQL, by a holder that has a successor.

use super::interrupted::{Stage, client, deadpool, next_holder, pool, under_each_fault};
use leasehold::{BoxError, Term};

#[tokio::test]
async fn a_customer_is_billed_once_by_three_holders() {
    async fn bill(pool: deadpool_postgres::Pool, term: &Term) -> Result<(), BoxError> {
        recipe_block!("deadpool");
        Ok(())
    }
    let stage = Stage::start("CREATE TABLE invoice (customer int)").await;
    stage.slow_down_commits("invoice").await;
    let (proxied, direct) = (deadpool(&stage.proxied()), deadpool(&stage.direct()));
    under_each_fault(&stage.proxy, async |trial| {
        stage.sql("DELETE FROM invoice").await;
        let (old, new) = (next_holder("invoice-run").await, next_holder("invoice-run").await);
        let outcome =
            trial.run(bill(proxied.clone(), old.guard.term()), bill(direct.clone(), new.guard.term())).await;
        outcome.rival.unwrap();
        bill(proxied.clone(), next_holder("invoice-run").await.guard.term()).await.unwrap();
        assert_eq!(stage.column("invoice", "customer").await, "{7}", "I34");
    })
    .await;
}

/// `set_price` sets the price 350 under the lease `price-feed`, through the stage's proxy.
async fn assert_the_successors_price_stays(
    stage: &Stage,
    set_price: impl AsyncFn(Term) -> Result<(), BoxError>,
) {
    stage.slow_down_commits("price").await;
    under_each_fault(&stage.proxy, async |trial| {
        let (old, new) = (next_holder("price-feed").await, next_holder("price-feed").await);
        let token = new.guard.term().fence();
        let successor = format!(
            "BEGIN; SELECT leasehold.fenced('prices'::varchar, 'price-feed', {token}); UPDATE price SET cents = 400; COMMIT"
        );
        trial.run(set_price(old.guard.term().clone()), stage.sql(&successor)).await;
        assert_eq!(stage.column("price", "cents").await, "{400}", "I1");
    })
    .await;
    set_price(next_holder("price-feed").await.guard.term().clone()).await.unwrap();
    assert_eq!(stage.column("price", "cents").await, "{350}");
}

const PRICE: &str = "CREATE TABLE price AS SELECT 0 AS cents";

/// Defines a test for a recipe that takes `pool` and `term`.
macro_rules! price_test {
    ($test:ident, $recipe:literal, $pool:ident = $connect:ident, $term:ident) => {
        #[tokio::test]
        async fn $test() {
            let stage = Stage::start(PRICE).await;
            let shared = $connect(&stage.proxied());
            assert_the_successors_price_stays(&stage, async |$term| {
                let $pool = shared.clone();
                recipe_block!($recipe);
                Ok(())
            })
            .await;
        }
    };
}

price_test!(extended_no_late_write_lands_through_the_guides_sqlx, "sqlx", pool = pool, term);
price_test!(no_late_write_lands_through_opened_sqlx, "api-opened-sqlx", pool = pool, term);
price_test!(extended_no_late_write_lands_through_plain_sqlx, "api-plain-sqlx", pool = pool, term);
price_test!(no_late_write_lands_through_an_opened_pool, "api-opened-postgres", pool = deadpool, term);

#[tokio::test]
async fn no_late_write_lands_through_a_plain_client() {
    let stage = Stage::start(PRICE).await;
    assert_the_successors_price_stays(&stage, async |term| {
        let (mut connected, connection) =
            tokio_postgres::connect(&stage.proxied(), tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        let client = &mut connected;
        recipe_block!("api-plain-postgres");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_guarded_table_takes_the_printed_token_until_a_higher_one_has_read() {
    let stage = Stage::start("CREATE TABLE invoice (customer int)").await;
    stage.sql("SELECT leasehold.guard_table('invoice', 'invoices', 'invoice-run')").await;
    let count = "SELECT count(*) FROM invoice";
    under_each_fault(&stage.proxy, async |trial| {
        stage.sql("UPDATE leasehold.mark SET fence = 6").await;
        let mut client = client(&stage.proxied()).await;
        let write = async {
            let tx = client.transaction().await?;
            tx.batch_execute(recipe_text!("present-to-guard")).await?;
            tx.batch_execute("INSERT INTO invoice VALUES (7)").await?;
            tx.commit().await
        };
        let read = async {
            stage.sql("SELECT leasehold.fenced('invoices'::varchar, 'invoice-run', 8)").await;
            stage.sql(count).await
        };
        let seen = trial.run(write, read).await.rival;
        assert_eq!(stage.sql(count).await, seen, "I1");
    })
    .await;
    assert_ne!(stage.sql(count).await, "0");
}
