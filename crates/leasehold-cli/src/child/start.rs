//! The start of a command, which may take any time: a fork on a busy host, or a program on a dead file system.

use super::{Child, Guard, Guarded, Keeper, Order, Terminal, cause, parent_death, trust};
use leasehold::store::{BootClock, Clock, Moment};
use rustix::io::Errno;
use std::{io, os::unix::process::CommandExt};

/// Why a command was not started.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct SpawnError {
    text: String,
    /// The error of the system.
    pub source: io::Error,
}

impl Child {
    /// Starts a command on the thread of `keeper`. `until` gives the lease's deadline, on [`BootClock`]. If that has
    /// passed, nothing is started, and the result is `None`. Dropping the future kills what was started.
    ///
    /// # Errors
    /// [`SpawnError`] if it could not be started; then nothing of it is left.
    pub async fn spawn(
        keeper: &Keeper,
        order: Order,
        terminal: Option<Terminal>,
        until: impl Fn() -> Moment,
    ) -> Result<Option<Self>, SpawnError> {
        let (reaper, scratch) = (keeper.reaper.clone(), order.scratch().map(ToOwned::to_owned));
        let start_guard = move || reaper.start_guard(scratch.as_deref()).inspect_err(warn_unguarded).ok();
        // A short health check needs no guard.
        let guard = if order.is_apart() { None } else { keeper.call(start_guard).await };
        let mut starting = Starting(guard.clone());
        // The guard gets its deadline before the command starts, because we may be paused at any point.
        if starting.send_deadline(until()).is_zero() {
            guard.inspect(Guard::dismiss);
            return Ok(None);
        }
        let sending = async {
            loop {
                tokio::time::sleep(trust::check_interval(starting.send_deadline(until()))).await;
            }
        };
        let here = keeper.clone();
        let started = tokio::select! {
            biased;
            started = keeper.call(move || Self::fork(here, &order, guard, terminal)) => started,
            never = sending => never,
        };
        starting.0 = None;
        started.map(Some)
    }

    fn fork(
        keeper: Keeper,
        order: &Order,
        guard: Option<Guard>,
        terminal: Option<Terminal>,
    ) -> Result<Self, SpawnError> {
        let mut command = order.command();
        parent_death::prepare_child(command.process_group(0), guard.clone(), order.other_user().cloned());
        let guard = Guarded::new(guard, order.scratch());
        let failed = |cause: String, source| {
            // The guard may know the group of a fork whose exec failed.
            guard.dismiss();
            SpawnError { text: format!("{}: {cause}", cause::shown(order.program())), source }
        };
        let relay = order
            .connect_streams(&mut command)
            .map_err(|error| failed(format!("its input or output cannot be set up: {error}"), error))?;
        let (group, state) = keeper.reaper.spawn(&mut command).map_err(|error| {
            let cause = match order.other_user() {
                Some(user) if Errno::from_io_error(&error) != Some(Errno::NOENT) => {
                    format!("it cannot be started as user {}: {error}", user.name)
                }
                _ => cause::cause(order.program(), &error),
            };
            failed(cause, error)
        })?;
        Ok(Self {
            group,
            state,
            keeper,
            terminal,
            guard,
            relay,
            stops_seen: 0,
            interrupts: 0,
            pause_asked: false,
        })
    }
}

/// The guard of a command that is being started. Only the guard knows the group so far, so only it can kill the group.
struct Starting(Option<Guard>);

impl Starting {
    /// Sends the deadline, and returns the time that is left.
    fn send_deadline(&self, until: Moment) -> std::time::Duration {
        if let Some(guard) = &self.0 {
            guard.set_deadline(until);
        }
        until.since(BootClock.now())
    }
}

impl Drop for Starting {
    fn drop(&mut self) {
        self.send_deadline(Moment::from_nanos(0));
    }
}

fn warn_unguarded(error: &io::Error) {
    tracing::warn!(%error, "no guard could be started: until one is, what the command starts will not be ended if this process is killed");
}
