//! The dedicated connection of a session lock, and the task that drives it.

use crate::{commit::warns_of_no_standby, error_text::said, pooler};
use leasehold_core::internal::sync::AbortOnDrop;
use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use tokio_postgres::{AsyncMessage, Client, Config, Error, Socket, tls::MakeTlsConnect, types::FromSqlOwned};

/// A connection that is closed when this is dropped.
pub(super) struct OpenSession {
    _driver: AbortOnDrop,
    pub(super) client: Client,
    /// The pid of the session's backend process.
    pub(super) backend: i32,
    /// Why the connection has ended, or `None` while it is open.
    end_reason_rx: watch::Receiver<Option<Arc<str>>>,
    /// Set by the driver task when the server warns that a commit has not reached its synchronous standby.
    is_unreplicated: Arc<AtomicBool>,
}

impl OpenSession {
    /// Connects, spawns the task that drives the connection, and asks for the id of the server's process.
    pub(super) async fn open<M>(config: &Config, tls: M) -> Result<Self, Error>
    where
        M: MakeTlsConnect<Socket>,
        M::Stream: Send + 'static,
    {
        let (client, mut connection) = config.connect(tls).await?;
        let (end_reason_tx, end_reason_rx) = watch::channel(None);
        let is_unreplicated = Arc::<AtomicBool>::default();
        let unreplicated_flag = is_unreplicated.clone();
        let driver = tokio::spawn(async move {
            let reason = loop {
                match poll_fn(|cx| connection.poll_message(cx)).await {
                    Some(Ok(AsyncMessage::Notice(notice))) if warns_of_no_standby(&notice) => {
                        unreplicated_flag.store(true, Ordering::Release);
                    }
                    Some(Ok(_)) => {}
                    Some(Err(error)) => break said(&error),
                    None => break "it was closed".to_owned(),
                }
            };
            end_reason_tx.send_replace(Some(reason.into()));
        });

        // The session is built before the query, so that a failure or cancellation aborts the driver task.
        let mut session = Self { _driver: driver.into(), client, backend: 0, end_reason_rx, is_unreplicated };
        session.backend = pooler::backend(&session.client).await?;
        Ok(session)
    }

    /// Runs a query, and returns the first column of its first row, or `T::default()` if there is no row.
    pub(super) async fn query_value<T: FromSqlOwned + Default>(&self, sql: &str) -> Result<T, Error> {
        let rows = self.client.query_typed(sql, &[]).await?;
        rows.first().map_or_else(|| Ok(T::default()), |row| row.try_get(0))
    }

    /// Returns whether a commit has stopped waiting for a synchronous standby. The server only warns of that.
    pub(super) fn is_unreplicated(&self) -> bool {
        self.is_unreplicated.load(Ordering::Acquire)
    }

    /// Returns why the connection has ended; `None` if it is open.
    pub(super) fn end_reason(&self) -> Option<Arc<str>> {
        self.end_reason_rx.borrow().clone()
    }

    /// Waits until the connection has ended, and returns the reason.
    pub(super) async fn closed(&self) -> Arc<str> {
        let mut end_reason_rx = self.end_reason_rx.clone();
        let reason = end_reason_rx.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| "its connection task has ended".into())
    }

    /// Makes the server keep this session while it is idle, but end it when this host has been unreachable
    /// for `silence`. Also turns the statement timeout off, makes commits durable, and enables the warnings
    /// that the driver task looks for.
    pub(super) async fn configure(&self, silence: Duration) -> Result<(), Error> {
        // Keepalives count in seconds. They are rounded up, because the lock must not be free before its
        // holder stops trusting it.
        let seconds = silence.as_millis().div_ceil(1_000);
        let ms = silence.as_millis();
        // The first probe is sent after about half of `silence`. If it and the next one are not answered,
        // the connection ends.
        let interval = (seconds / 4).max(1);
        let idle = seconds - 2 * interval;
        self.client
            .batch_execute(&format!(
                "SET idle_session_timeout = 0; SET statement_timeout = 0; SET tcp_keepalives_idle = {idle};
                 SET tcp_keepalives_interval = {interval}; SET tcp_keepalives_count = 2; \
                 SET tcp_user_timeout = {ms};
                 SET client_min_messages = warning"
            ))
            .await?;

        // A fencing token must be on disk before it is used.
        self.client
            .batch_execute(
                "SELECT set_config('synchronous_commit', 'on', false) \
                 WHERE current_setting('synchronous_commit') = 'off'",
            )
            .await?;

        // A session that waits for the lock does not notice on its own that its client is gone. Not every
        // system supports this check, so a failure is ignored.
        let _ = self.client.batch_execute("SET client_connection_check_interval = 1000").await;
        Ok(())
    }
}
