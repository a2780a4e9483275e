//! Leaves evidence by which a process that is new can tell a restarted server from a fresh one.
//!
//! The key `server` has the id of the first run that the store was opened on. A Cluster has no such key,
//! because it would be on only one of the servers.
//!
//! Nothing here may fail a request, because a user that only reads must be able to open the store.

use super::RedisDriver;
use crate::trust::Run;
use tokio::time::timeout;

/// The value of the key after a restart, which is the id of no run.
const RESTARTED: &str = "restarted";

/// What the key `server` says.
pub(super) enum Recorded {
    Run(String),
    Absent,
    Unknown,
}

impl RedisDriver {
    pub(super) async fn recorded_run(&self) -> Recorded {
        if self.client.is_cluster() {
            return Recorded::Unknown;
        }
        let mut get = redis::cmd("GET");
        let reading = self.query(get.arg(self.client.names().server()));
        match timeout(self.client.config().limits.connect(1), reading).await {
            Ok(Ok(Some(id))) => Recorded::Run(id),
            Ok(Ok(None)) => Recorded::Absent,
            _ => Recorded::Unknown,
        }
    }

    /// Records the first run. If the server relies on snapshots, it is asked for one, because by default it
    /// would take an hour to save the key, and a crash until then would leave no trace.
    pub(super) async fn record_first_run(&self, run: &Run, takes_snapshots: bool) {
        let mut set = redis::cmd("SET");
        let result =
            self.query::<Option<String>>(set.arg(self.client.names().server()).arg(&run.id).arg("NX")).await;
        if matches!(result, Ok(Some(_))) && takes_snapshots && !run.has_log {
            self.client.execute(redis::cmd("BGSAVE").arg("SCHEDULE")).await.ok();
        }
    }

    /// Tells later processes of a restart, which may have left the server empty.
    pub(super) async fn record_restart(&self) {
        if !self.client.is_cluster() {
            self.client
                .execute(redis::cmd("SET").arg(self.client.names().server()).arg(RESTARTED))
                .await
                .ok();
        }
    }
}
