//! Receives the changes of other processes through `LISTEN`, and polls for the end of their sessions.
//!
//! The connection listens to the channels of its topics, and holds their locks in shared mode, so that
//! writers know that there is a listener. Notifications can be missed if:
//!
//! - a write that began before the subscription has not committed yet;
//! - the connection goes through a pooler;
//! - the store is limited to one connection, or the server takes no further one;
//! - the server's notification queue is full.
//!
//! In these cases, the subscription reports [`Event::Missed`] after each *check* (a call of
//! [`Subscription::check`], once a second), so that the subscriber reads everything again. Otherwise it does
//! so every [`CHECKS_PER_FULL_READ`] checks.
//!
//! A *session* is an advisory lock that a process holds for as long as it runs. PostgreSQL sends no
//! notification when such a lock is released, which is why sessions are polled.

use crate::{
    channel,
    entry::request_index,
    error::Fault,
    pool::Pool,
    server::{Listener, Server},
    statements::{Effect, Statement},
};
use leasehold_core::{
    LeaseName, ReplicaId, StoreErrorKind, Verb,
    driver::{Collection, DriverError, Event, SessionId, Subscription, Topic},
};
use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Interval, MissedTickBehavior, interval, sleep},
};
use tokio_postgres::types::Type;

/// The pause before each attempt to take a channel's lock. A writer normally holds it for only one change.
const LOCK_RETRY_PAUSES_MS: [u64; 5] = [0, 1, 2, 5, 20];
/// The number of checks between unconditional [`Event::Missed`] reports. They are needed because a writer may
/// die after committing a change but before sending its notification.
const CHECKS_PER_FULL_READ: u32 = 10;
/// When the server's queue is this full, notifications may be refused.
const QUEUE_USAGE_LIMIT: f64 = 0.5;

/// A subscription to the changes of a [`PostgresDriver`](crate::PostgresDriver).
pub struct PostgresSubscription {
    server: Arc<Server>,
    listener: Listener,
    topics: BTreeSet<Topic>,
    /// The channels that the connection listens to.
    channels: BTreeSet<i32>,
    /// The channels whose lock is held.
    locked_channels: BTreeSet<i32>,
    /// The lock keys of the sessions whose end must be reported.
    sessions: Vec<i64>,
    poll_interval: Interval,
    /// The poll in progress. It is a task, because `next` may be dropped before a slow server answers.
    poll_task: JoinSet<Result<Option<SessionId>, Fault>>,
    /// The login for a connection of its own, while the subscription has to use one of the pool.
    login_task: JoinSet<Result<Listener, Fault>>,
    check_count: u32,
    /// Whether a change may have been missed and not reported yet.
    must_report_missed: bool,
}

impl PostgresSubscription {
    pub(crate) async fn open(pool: &Pool) -> Result<Self, DriverError> {
        let server = &pool.server;
        let mut login_task = JoinSet::new();
        let listener = match server.config.connections {
            // If the store may open only one connection, none is left for notifications.
            1 => Listener::without_notifications(pool.renewal_slot().connection(server).await?),
            _ => match server.listen().await {
                Ok(listener) => listener,
                Err(fault) => {
                    let error = DriverError::from(fault);
                    let Some(connection) = pool.open_connection() else { return Err(error) };
                    let error = error.into_store_error(Verb::Connect, &server.config.address(), None);
                    tracing::warn!(%error, "could not open a connection for notifications; polling until that works");
                    start_login(&mut login_task, server);
                    Listener::without_notifications(connection)
                }
            },
        };
        let mut poll_interval = interval(server.config.session_poll);
        poll_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            server: server.clone(),
            listener,
            topics: BTreeSet::new(),
            channels: BTreeSet::new(),
            locked_channels: BTreeSet::new(),
            sessions: Vec::new(),
            poll_interval,
            poll_task: JoinSet::new(),
            login_task,
            check_count: 0,
            must_report_missed: false,
        })
    }

    /// Whether a change may happen without a notification.
    fn may_miss_changes(&self) -> bool {
        !self.listener.is_session || self.locked_channels != self.channels
    }

    /// Calls the advisory lock or unlock `function` on each channel. Returns the channels for which it
    /// succeeded.
    async fn call_lock_function(&self, function: &str, channels: &[i32]) -> Result<Vec<i32>, Fault> {
        let class = channel::lock_class(self.server.config.schema());
        let sql = format!(
            "SELECT a.place, a.channel FROM pg_catalog.unnest($1) WITH ORDINALITY AS a (channel, place) \
             WHERE pg_catalog.{function}({class}, a.channel)"
        );
        let statement = Statement {
            sql,
            types: vec![Type::INT4_ARRAY],
            prepared_index: None,
            effect: Effect::Idempotent,
        };
        let rows = self.listener.connection.query(&statement, &[&channels]).await?;
        let indexes = rows.iter().map(request_index).collect::<Result<Vec<_>, _>>()?;
        Ok(indexes.into_iter().filter_map(|index| channels.get(index).copied()).collect())
    }

    /// Tries a few times to take the missing channel locks. Those that stay unavailable are tried again at
    /// the next check.
    async fn lock_missing(&mut self) -> Result<(), Fault> {
        for pause in LOCK_RETRY_PAUSES_MS {
            let unlocked_channels: Vec<i32> =
                self.channels.difference(&self.locked_channels).copied().collect();
            if unlocked_channels.is_empty() {
                break;
            }
            if pause > 0 {
                sleep(Duration::from_millis(pause)).await;
            }
            let locked_channels =
                self.call_lock_function("pg_try_advisory_lock_shared", &unlocked_channels).await?;
            self.locked_channels.extend(locked_channels);
        }
        Ok(())
    }

    /// Listens to and locks the channels that the topics need, and releases all others.
    async fn sync_channels(&mut self) -> Result<(), Fault> {
        let needed_channels: BTreeSet<i32> = self.topics.iter().flat_map(channel::for_topic).collect();
        let schema = self.server.config.schema().clone();
        let commands = |command: &str, channels: &[i32]| {
            channels
                .iter()
                .map(|number| format!("{command} \"{}\";", channel::name(&schema, *number)))
                .collect::<String>()
        };

        let new_channels: Vec<i32> = needed_channels.difference(&self.channels).copied().collect();
        if !new_channels.is_empty() {
            // A writer that has found no listener holds the channel's lock until it commits, and sends no
            // notification. Taking the lock first ensures that the subscriber's next read sees that change.
            self.channels.extend(&new_channels);
            self.lock_missing().await?;
            self.listener.connection.execute(&commands("LISTEN", &new_channels)).await?;
        }

        let stale_channels: Vec<i32> = self.channels.difference(&needed_channels).copied().collect();
        if !stale_channels.is_empty() {
            self.listener.connection.execute(&commands("UNLISTEN", &stale_channels)).await?;
            let locked_channels: Vec<i32> = stale_channels
                .iter()
                .filter(|number| self.locked_channels.contains(number))
                .copied()
                .collect();
            self.call_lock_function("pg_advisory_unlock_shared", &locked_channels).await?;
            for number in &stale_channels {
                self.channels.remove(number);
                self.locked_channels.remove(number);
            }
        }
        Ok(())
    }

    /// Returns the event, unless it concerns an entry outside the subscribed topics.
    fn filter_event(&self, event: Event) -> Option<Event> {
        let (Event::Changed(key, _) | Event::Touched(key)) = &event else { return Some(event) };
        let topic = match key.collection {
            Collection::Lease if self.topics.contains(&Topic::Leases) => Topic::Leases,
            Collection::Lease => Topic::Lease(LeaseName::from_stored(key.group.clone()).ok()?),
            _ => Topic::Messages(ReplicaId::from_stored(key.group.clone()).ok()?),
        };
        if self.topics.contains(&topic) { Some(event) } else { None }
    }

    /// Moves to a connection of its own if that login has succeeded, and repeats it if it has failed.
    async fn follow_login(&mut self) -> Result<(), Fault> {
        match self.login_task.try_join_next() {
            None => {}
            Some(Ok(Ok(listener))) => {
                self.listener = listener;
                if self.listener.is_session {
                    self.sync_channels().await?;
                }
                self.must_report_missed = true;
            }
            Some(_) => start_login(&mut self.login_task, &self.server),
        }
        Ok(())
    }

    /// Spawns a query for a watched session that has ended.
    fn start_poll(&mut self) {
        let server = self.server.clone();
        let connection = self.listener.connection.clone();
        let sessions = self.sessions.clone();
        self.poll_task.spawn(async move {
            let rows = connection.query(&server.statements.ended_sessions, &[&sessions]).await?;
            let ended_session: Option<i64> = rows.first().map(|row| row.try_get(0)).transpose()?;
            Ok(ended_session.map(|session| session.to_string().into()))
        });
    }
}

fn start_login(login_task: &mut JoinSet<Result<Listener, Fault>>, server: &Arc<Server>) {
    let server = server.clone();
    login_task.spawn(async move { server.listen().await });
}

impl Subscription for PostgresSubscription {
    async fn update(&mut self, add: &[Topic], remove: &[Topic]) -> Result<(), DriverError> {
        self.topics.extend(add.iter().cloned());
        self.topics.retain(|topic| !remove.contains(topic));
        let session_key = |topic: &Topic| match topic {
            Topic::Session(session) => session.parse().ok(),
            _ => None,
        };
        self.sessions = self.topics.iter().filter_map(session_key).collect();
        // `LISTEN` and the channels' locks need a dedicated connection that stays on one server process.
        if self.listener.is_session {
            self.sync_channels().await?;
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Event, DriverError> {
        loop {
            if self.must_report_missed {
                self.must_report_missed = false;
                return Ok(Event::Missed);
            }
            tokio::select! {
                notification = self.listener.notifications.recv() => {
                    let Some(notification) = notification else {
                        return Err(StoreErrorKind::Unreachable.into());
                    };
                    let event = channel::decode(notification.payload());
                    if let Some(event) = event.and_then(|event| self.filter_event(event)) {
                        return Ok(event);
                    }
                }
                _ = self.poll_interval.tick(), if !self.sessions.is_empty() && self.poll_task.is_empty() => {
                    self.start_poll();
                }
                Some(Ok(ended_session)) = self.poll_task.join_next() => {
                    if let Some(session) = ended_session? {
                        return Ok(Event::SessionEnded(session));
                    }
                }
            }
        }
    }

    async fn check(&mut self) -> Result<(), DriverError> {
        self.follow_login().await?;
        let rows = self.listener.connection.query(&self.server.statements.check, &[]).await?;
        let usage: f64 = rows.first().map_or(Ok(0.0), |row| row.try_get(0)).map_err(Fault::from)?;
        let may_have_missed = self.may_miss_changes();
        if may_have_missed && self.listener.is_session {
            self.lock_missing().await?;
        }

        self.check_count += 1;
        let is_queue_filling_up = usage > QUEUE_USAGE_LIMIT;
        let is_full_read_due = self.check_count.is_multiple_of(CHECKS_PER_FULL_READ);
        self.must_report_missed |= may_have_missed || is_queue_filling_up || is_full_read_due;
        Ok(())
    }
}

impl fmt::Debug for PostgresSubscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresSubscription({})", self.server.config.address())
    }
}
