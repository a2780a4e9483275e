//! The recipe of the guide, with leases and marks in one PostgreSQL database.

use super::{days_ago, fence, mark};
use crate::postgres::support::{client, server};
use leasehold::{
    BoxError, Node,
    schedule::{AtLeastOnce, Schedule, ScheduleError, SlotOutcome},
};
use leasehold_fence::{FencedError, Retirement, postgres};
use leasehold_testkit::steps::ok;
use std::{sync::Arc, time::Duration};
use tokio::sync::Mutex;
use tokio_postgres::Client;

async fn prune_nightly(node: &Node, db: Arc<Mutex<Client>>) -> Result<Schedule, ScheduleError> {
    const KEEP: Duration = Duration::from_secs(30 * 24 * 60 * 60);
    let store = node.store().clone();
    let prune = move |_| {
        let (store, db) = (store.clone(), db.clone());
        async move {
            store.prune(KEEP).await?;
            let marks = Retirement::of("order/")?.older_than(KEEP);
            postgres::retire(&mut *db.lock().await, &marks).await?;
            Ok::<_, BoxError>(())
        }
    };
    node.schedule("prune", AtLeastOnce::default()).cron("0 3 * * *", "UTC").run(prune).await
}

#[test]
fn the_guide_shows_the_recipe_that_is_tested() {
    let (_, rest) = include_str!("recipe.rs").split_once("async fn prune_nightly").unwrap();
    let (recipe, _) = rest.split_once("\n}\n").unwrap();
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guide/fences.md"));
    assert!(page.unwrap().contains(recipe));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_old_order_leaves_neither_name_nor_mark_and_its_former_holder_stays_refused() {
    let server = server().await;
    let node = Node::connect(&format!("{}?migrate=yes", server.url())).await.unwrap();
    let mut db = client(&server.url()).await;
    for name in ["order/old", "order/new"] {
        let write = async |term| postgres::write(&mut db, &mark(name), &term, async |_| ok(())).await;
        node.lease(name).ttl(Duration::from_secs(600)).hold_scoped(write).await.unwrap().output.unwrap();
    }
    let then = days_ago(40);
    server.sql(&format!(
        r#"UPDATE leasehold.mark SET fence = {then} WHERE lease = 'order/old';
           UPDATE leasehold.entry SET expires_at = now() - interval '40 days',
             value = regexp_replace(value, '"fence":\d+', '"fence":{then}', 'g') WHERE name = 'order/old'"#
    ));

    let schedule = prune_nightly(&node, Arc::new(Mutex::new(client(&server.url()).await))).await.unwrap();
    assert_eq!(schedule.run_now().await.unwrap(), SlotOutcome::Done);
    let names = "SELECT name FROM leasehold.entry WHERE collection = 'lease' AND name LIKE 'order/%'";
    assert_eq!(server.sql(names), "order/new");
    assert_eq!(server.sql("SELECT lease FROM leasehold.mark WHERE resource = 'orders'"), "order/new");
    let late = postgres::write(&mut db, &mark("order/old"), fence(then - 1), async |_| ok(())).await;
    assert!(matches!(late, Err(FencedError::Stale(_))), "I1: {late:?}");
}
