pub async fn commit(ledger: &Opened, feed: &str, record: &str, next: i64) -> Result<(), BoxError> {
    let tx = ledger.begin().await?;
    tx.execute("INSERT INTO record VALUES (?1, ?2)", (feed, record))?;
    tx.commit().await?;
    sleep(Duration::from_millis(300)).await; // stands for a slow server
    let tx = ledger.begin().await?;
    tx.execute("REPLACE INTO progress VALUES (?1, ?2)", (feed, next))?;
    Ok(tx.commit().await?)
}
