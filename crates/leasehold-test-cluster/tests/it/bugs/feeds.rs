//! Workers that copy a feed into a test resource, where the length of the list is the offset.

use super::SEEDS;
use crate::{MS, SECOND};
use leasehold::{BoxError, Mark, Term};
use leasehold_test_cluster::{Cluster, TestResource, extension::search, run};
use tokio::time::sleep;

type Records = TestResource<Vec<usize>>;

async fn next_record(offset: usize) -> usize {
    sleep(200 * MS).await;
    offset
}

/// Each write is fenced, but the read does not wait for the last write of the former term.
async fn read_before_the_mark_is_raised(term: Term, db: Records) -> Result<(), BoxError> {
    let mark = Mark::new("records", "import")?;
    let import = async {
        for offset in db.read(Vec::len).await?.. {
            let record = next_record(offset).await;
            db.write_fenced(&mark, &term, move |records| records.push(record)).await?;
        }
        Ok(())
    };
    tokio::select! {
        _ = term.quiescing() => Ok(()),
        result = import => result,
    }
}

/// Raises the mark first, but starts again under the same token after an error, as a restarted child does.
async fn restart_within_the_term(term: Term, db: Records) -> Result<(), BoxError> {
    while import_fenced(&term, &db).await.is_err() {
        term.check()?;
    }
    Ok(())
}

async fn import_fenced(term: &Term, db: &Records) -> Result<(), BoxError> {
    let mark = Mark::new("records", "import")?;
    let mut offset = db.write_fenced(&mark, term, |records| records.len()).await?;
    while !term.is_quiescing() {
        let record = next_record(offset).await;
        db.write_fenced(&mark, term, move |records| records.push(record)).await?;
        offset += 1;
    }
    Ok(())
}

/// Drops its write at a stop, and restarts after an error. Both are safe on an opened resource.
async fn open_first(term: Term, db: Records) -> Result<(), BoxError> {
    loop {
        tokio::select! {
            _ = term.quiescing() => return Ok(()),
            _ = import_opened(&term, &db) => {}
        }
        term.check()?;
    }
}

async fn import_opened(term: &Term, db: &Records) -> Result<(), BoxError> {
    let db = term.open("records", db.clone()).await?;
    for offset in db.read(Vec::len).await?.. {
        let record = next_record(offset).await;
        db.write(move |records| records.push(record)).await?;
    }
    Ok(())
}

async fn test<F>(cluster: &Cluster, worker: fn(Term, Records) -> F) -> Result<(), BoxError>
where
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let db = cluster.resource(Vec::new());
    let shared = db.clone();
    cluster
        .start(3, async move |replica| {
            let db = shared.clone();
            Ok(replica.node.election("import").lead(move |term| worker(term, db.clone())).await?)
        })
        .await;
    cluster.with_faults(sleep(60 * SECOND)).await;

    let records = db.with(|records| records.clone());
    match records.iter().enumerate().find(|(offset, record)| offset != *record) {
        Some((offset, record)) => Err(format!("record {record} is misplaced at offset {offset}").into()),
        None if records.len() < 100 => Err(format!("only {} records", records.len()).into()),
        None => Ok(()),
    }
}

fn assert_caught<F>(worker: fn(Term, Records) -> F)
where
    F: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let report = search(SEEDS, async |cluster| test(cluster, worker).await).failure;
    let report = report.expect("no seed has caught it");
    assert!(report.contains("is misplaced") && report.contains("does not learn of it"), "{report}");
}

#[test]
#[ignore = "takes long"]
fn a_read_before_the_mark_is_raised_is_caught() {
    assert_caught(read_before_the_mark_is_raised);
}

#[test]
#[ignore = "takes long"]
fn a_restart_within_the_term_is_caught() {
    assert_caught(restart_within_the_term);
}

#[test]
#[ignore = "takes long"]
fn a_worker_that_opens_first_raises_no_alarm() {
    run(SEEDS, async |cluster| test(cluster, open_first).await);
}
