//! `elect --drain`: the time that commands get to finish after TERM, when their lease is given up
//! voluntarily.
//!
//! A drain comes before the usual stop sequence of TERM, grace period and KILL. The lease is renewed
//! meanwhile. The guard process knows nothing of a drain, and still kills the command at the lease's
//! deadline.
//!
//! `leasehold handoff` runs in another process, and must allow for the leader's drain. So each replica
//! announces the length of its drain in a *roster*, a list in the store whose entries expire.

use crate::{say, session::Session, signals::Signals, systemd};
use leasehold::{LeaseName, Node, ReplicaId, RosterEntry};
use leasehold_core::{AttemptId, Candidacy, StoreError};
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::{sync::watch, task::JoinSet, time::sleep};

/// How long a process that was told to stop looks for successors before it drains anyway. Otherwise
/// [`Node::shutdown`] could spend up to half of its timeout on the search.
const SUCCESSOR_SEARCH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the announcement of a drain lasts without a refresh. It is long, because an outdated one does no
/// harm.
const ANNOUNCEMENT_TTL: Duration = Duration::from_mins(1);
/// The delay before retrying a failed announcement. It is short, because a handoff may be asked for at any
/// time.
const ANNOUNCEMENT_RETRY: Duration = Duration::from_secs(1);
/// How many bytes of the hash of a replica's id are in the name of its roster.
const ROSTER_HASH_BYTES: usize = 16;

/// The stages of this process's shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Running,
    /// The process looks for successors. Each command drains as soon as it has one.
    Searching,
    /// The search has timed out, so commands drain even without a successor.
    Draining,
    /// No command is left, the drain has timed out, the node has shut down, or a second signal has arrived.
    Over,
}

/// The drain of this process. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Drain {
    /// The value of `--drain`.
    limit: Duration,
    /// Each running command has a receiver.
    stage: watch::Sender<Stage>,
}

/// One running command's handle to the [`Drain`]. The drain ends early once all handles are dropped.
pub(super) struct CommandDrain {
    pub(super) limit: Duration,
    stage: watch::Receiver<Stage>,
}

/// Tells `leasehold handoff` how long the commands of this replica may take to end, until it is dropped.
pub(crate) struct Announcement {
    _task: JoinSet<()>,
}

impl Drain {
    pub(crate) fn new(limit: Duration) -> Self {
        Self { limit, stage: watch::Sender::new(Stage::Running) }
    }

    /// Returns the handle for one command. [`run`](Self::run) counts that command as running until the handle
    /// is dropped.
    pub(super) fn register_command(&self) -> CommandDrain {
        CommandDrain { limit: self.limit, stage: self.stage.subscribe() }
    }

    /// Spawns a task that publishes how long this replica's commands may take to end, and retries on failure.
    /// The field `priority` of the roster entry carries that time: the drain plus the grace period, in
    /// seconds.
    pub(crate) fn announce(&self, session: &Session, node: &Node, grace: Duration) -> Announcement {
        let entry = Candidacy {
            name: roster_name(node.replica()),
            replica: node.replica().clone(),
            id: AttemptId::random(),
            priority: i32::try_from((self.limit + grace).as_secs()).unwrap_or(i32::MAX),
        };
        let ttl = ANNOUNCEMENT_TTL.max(session.store.capabilities().min_ttl);
        let node = node.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            loop {
                match RosterEntry::announce(&node, entry.clone(), ttl).await {
                    // Keep the entry alive until the task is aborted.
                    Ok(_entry) => std::future::pending().await,
                    Err(error) => {
                        tracing::debug!(%error, "the drain could not be announced");
                    }
                }
                sleep(ANNOUNCEMENT_RETRY).await;
            }
        });
        Announcement { _task: task }
    }

    /// Returns how long the commands of `replica` may take to end. It is zero if that replica has announced
    /// no drain.
    pub(crate) async fn announced_by(session: &Session, replica: &ReplicaId) -> Result<Duration, StoreError> {
        let entries = session.handle.candidates(&roster_name(replica)).await?;
        let seconds = entries.iter().filter_map(|entry| u64::try_from(entry.priority).ok()).max();
        Ok(Duration::from_secs(seconds.unwrap_or(0)))
    }

    /// Drains the running commands, and prevents new ones from starting. Returns at once if none is running.
    ///
    /// Otherwise it extends systemd's stop timeout, begins to shut the node down, and waits until the
    /// commands have exited, the drain times out, or a second termination signal arrives. `stop_time` is the
    /// time that a command needs after its drain.
    ///
    /// The caller then shuts the node down with its usual limit, so that an unreachable store cannot delay
    /// the exit for the whole drain period.
    pub(crate) async fn run(&self, node: &Node, stop_time: Duration, signals: &mut Signals) {
        self.stage.send_replace(Stage::Searching);
        let has_running_commands = !self.stage.is_closed();
        if has_running_commands {
            let within = SUCCESSOR_SEARCH_TIMEOUT + self.limit + stop_time;
            say::to_a_person(
                "draining: running commands get TERM and may finish; another TERM or INT ends them",
            );
            systemd::extend_stop_timeout(within);
            let drain_timer = async {
                sleep(SUCCESSOR_SEARCH_TIMEOUT).await;
                self.stage.send_replace(Stage::Draining);
                sleep(self.limit + stop_time).await;
            };
            // A command runs for as long as this waits, so only INT and TERM are meant for this process.
            let is_command_running = || true;
            tokio::select! {
                biased;
                // The shutdown goes on in the background if another branch wins. Its limit is doubled,
                // because the library may spend half of it on the search for successors.
                _ = node.shutdown(within * 2) => {}
                () = drain_timer => {}
                () = self.stage.closed() => {}
                _ = signals.next_end_beside(is_command_running) => {}
            }
        }
        self.stage.send_replace(Stage::Over);
    }
}

impl CommandDrain {
    /// Returns whether the process was told to stop, so that no command may start.
    pub(super) fn is_stopping(&self) -> bool {
        *self.stage.borrow() > Stage::Running
    }

    /// Completes when the command must begin to drain, even without a successor.
    pub(super) async fn wait_for_start(&self) {
        self.wait_for_stage(Stage::Draining).await;
    }

    /// Completes when the drain is over, whether or not the command has exited.
    pub(super) async fn wait_for_end(&self) {
        self.wait_for_stage(Stage::Over).await;
    }

    async fn wait_for_stage(&self, stage: Stage) {
        // This cannot fail, because the command's runner has a sender.
        self.stage.clone().wait_for(|current| *current >= stage).await.ok();
    }
}

/// Returns the roster `drain~HASH` of a replica. This is a stored format. The id is hashed, because it may be
/// as long as the longest valid lease name.
fn roster_name(replica: &ReplicaId) -> LeaseName {
    let hash: String = Sha256::digest(replica.as_str())[..ROSTER_HASH_BYTES]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    LeaseName::new(format!("drain~{hash}")).expect("a short name")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash is the first half of what `printf one | sha256sum` prints.
    #[test]
    fn the_name_of_the_roster_never_changes() {
        assert_eq!(
            roster_name(&ReplicaId::new("one").unwrap()).as_str(),
            "drain~7692c3ad3540bb803c020b3aee66cd88"
        );
    }
}
