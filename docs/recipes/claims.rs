//! The guide's worker for claims on rows.

use super::interrupted::{Stage, client, under_each_fault_with};
use leasehold::BoxError;
use leasehold_testkit::{Interruption, steps::eventually};
use std::time::Duration;
use tokio_postgres::Client;

const TABLES: &str = "
    CREATE TABLE job (id bigint PRIMARY KEY, done_at timestamptz,
        claim_fence bigint NOT NULL DEFAULT 0, claimed_by text, claimed_until timestamptz);
    CREATE TABLE result (job bigint PRIMARY KEY, text text)";

async fn work_on_one_job(mut client: Client) -> Result<(), BoxError> {
    recipe_block!("row-claims");
    Ok(())
}

/// Works on one job, once the ttl of all claims has passed.
async fn take_over(stage: &Stage) {
    let unlocked = "SELECT id FROM job WHERE claimed_until IS NOT NULL FOR UPDATE SKIP LOCKED";
    stage.sql(&format!("UPDATE job SET claimed_until = '-infinity' WHERE id IN ({unlocked})")).await;
    work_on_one_job(client(&stage.direct()).await).await.unwrap();
}

#[tokio::test]
async fn an_interrupted_worker_blocks_no_other_and_each_job_has_one_result() {
    let stage = Stage::start(TABLES).await;
    under_each_fault_with(Interruption::Pause(Duration::from_secs(20)), &stage.proxy, async |trial| {
        stage.sql("DELETE FROM job; DELETE FROM result; INSERT INTO job VALUES (1), (2)").await;
        let worker = client(&stage.proxied()).await;
        let outcome = trial.run(work_on_one_job(worker), take_over(&stage)).await;
        assert!(!outcome.is_pause_over, "the paused worker has blocked the other");
        eventually("all jobs are done", async || {
            take_over(&stage).await;
            stage.sql("SELECT count(done_at) FROM job").await == "2"
        })
        .await;
        assert_eq!(stage.column("result", "job").await, "{1,2}");
    })
    .await;
}
