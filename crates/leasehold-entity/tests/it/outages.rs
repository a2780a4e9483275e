//! No outage looks like health. Each case breaks a real service, and checks what its callers, its probes, our alerts and our
//! dashboard say, and that the runbook has the remedy.

mod monitoring;
mod shop;

use crate::cluster::{MINUTE, SECOND};
use futures_util::future::join_all;
use leasehold_service::{CallError, Reason};
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    steps::{TTL, eventually},
};
use monitoring::Monitoring;
use shop::{Msg, Shop, Site, reports};
use std::thread;
use tokio::{runtime::Runtime, time::sleep};

mod no_outage_looks_like_health {
    /// A test for each case, with a server, and a role and a database of the case's name.
    macro_rules! cases {
        ($($case:ident),*) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs Prometheus"]
            async fn $case() {
                let server = crate::outages::Postgres::new().start().await.unwrap();
                let site = crate::outages::Site::new(&server, stringify!($case)).await;
                Box::pin(crate::outages::$case(site, &server)).await.check();
            }
        )*};
    }

    cases! {
        healthy, expiring_certificate, expired_certificate, entities_denied, failing_turns, one_key_keeps_failing,
        dead_letter, crash_loop, overloaded_key, vacant_shards
    }

    /// These wait until leases have run out.
    mod real_deadline {
        cases!(denied_access);

        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs Prometheus"]
        async fn database_down() {
            Box::pin(crate::outages::database_down()).await.check();
        }
    }
}

#[test]
#[ignore = "needs Prometheus"]
fn without_metrics_no_panel_is_green() {
    Monitoring::of(&[], &[]).has_no_green().check();
}

/// What is measured while `load` runs.
async fn under(shop: &Shop, load: impl Future<Output = ()>) -> Monitoring {
    let before = shop.scrape();
    load.await;
    Monitoring::of(&before, &shop.scrape())
}

async fn work(shop: &Shop) {
    assert_eq!(shop.call(Msg::Plan { is_broken: false }, MINUTE).await, []);
}

/// Waits until callers get an error with these words, and measures that state.
async fn failing(shop: &Shop, words: &[&str]) -> Monitoring {
    let calls = || shop.fails_with(Msg::Work, 3 * SECOND, words);
    calls().await;
    under(shop, calls()).await.warns("Failed calls")
}

async fn probes_say(shop: &Shop, status: u16, line: &str) {
    let says = |(found, text): (u16, String)| found == status && text.contains(line);
    eventually(line, async || shop.replicas.iter().all(|replica| says(replica.get("/healthz")))).await;
}

fn lock_out(server: &PostgresServer, role: &str) {
    server.sql(&format!("ALTER ROLE {role} NOLOGIN"));
    server.sql(&format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"));
}

async fn healthy(mut site: Site, _: &PostgresServer) -> Monitoring {
    // The dashboard wants half of it to be left, also if a stall delays a renewal.
    site.ttl = TTL;
    let shop = site.open(2).await;
    // A shard that is on its way is vacant.
    let is_balanced = async || shop.replicas.iter().all(|replica| replica.shards.leading().len() == 2);
    eventually("the shards are balanced", is_balanced).await;
    shop.until_reported(2, &["leasehold_ttl_seconds", r#""orders""#]).await;
    probes_say(&shop, 200, "ok\n").await;
    let before = shop.scrape();
    work(&shop).await;
    let after = shop.scrape();
    // These raise an alert only if they go on, but none belongs in a healthy service.
    let events = [
        ["leasehold_transitions_total", r#"cause="crashed""#],
        ["leasehold_transitions_total", r#"cause="expired""#],
        ["leasehold_calls_refused_total", r#"error_type="overloaded""#],
    ];
    for event in events {
        assert!(!reports(&after.concat(), &event), "{event:?}");
    }
    Monitoring::without_further_events(&before, &after)
        .assert_healthy()
        .shows("Leases led")
        .shows("Who leads")
        .shows("Trust remaining")
}

async fn expiring_certificate(site: Site, _: &PostgresServer) -> Monitoring {
    let shop = site.open(1).await;
    shop.site.issue(3);
    shop.until_reported(1, &["leasehold_certificate_expiring"]).await;
    under(&shop, work(&shop))
        .await
        .fires("LeaseholdCertificateExpiring", "", "running.md")
        .warns("Expiring certificates")
}

async fn expired_certificate(site: Site, _: &PostgresServer) -> Monitoring {
    let mut shop = site.open(1).await;
    shop.site.issue(-1);
    shop.orders = shop.site.caller(&shop.replicas[0]).await;
    shop.until_reported(1, &["leasehold_unfit", "certificate"]).await;
    failing(&shop, &["the certificate expired", "renew it"])
        .await
        .fires("LeaseholdReplicaUnfit", r#"cause="certificate""#, "running.md")
        .fires("LeaseholdCallsFail", r#"error_type="untrusted""#, "`untrusted`")
        .warns("Faulty replicas")
        .warns("Expiring certificates")
}

/// The replicas are also unfit, so each leaves the shards to the other, and runs no campaign that could report the cause.
async fn denied_access(mut site: Site, server: &PostgresServer) -> Monitoring {
    site.ttl = 10 * SECOND;
    let shop = site.open(2).await;
    lock_out(server, "denied_access");
    shop.until_reported(2, &["leasehold_unfit", "database"]).await;
    probes_say(&shop, 503, "cannot campaign for orders: denied").await;
    let seen = failing(&shop, &["cannot be looked up", "not permitted to log in"])
        .await
        .fires("LeaseholdStoreFails", r#"cause="denied""#, "password")
        .fires("LeaseholdShardsVacant", "", "#leaseholdstorefails")
        .warns("Without a leader")
        .warns("Faulty replicas");
    server.sql("ALTER ROLE denied_access LOGIN");
    probes_say(&shop, 200, "ok\n").await;
    seen
}

async fn database_down() -> Monitoring {
    let mut own = Postgres::new().start().await.unwrap();
    let mut site = Site::new(&own, "shop").await;
    site.ttl = 10 * SECOND;
    let shop = site.open(2).await;
    own.stop().await;
    // A restart would not help, so the probe must not fail.
    probes_say(&shop, 200, "cannot campaign for orders: unreachable").await;
    shop.until_reported(2, &["leasehold_shards_vacant", "} 4"]).await;
    failing(&shop, &["cannot be looked up", "cannot be reached"])
        .await
        .fires("LeaseholdStoreFails", r#"cause="unreachable""#, "`unreachable`")
        .fires("LeaseholdCallsFail", r#"error_type="store""#, "#leaseholdstorefails")
        .warns("Without a leader")
        .shows("Faults, by cause")
}

async fn entities_denied(mut site: Site, server: &PostgresServer) -> Monitoring {
    server.sql("CREATE ROLE entities LOGIN SUPERUSER");
    site.entities = site.entities.replace("//entities_denied@", "//entities@");
    let shop = site.open(1).await;
    lock_out(server, "entities");
    shop.until_reported(1, &["leasehold_unfit", "database"]).await;
    failing(&shop, &["cannot use its database", "not permitted to log in"])
        .await
        .fires("LeaseholdReplicaUnfit", r#"cause="database""#, "credentials")
        .warns("Faulty replicas")
}

async fn failing_turns(site: Site, _: &PostgresServer) -> Monitoring {
    let shop = site.open(1).await;
    under(&shop, shop.fails_with(Msg::Fail, MINUTE, &["the turn failed: a bug"]))
        .await
        .fires("LeaseholdEntityTurnsFail", r#"trigger="call""#, "roll back")
        .warns("Failed calls")
}

async fn one_key_keeps_failing(site: Site, server: &PostgresServer) -> Monitoring {
    let (shop, triggers) = (site.open(1).await, ["alarm", "timer", "task"]);
    let retries = async {
        shop.orders.key("broken").tell(Msg::Plan { is_broken: true }).await.unwrap();
        eventually("each is retried after many failures", async || {
            work(&shop).await;
            // As if the pauses of nine minutes had passed.
            let skip = |table| format!("UPDATE leasehold_entity.{table} SET failures = 9, due_at = now() WHERE failures BETWEEN 1 AND 8;");
            shop.site.sql(server, &["alarm", "message"].map(skip).concat());
            sleep(SECOND / 2).await;
            let page = shop.scrape().concat();
triggers.iter().all(|trigger| reports(&page, &["leasehold_entity_retries_total", "long", trigger]))
        })
        .await;
    };
    let fires = |seen: Monitoring, trigger| {
        seen.fires("LeaseholdEntityKeepsFailing", &format!(r#"trigger="{trigger}""#), "leasehold entity show")
    };
    triggers.into_iter().fold(under(&shop, retries).await, fires).warns("Stuck work")
}

async fn dead_letter(site: Site, _: &PostgresServer) -> Monitoring {
    let shop = site.open(1).await;
    shop.orders.key("sender").tell(Msg::SendPoison).await.unwrap();
    shop.until_reported(1, &["leasehold_entity_dead_letters"]).await;
    under(&shop, work(&shop)).await.fires("LeaseholdEntityDeadLetters", "", "revive").warns("Stuck work")
}

async fn crash_loop(site: Site, _: &PostgresServer) -> Monitoring {
    let mut shop = site.open(1).await;
    // Like a kill, the end of its runtime closes its connections, and lets it send nothing more.
    let crash = || std::mem::forget(Runtime::new().unwrap().block_on(Box::pin(shop.site.replica("c"))));
    thread::scope(|scope| drop(scope.spawn(|| [crash(), crash()])));
    shop.replicas.push(Box::pin(shop.site.replica("c")).await);
    shop.until_reported(1, &["leasehold_shards_crashes"]).await;
    under(&shop, async {})
        .await
        .fires("LeaseholdCrashLoop", r#"replica="c""#, "exit status")
        .warns("Faulty replicas")
}

async fn overloaded_key(site: Site, _: &PostgresServer) -> Monitoring {
    let shop = site.open(1).await;
    let (before, hot) = (shop.scrape(), shop.orders.key("hot").timeout(5 * SECOND));
    let flood = || join_all((0..50).map(|_| hot.tell(Msg::Slow)));
    let is_refused = |sent: &Result<(), CallError>| *sent == Err(CallError::NotDelivered(Reason::Overloaded));
    eventually("calls are refused", async || flood().await.iter().any(is_refused)).await;
    Monitoring::of(&before, &shop.scrape())
        .fires("LeaseholdOverloaded", "", "split the key")
        .warns("Failed calls")
        .check();

    // The owner of the key counts them too.
    let after = tokio::select! {
        after = shop.until_reported(1, &["leasehold_calls_waiting"]) => after,
        () = async { loop { flood().await; } } => unreachable!(),
    };
    Monitoring::of(&before, &after).shows("Waiting calls").shows("Refused calls, by reason")
}

async fn vacant_shards(site: Site, _: &PostgresServer) -> Monitoring {
    let mut shop = site.open(1).await;
    // Only a replica without a share remains. One that is drained would take a shard back if the stop ended its move.
    shop.site.weight = 0;
    shop.replicas.push(Box::pin(shop.site.replica("b")).await);
    shop.orders = shop.site.caller(&shop.replicas[1]).await;
    let _ = shop.replicas.remove(0).shards.stop(SECOND).await;
    shop.until_reported(1, &["leasehold_shards_vacant", "} 4"]).await;
    failing(&shop, &["no replica holds the lease"])
        .await
        .fires("LeaseholdShardsVacant", "", "weight")
        .warns("Without a leader")
}
