//! The connections for reading and changing entries.
//!
//! Requests on one connection are answered in order, so a request that waits for a row delays those after it. Requests
//! that never wait (renewals, reads) share a connection of their own. The others are for requests that may wait for up
//! to a second, and are used once there are leases to renew. Each connection is opened when it is needed.

use crate::{
    connection::{Backend, Connection, Values},
    error::{Fault, LOCK_TIMEOUT},
    server::Server,
    statements::{Effect, Statement},
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use leasehold_core::{
    backoff::Backoff,
    driver::{DriverError, link::backoff},
};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;
use tokio_postgres::Row;

/// The first and the longest pause between attempts to connect.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));
/// A further connection is opened only when this many requests wait for one another.
const FEW: usize = 8;
/// How often a request is repeated after the server rolled it back because of a conflict.
const CONFLICTS: u32 = 5;

/// An attempt to connect, and its result. It continues even if no caller waits for it.
type Connecting = Shared<BoxFuture<'static, Result<Arc<Connection>, DriverError>>>;

/// The connections of a store.
pub(crate) struct Pool {
    pub(crate) server: Arc<Server>,
    slots: Box<[Slot]>,
    /// Whether there are leases to renew.
    renews: AtomicBool,
    /// Held by the one statement that may wait for a lock on the connection of the renewals.
    guest: tokio::sync::Mutex<()>,
}

/// A slot for one connection.
pub(crate) struct Slot {
    // A std mutex, because it is never held across an await.
    present: Mutex<Present>,
}

struct Present {
    connecting: Option<Connecting>,
    /// The server process of a connection that did not answer. The next connection ends it.
    ghost: Option<Backend>,
    backoff: Backoff,
}

/// What the server answered.
pub(crate) struct Answer {
    pub(crate) rows: Vec<Row>,
    /// The error of an earlier attempt of the same request, which may have been carried out.
    pub(crate) earlier: Option<DriverError>,
}

impl Pool {
    pub(crate) fn new(server: Arc<Server>) -> Self {
        let slots = (0..server.config.connections).map(|_| Slot::new()).collect();
        Self { slots, server, renews: AtomicBool::new(false), guest: tokio::sync::Mutex::default() }
    }

    /// For requests that wait for no lock.
    pub(crate) fn quick(&self) -> &Slot {
        &self.slots[0]
    }

    /// For requests that may wait for a lock: the least busy connection.
    fn blocking(&self) -> &Slot {
        let quick = self.quick();
        // A process that only campaigns needs no second connection, because it has no renewals to delay. Hundreds of
        // hosts may do so in the same second.
        if !self.renews.load(Ordering::Relaxed) && quick.unanswered() < FEW {
            return quick;
        }
        self.slots.iter().skip(1).min_by_key(|slot| slot.unanswered()).unwrap_or(quick)
    }

    /// Runs a statement that may wait for a lock.
    pub(crate) async fn ask_blocking(
        &self,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Answer, DriverError> {
        let slot = self.blocking();
        // A login to a slow server takes many round trips: longer than one such statement could delay a renewal.
        let turn = async {
            sleep(LOCK_TIMEOUT).await;
            self.guest.lock().await
        };
        let (slot, _turn) = tokio::select! {
            biased;
            connected = slot.connection(&self.server) => {
                connected.map_err(|error| error.with_unknown(false))?;
                (slot, None)
            }
            turn = turn, if !std::ptr::eq(slot, self.quick()) => (self.quick(), Some(turn)),
        };
        self.ask(slot, statement, values).await
    }

    /// Runs one statement. If the connection ends, the statement is sent once more, unless that could carry it out
    /// twice.
    pub(crate) async fn ask(
        &self,
        slot: &Slot,
        statement: &Statement,
        values: Values<'_>,
    ) -> Result<Answer, DriverError> {
        self.ask_or_doubt(slot, statement, values, None).await
    }

    /// The same for requests that have no time to wait for a silent connection.
    pub(crate) async fn ask_or_doubt(
        &self,
        slot: &Slot,
        statement: &Statement,
        values: Values<'_>,
        patience: Option<Duration>,
    ) -> Result<Answer, DriverError> {
        if patience.is_some() {
            self.renews.store(true, Ordering::Relaxed);
        }
        let (mut earlier, mut is_second, mut conflicts) = (None, false, 0);
        loop {
            let connection = slot.connection(&self.server).await;
            // A later failure does not undo what an earlier attempt did.
            let blame = |error: DriverError, earlier: &Option<DriverError>| {
                let is_unknown = error.is_unknown() || earlier.is_some();
                error.with_unknown(is_unknown && statement.effect != Effect::None)
            };
            let answer = match connection {
                Ok(connection) => connection.query_or_doubt(statement, values, patience).await,
                Err(error) => return Err(blame(error.with_unknown(false), &earlier)),
            };
            let fault = match answer {
                Ok(rows) => return Ok(Answer { rows, earlier }),
                Err(fault) => fault,
            };
            if fault.is_conflict() && conflicts < CONFLICTS {
                conflicts += 1;
                continue;
            }
            // Servers close idle connections, which shows only at the next request. But after a timeout, the caller has
            // no time for a second one.
            let may_again = fault.ends_connection() && !matches!(fault, Fault::Silence(_)) && !is_second;
            if fault.ends_connection() {
                slot.leave();
            }
            let error = blame(fault.into(), &earlier);
            if !may_again || (statement.effect == Effect::Once && error.is_unknown()) {
                return Err(error);
            }
            is_second = true;
            earlier = Some(error).filter(DriverError::is_unknown);
        }
    }
}

impl Slot {
    fn new() -> Self {
        let backoff = backoff(PAUSES.0, PAUSES.1);
        Self { present: Mutex::new(Present { connecting: None, ghost: None, backoff }) }
    }

    fn present(&self) -> std::sync::MutexGuard<'_, Present> {
        // Each change is one assignment, so the value is consistent after a panic.
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unanswered(&self) -> usize {
        let present = self.present();
        let connection = present.connecting.as_ref().and_then(Shared::peek);
        connection.map_or(0, |made| made.as_ref().map_or(0, |connection| connection.unanswered()))
    }

    /// The server of its connection can no longer be used.
    fn leave(&self) {
        let mut present = self.present();
        // Keep a silent connection in mind, because its backend must be ended.
        if !matches!(present.connecting.as_ref().and_then(Shared::peek), Some(Ok(one)) if one.is_silent()) {
            present.connecting = None;
        }
    }

    /// Returns its connection, and opens one if there is none.
    pub(crate) fn connection(&self, server: &Arc<Server>) -> Connecting {
        let mut present = self.present();
        let mut pause = None;
        if let Some(connecting) = present.connecting.clone() {
            match connecting.peek() {
                None => return connecting,
                Some(Ok(connection)) if connection.is_usable() => return connecting,
                Some(Ok(connection)) => {
                    present.ghost = Some(connection.backend()).filter(|_| connection.is_silent());
                    present.backoff.reset();
                }
                Some(Err(_)) => pause = Some(present.backoff.next_delay()),
            }
        }
        let (server, ghost) = (server.clone(), present.ghost);
        let runtime = server.runtime.clone();
        let task = runtime.spawn(async move {
            if let Some(pause) = pause {
                sleep(pause).await;
            }
            server.connect(ghost, None).await.map_err(DriverError::from)
        });
        let ended =
            async { task.await.unwrap_or_else(|_| Err(leasehold_core::StoreErrorKind::Closed.into())) };
        let connecting = ended.boxed().shared();
        present.connecting = Some(connecting.clone());
        connecting
    }
}
