//! Lets the open sessions stand in for one that cannot log in, as on a server that is full, or behind a proxy
//! that drains.

use leasehold_core::{StoreError, StoreErrorKind, internal::link::first_ok};
use leasehold_postgres::{
    Config,
    extension::{self, Failure, Query},
};
use std::{
    ptr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio_postgres::{Row, error::Severity, types::ToSql};

/// How long a login may take before another session stands in.
const LOGIN_HEAD_START: Duration = Duration::from_secs(1);

/// A connection that is opened when it is needed, with what its requests have shown about it.
pub(super) struct Session {
    inner: extension::Session,
    /// Whether the latest request has left the connection open.
    is_open: AtomicBool,
    /// Whether another session has stood in for the latest request.
    has_stand_in: AtomicBool,
    /// Whether a statement has timed out, which closes the connection, and no later one has been answered.
    has_timed_out: AtomicBool,
}

impl Session {
    pub(super) fn new(config: &Config) -> Result<Self, StoreError> {
        extension::Session::new(config).map(Self::from_inner)
    }

    /// Like [`new`](Self::new), but waits for each response for `timeout`, whatever the address says.
    pub(super) fn with_response_timeout(config: &Config, timeout: Duration) -> Result<Self, StoreError> {
        extension::Session::with_response_timeout(config, timeout).map(Self::from_inner)
    }

    fn from_inner(inner: extension::Session) -> Self {
        Self { inner, is_open: false.into(), has_stand_in: false.into(), has_timed_out: false.into() }
    }

    pub(super) fn address(&self) -> Arc<str> {
        self.inner.address()
    }

    /// Whether the address has `migrate=true`.
    pub(super) fn migrates(&self) -> bool {
        self.inner.migrates()
    }

    /// Whether the session has lost its connection to a statement that timed out, and has no new one yet.
    pub(super) fn has_timed_out(&self) -> bool {
        self.has_timed_out.load(Relaxed)
    }

    /// Makes the next query open a new connection.
    pub(super) fn reconnect(&self) {
        self.is_open.store(false, Relaxed);
        self.inner.reconnect();
    }

    /// Sends a query once, and logs in first if necessary.
    pub(super) async fn query(
        &self,
        query: &Query,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        let result = self.inner.query(query, values).await;
        let is_open = match &result {
            Ok(_) => true,
            Err(Failure { refusal: Some(refusal), .. }) => refusal.parsed_severity() == Some(Severity::Error),
            Err(_) => false,
        };
        self.is_open.store(is_open, Relaxed);
        // A login that times out has a certain outcome.
        let is_timeout = result.as_ref().is_err_and(|failure| {
            failure.is_unknown && matches!(failure.error.kind(), StoreErrorKind::TimedOut(_))
        });
        if is_open || is_timeout {
            self.has_timed_out.store(is_timeout, Relaxed);
        }
        result
    }

    /// Returns the session for a request that is meant for this one. That is one of `candidates` if this one
    /// cannot log in, or is slow to. Prepared statements must not be sent there.
    ///
    /// The session that stands in must answer first, because it may have fallen silent unnoticed. The login
    /// goes on meanwhile.
    pub(super) async fn or_stand_in<'a>(&'a self, candidates: &[&'a Self]) -> Result<&'a Self, Failure> {
        if self.is_open.load(Relaxed) {
            return Ok(self);
        }
        let mut sessions = vec![self];
        sessions.extend(candidates.iter().copied().filter(|session| session.is_open.load(Relaxed)));
        if sessions.len() == 1 {
            return Ok(self);
        }

        let head_start = if self.has_stand_in.load(Relaxed) { Duration::ZERO } else { LOGIN_HEAD_START };
        let pings = sessions.into_iter().map(Self::ping).collect();
        // Each failure counts as a refusal, so that the first is reported: usually that of the login.
        let result = Box::pin(first_ok(head_start, pings, |_| true)).await.unwrap_or(Ok(self));
        self.has_stand_in.store(result.as_ref().is_ok_and(|session| !ptr::eq(*session, self)), Relaxed);
        // The caller's own request has not been sent.
        result.map_err(|failure| Failure { is_unknown: false, refusal: None, ..failure })
    }

    async fn ping(&self) -> Result<&Self, Failure> {
        self.query(&Query::new("SELECT".into(), &[], None), &[]).await?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use crate::database::{Database, Install, postgres::Postgres};
    use leasehold_testkit::{Proxy, postgres};

    #[tokio::test]
    async fn a_slow_background_statement_does_not_close_the_session_of_commits() {
        let server = postgres::Postgres::new().start().await.unwrap();
        Box::pin(Postgres::connect(&server.url(), Install::Always)).await.unwrap();
        let proxy = Proxy::start(server.addr()).await.unwrap();
        let url = format!("{}?response_timeout=3s", server.url_at(proxy.addr()));
        let database = Box::pin(Postgres::connect(&url, Install::Never)).await.unwrap();
        for session in [&database.reads, &database.commits] {
            assert!(session.ping().await.is_ok());
        }

        proxy.refuse();
        for _ in 0..3 {
            assert!(database.query("SELECT '' FROM pg_sleep(60)", &[]).await.is_err());
        }
        assert!(database.commits.ping().await.is_ok());
    }
}
