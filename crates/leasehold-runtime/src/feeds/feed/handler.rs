//! The user's part of a consumer.

use crate::BoxError;
use leasehold_core::feed::Record;

/// What a [`Consumer`](super::Consumer) does with its records. Only [`write`](Self::write) is required.
///
/// * `Tx` is the transaction of your database, such as `leasehold::fence::sqlx::Transaction`.
/// * `Value` is that of your [`Source`](super::Source).
/// * `Work` is what one batch passes from `prepare` over `write` to `committed`.
///
/// A batch is never empty. If `prepare`, `write` or the commit fails, panics or exceeds the
/// [timeout](super::Consumer::timeout), its `Work` is dropped, and its records come again in smaller batches.
/// The text of the error is logged, and stored in the offset's row, so keep secrets out of it.
///
/// Return the errors of your database's client, or keep them as the source of yours. The consumer then notices if a
/// migration has outdated a prepared statement, and repeats the batch on another connection without a stall.
///
/// A transaction that loses its connection, or whose commit has an unknown outcome, counts as a fault of the
/// database, and never of the record. After ten such attempts in a row, the stall's error has the offset that passes
/// over a record which ends its own session.
#[diagnostic::on_unimplemented(message = "`{Self}` does not handle records of `{Value}` in a `{Tx}`")]
pub trait Handler<Tx: Send, Value: Sync, Work: Default + Send = ()>: Send + Sync + 'static {
    /// Runs first, without a transaction or a connection. Call actors and other services here.
    ///
    /// Its effects can repeat, even after those of later records, and a replica that was paused can cause them
    /// beside its successor. So give each an idempotency key, such as an id in the record. Do not use the
    /// offset, whose text may differ between two reads.
    fn prepare(&self, records: &[Record<Value>]) -> impl Future<Output = Result<Work, BoxError>> + Send {
        let _ = records;
        async { Ok(Work::default()) }
    }

    /// Sends the statements of a batch, in the transaction that also stores its offset.
    ///
    /// Wait for nothing but the database here. An actor that needs a connection of the same pool would wait for
    /// yours. Do not send `COMMIT` or `ROLLBACK`; savepoints are fine.
    fn write(
        &self,
        tx: &mut Tx,
        records: &[Record<Value>],
        work: &mut Work,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Runs after the commit, even if its response was lost. Change memory and publish events here.
    ///
    /// It is missed if the consumer is killed first, as in a crash, or if the offset is moved while the response
    /// is missing; `resume` then follows. It repeats only if the offset goes back, by a rewind
    /// or by a failover that loses commits. If it fails, the consumer ends with that error.
    fn committed(&mut self, work: Work) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = work;
        async { Ok(()) }
    }

    /// Aligns your memory with the database, which has the records up to `offset`, or none if that is `None`.
    ///
    /// It runs before the first batch, and again whenever anything but this consumer has moved the offset. That
    /// may be backwards, and the result of a warm-up may be ahead of the database too. So compare or reload,
    /// and do not only catch up. A failure stalls the partition, and the call is repeated.
    ///
    /// Like [`write`](Self::write), it holds a connection, and so must not wait for an actor that needs one.
    fn resume(
        &mut self,
        tx: &mut Tx,
        offset: Option<&str>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = (tx, offset);
        async { Ok(()) }
    }
}
