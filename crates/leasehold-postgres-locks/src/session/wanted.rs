//! The settings of a session lock, and how it is acquired.

use super::{NotLocked, SessionLock, SessionLost, open::OpenSession, trust_deadline};
use crate::{Connector, key::Key, pooler::is_one_session};
use leasehold_core::{BootClock, Clock, Fence};
use std::{sync::atomic::AtomicU64, time::Duration};
use tokio::time::timeout;
use tokio_postgres::{Config, Socket, error::SqlState, tls::MakeTlsConnect};

/// The shortest [session timeout](WantedLock::silence). The timeout relies on TCP keepalives, which have a
/// resolution of one second.
pub const MIN_SILENCE: Duration = Duration::from_secs(4);

/// The longest [session timeout](WantedLock::silence).
pub const MAX_SILENCE: Duration = Duration::from_secs(60 * 60);

const DEFAULT_SILENCE: Duration = Duration::from_secs(10);

/// The timeout of each step of the acquisition, except the wait for the lock itself. Logins use the
/// configured `connect_timeout` instead, if that is longer.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of each wait inside the pooler check. It is a fraction of a step, so that the check can repeat
/// a wait and still report the pooler before its caller times out.
const POOLER_PROBE_TIMEOUT: Duration = Duration::from_millis(2500);

/// A builder for a [`SessionLock`], whose documentation has an example.
#[derive(Debug, Clone)]
#[must_use = "nothing is locked before `take`"]
pub struct WantedLock {
    key: Key,
    /// How long to wait for the lock, or `None` to try it once.
    wait: Option<Duration>,
    silence: Duration,
}

impl WantedLock {
    /// Creates the settings for the exclusive lock of `key`. By default, it waits for
    /// [`DEFAULT_WAIT`](crate::DEFAULT_WAIT), and has a [session timeout](Self::silence) of 10 s.
    pub fn new(key: impl Into<Key>) -> Self {
        Self { key: key.into(), wait: Some(crate::DEFAULT_WAIT), silence: DEFAULT_SILENCE }
    }

    /// Sets how long the server waits for the lock. `wait` is clamped to between 1 ms and
    /// [`MAX_WAIT`](crate::MAX_WAIT).
    pub fn within(mut self, wait: Duration) -> Self {
        self.wait = Some(wait.clamp(Duration::from_millis(1), crate::MAX_WAIT));
        self
    }

    /// Tries to acquire the lock once, without waiting.
    pub const fn try_once(mut self) -> Self {
        self.wait = None;
        self
    }

    /// Sets the session timeout: how long this host may be unreachable before the server frees the lock.
    ///
    /// The value must be between [`MIN_SILENCE`] and [`MAX_SILENCE`], or [`take`](Self::take) fails.
    /// [`SessionLock::lost`] confirms the lock three times per timeout, such as every 10 s for a timeout of
    /// 30 s.
    pub const fn silence(mut self, silence: Duration) -> Self {
        self.silence = silence;
        self
    }

    /// Like [`Self::take`], but gets the connection settings from a store's configuration.
    ///
    /// # Errors
    /// [`NotLocked`] with the reason.
    pub async fn open(&self, config: &impl Connector) -> Result<SessionLock, NotLocked> {
        let (server, tls) = config.connector().map_err(NotLocked::Config)?;
        self.take(&server, tls).await
    }

    /// Opens a connection and acquires the lock. A second connection is opened briefly to detect poolers.
    ///
    /// Dropping the future closes the connection. If the server grants the lock at that moment, it releases
    /// the lock again within a second.
    ///
    /// # Errors
    /// [`NotLocked`] with the reason.
    pub async fn take<M>(&self, config: &Config, tls: M) -> Result<SessionLock, NotLocked>
    where
        M: MakeTlsConnect<Socket> + Clone,
        M::Stream: Send + 'static,
    {
        if !(MIN_SILENCE..=MAX_SILENCE).contains(&self.silence) {
            return Err(NotLocked::Silence(self.silence));
        }

        let login_timeout = STEP_TIMEOUT.max(config.get_connect_timeout().copied().unwrap_or_default());
        let session = self.with_timeout(login_timeout, self.connect_to_primary(config, tls.clone())).await?;
        // The second connection is opened before the pooler check, so that a slow login is not taken for a
        // pooler.
        let probe = self
            .with_timeout(login_timeout, async {
                OpenSession::open(config, tls).await.map_err(|error| self.postgres_error(error))
            })
            .await?;
        // This covers two steps: the pooler check and the session's settings.
        self.with_timeout(2 * STEP_TIMEOUT, self.check_and_configure(&session, probe)).await?;

        self.lock(&session).await?;
        let sent_at = BootClock.now();
        let fence = self.with_timeout(STEP_TIMEOUT, self.issue_fence(&session)).await?;
        let lock = SessionLock {
            session,
            key: self.key.clone(),
            fence,
            silence: self.silence,
            trusted_until: AtomicU64::new(trust_deadline(sent_at, self.silence).as_nanos()),
        };

        // Confirm that the session still holds the lock before the caller relies on it.
        lock.prove().await.map_err(to_acquire_error)?;
        Ok(lock)
    }

    /// Runs one step of the acquisition, and fails with [`NotLocked::TimedOut`] after `within`.
    async fn with_timeout<T>(
        &self,
        within: Duration,
        step: impl Future<Output = Result<T, NotLocked>>,
    ) -> Result<T, NotLocked> {
        timeout(within, step)
            .await
            .unwrap_or_else(|_| Err(NotLocked::TimedOut { key: self.key.clone(), within }))
    }

    fn postgres_error(&self, error: tokio_postgres::Error) -> NotLocked {
        NotLocked::Postgres { key: self.key.clone(), error }
    }

    /// Opens a session, and refuses it if the server is a standby.
    async fn connect_to_primary<M>(&self, config: &Config, tls: M) -> Result<OpenSession, NotLocked>
    where
        M: MakeTlsConnect<Socket>,
        M::Stream: Send + 'static,
    {
        let session = OpenSession::open(config, tls).await.map_err(|error| self.postgres_error(error))?;
        let is_standby: bool = session
            .query_value("SELECT pg_is_in_recovery()")
            .await
            .map_err(|error| self.postgres_error(error))?;
        if is_standby {
            return Err(NotLocked::Standby { key: self.key.clone() });
        }
        Ok(session)
    }

    /// Uses the second connection, `probe`, to check that no pooler shares `session`, and then configures the
    /// session.
    async fn check_and_configure(&self, session: &OpenSession, probe: OpenSession) -> Result<(), NotLocked> {
        let is_dedicated =
            is_one_session(&session.client, session.backend, &probe.client, POOLER_PROBE_TIMEOUT)
                .await
                .map_err(|error| self.postgres_error(error))?;
        if !is_dedicated {
            return Err(NotLocked::Pooled { key: self.key.clone() });
        }
        session.configure(self.silence).await.map_err(|error| self.postgres_error(error))
    }

    /// Tries the lock once, and then waits for it in the server's queue if that is configured.
    async fn lock(&self, session: &OpenSession) -> Result<(), NotLocked> {
        let args = self.key.args();
        let try_lock = self.with_timeout(STEP_TIMEOUT, async {
            session
                .query_value::<bool>(&format!("SELECT pg_try_advisory_lock({args})"))
                .await
                .map_err(|error| self.postgres_error(error))
        });
        if try_lock.await? {
            return Ok(());
        }

        let busy = |waited| NotLocked::Busy { key: self.key.clone(), waited };
        let Some(wait) = self.wait else { return Err(busy(Duration::ZERO)) };
        let statement = format!("SET lock_timeout = {}; SELECT pg_advisory_lock({args})", wait.as_millis());
        let wait_for_lock = self.with_timeout(wait.saturating_add(STEP_TIMEOUT), async {
            session.client.batch_execute(&statement).await.map_err(|error| match error.code() {
                Some(code) if *code == SqlState::LOCK_NOT_AVAILABLE => busy(wait),
                _ => self.postgres_error(error),
            })
        });
        wait_for_lock.await
    }

    /// Issues a fencing token, which is the id of a new transaction. Later ids are higher even after a
    /// restart, because the transaction writes a record to disk.
    async fn issue_fence(&self, session: &OpenSession) -> Result<Fence, NotLocked> {
        let transaction_id: i64 = session
            .query_value(
                "SELECT pg_current_xact_id()::text::bigint, pg_logical_emit_message(true, 'leasehold', '')",
            )
            .await
            .map_err(|error| self.postgres_error(error))?;
        if session.is_unreplicated() {
            return Err(NotLocked::Unreplicated { key: self.key.clone() });
        }
        Fence::new(transaction_id.unsigned_abs()).map_err(NotLocked::Fence)
    }
}

/// Converts the failure of a new lock's first confirmation to an error of the acquisition.
fn to_acquire_error(lost: SessionLost) -> NotLocked {
    match lost {
        SessionLost::Failed { key, error } => NotLocked::Postgres { key, error },
        SessionLost::Silent { key, silence } => NotLocked::TimedOut { key, within: silence },
        SessionLost::Ended { .. } => NotLocked::Lost(lost),
        // We have not unlocked it, so a missing lock also means that the session is shared.
        SessionLost::Pooled { key } | SessionLost::Unlocked { key } => NotLocked::Pooled { key },
    }
}
