//! Payments through a service that knows idempotency keys, and no fencing tokens.

use super::interrupted::{PAUSE, Stage, pool, under_each_fault};
use leasehold::{BoxError, Fence};
use leasehold_testkit::Interruption;
use std::{cell::RefCell, collections::HashMap, io, path::Path};
use tokio::task::yield_now;

/// The payments by their keys. A caller can be interrupted before a request arrives, and before its answer.
#[derive(Default)]
struct Provider(RefCell<HashMap<String, i64>>);

impl Provider {
    async fn pay(&self, key: &str, cents: i64) -> io::Result<()> {
        yield_now().await;
        self.0.borrow_mut().entry(key.to_owned()).or_insert(cents);
        yield_now().await;
        Ok(())
    }

    async fn balance(&self) -> io::Result<i64> {
        yield_now().await;
        let balance = self.0.borrow().values().sum();
        yield_now().await;
        Ok(balance)
    }
}

#[tokio::test]
async fn a_key_that_names_the_invoice_pays_it_once() {
    async fn pay_invoices(pool: sqlx::PgPool, provider: &Provider) -> Result<(), BoxError> {
        recipe_block!("idempotency-key");
        Ok(())
    }
    let stage = Stage::start(
        "CREATE TABLE invoice AS SELECT 12::bigint AS id, 500::bigint AS cents, false AS is_paid",
    )
    .await;
    let (proxied, direct) = (pool(&stage.proxied()), pool(&stage.direct()));
    under_each_fault(&stage.proxy, async |trial| {
        // A late update of the last trial has another id.
        stage.sql("UPDATE invoice SET id = id + 1, is_paid = false").await;
        let provider = Provider::default();
        let outcome = trial
            .run(pay_invoices(proxied.clone(), &provider), pay_invoices(direct.clone(), &provider))
            .await;
        outcome.rival.unwrap();
        assert_eq!(provider.balance().await.unwrap(), 500);
        assert_eq!(stage.column("invoice", "is_paid").await, "{t}");
    })
    .await;
}

#[tokio::test]
async fn a_journal_tops_an_account_up_once() {
    async fn top_up(folder: &Path, provider: &Provider, token: u64) -> Result<(), BoxError> {
        let term = Fence::new(token)?;
        recipe_block!("api-journal");
        Ok(())
    }
    for interruption in [Interruption::Drop, PAUSE] {
        let trials = interruption.at_every_await(async |point| {
            let (dir, provider) = (tempfile::tempdir().unwrap(), Provider::default());
            point
                .run(top_up(dir.path(), &provider, 1), top_up(dir.path(), &provider, 2))
                .await
                .rival
                .unwrap();
            assert_eq!(provider.balance().await.unwrap(), 500);
        });
        trials.await;
    }
}
