#[test]
fn each_record_is_imported_once_under_faults() {
    leasehold_test_cluster::run(0..20, async |cluster| {
        let db = connect(":memory:")?;
        let shared = db.clone();
        cluster.start(3, async move |replica| elect(&replica.node, shared.clone()).await).await;
        cluster.with_faults(tokio::time::sleep(Duration::from_secs(60))).await;

        let lock = cluster.node.lease("audit").acquire().await?;
        let tx = lock.term().open("ledger", db).await?.begin().await?;
        let mut query = tx.prepare("SELECT body FROM record ORDER BY rowid")?;
        let records: Vec<String> = query.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
        assert!(records.len() > 50, "the import has stalled");
        for (offset, record) in (1..).zip(&records) {
            assert_eq!(*record, format!("record {offset}"), "a record is lost or doubled");
        }
        Ok(())
    });
}
