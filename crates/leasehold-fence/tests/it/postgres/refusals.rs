//! A writer learns of each refusal once.

use super::{
    fenced::{fence, invoices},
    support::{client, server, with_roles},
};
use leasehold_fence::{
    Fence, FencedError, Lost, Mark, Stale, Writer,
    postgres::{FenceColumn, FenceTrigger, TableName, accept, write},
};
use std::{sync::Mutex, time::Duration};
use tokio_postgres::types::Type;

#[derive(Default)]
struct Recorder(Mutex<Vec<(Mark, Stale)>>);

impl Writer for Recorder {
    fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
        Ok((fence(7), Some(Duration::from_secs(180))))
    }

    fn refused(&self, mark: &Mark, stale: Stale) {
        self.0.lock().unwrap().push((mark.clone(), stale));
    }
}

impl Recorder {
    #[track_caller]
    fn assert_told_once(&self, result: Result<(), FencedError>) {
        let Err(FencedError::Stale(stale)) = result else { panic!("{result:?}") };
        assert_eq!(std::mem::take(&mut *self.0.lock().unwrap()), [(invoices(), stale)]);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn each_adapter_tells_its_writer_of_a_refusal_once() {
    const LATE: &str = "SELECT leasehold.fenced('invoices', 'it''s a run', 7)";
    let server = server().await;
    with_roles(&server).sql("CREATE TABLE shard AS SELECT 1 AS id, 8::bigint AS fence");
    let mut db = client(&server.url()).await;
    let writer = &Recorder::default();
    let mark = invoices();
    let other = Mark::new("refunds", mark.lease.as_str()).unwrap();
    write(&mut db, &mark, writer, async |tx| tx.batch_execute("").await).await.unwrap();
    accept(&db, &mark, fence(8)).await.unwrap();

    writer.assert_told_once(accept(&db, &mark, writer).await);
    for outer in [&mark, &other, &other] {
        writer.assert_told_once(write(&mut db, outer, writer, async |tx| tx.batch_execute(LATE).await).await);
    }
    writer.assert_told_once(write(&mut db, &other, writer, async |tx| accept(tx, &mark, writer).await).await);
    let table = TableName::new("shard").unwrap();
    let column = FenceColumn::new(&table, &"id".try_into().unwrap(), &"fence".try_into().unwrap());
    writer.assert_told_once(column.accept(&db, &mark, &1, Type::INT4, writer).await);
    writer.assert_told_once(FenceTrigger::new(table, invoices()).present(&db, writer).await);
    #[cfg(feature = "sqlx")]
    for outer in [&mark, &other] {
        let db = super::support::database(&server.url());
        let late = async |tx: &mut sqlx::PgConnection| sqlx::Executor::execute(tx, LATE).await.map(drop);
        writer.assert_told_once(db.write(outer, writer, late).await);
        writer.assert_told_once(db.write(outer, writer, async |tx| db.accept(tx, &mark, writer).await).await);
    }
}
