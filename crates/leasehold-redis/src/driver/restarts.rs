//! Gathers the evidence by which `trust.rs` judges a run of a server, and leaves evidence for other processes.
//!
//! The key `server` has the id of the first run that the store was opened on. A Cluster has no such key,
//! because it would be on only one of the servers.
//!
//! No write here may fail a request, because a user that only reads must be able to open the store.

use super::RedisDriver;
use crate::{
    diagnose::{self, Settings, is_denied_or_unsupported, parse_info},
    script::Request,
    trust::{Checker, Guard, Recorded, Run},
};
use futures_util::future::join;
use leasehold_core::{
    BootClock, Clock, Durability,
    driver::{DriverError, Key},
};
use redis::FromRedisValue;
use tokio::time::timeout;

/// The value of the key after a restart, which is the id of no run.
const RESTARTED: &str = "restarted";

impl RedisDriver {
    pub(super) async fn recorded_run(&self) -> Recorded {
        if self.client.is_cluster() {
            return Recorded::Unknown;
        }
        match self.try_query(redis::cmd("GET").arg(self.client.names().server()).into()).await {
            Some(Some(id)) => Recorded::Run(id),
            Some(None) => Recorded::Absent,
            None => Recorded::Unknown,
        }
    }

    /// Records the first run, and returns what the key says then. If the server relies on snapshots, it is asked
    /// for one, because by default it would take an hour to save the key, and a crash until then would leave no
    /// trace.
    pub(super) async fn record_first_run(&self, run: &Run, takes_snapshots: bool) -> Recorded {
        let mut set = redis::cmd("SET");
        match self.query::<Option<String>>(set.arg(self.client.names().server()).arg(&run.id).arg("NX")).await
        {
            Ok(Some(_)) => {
                if takes_snapshots && !run.has_log {
                    self.client.execute(redis::cmd("BGSAVE").arg("SCHEDULE")).await.ok();
                }
                Recorded::Run(run.id.clone())
            }
            // Another process was quicker, and may know of a restart.
            Ok(None) => self.recorded_run().await,
            Err(_) => Recorded::Absent,
        }
    }

    /// Learns the run of the server that has `key`. If that may have lost writes, tells later processes so,
    /// because an empty server would look new to them. A replica refuses that, so each call tries again.
    pub(super) async fn learn_run(&self, mut run: Run, key: &Key) {
        let id = run.id.clone();
        let mut recorded = Recorded::Unknown;
        if !self.trust.knows(&id) {
            (run.durability, recorded) = join(self.read_durability(&run, key), self.recorded_run()).await;
        }
        self.trust.learn(run, recorded);

        if !self.client.is_cluster() && self.trust.is_loss_unrecorded(&id) {
            let mut set = redis::cmd("SET");
            if self.client.execute(set.arg(self.client.names().server()).arg(RESTARTED)).await.is_ok() {
                self.trust.on_recorded(Recorded::Run(RESTARTED.to_owned()));
            }
        }
    }

    /// Makes the check that a script cannot make. Returns the run of the server that has `key`, unless `guard`
    /// accepts it, or the server does not name it.
    ///
    /// A check after each reconnection would not do. A proxy may keep the connection while its server restarts,
    /// and the client of a Cluster reconnects without a word.
    pub(super) async fn distrusted_run(&self, guard: &Guard, key: &Key) -> Result<Option<Run>, DriverError> {
        let request = Request::from(&mut redis::cmd("INFO")).at_server_of(&self.client.names().key(key));
        let sent_at = BootClock.now();
        let run = match self.query::<String>(request).await {
            Ok(info) => Run::read(&parse_info(&info), sent_at),
            // A proxy that has never answered `INFO` may close the connection at it.
            Err(error) if is_denied_or_unsupported(&error) || !self.trust.knows_any_run() => None,
            Err(error) => return Err(error.with_unknown(false)),
        };
        if run.is_none() {
            self.trust.leave_checks_to(Checker::Nobody);
        }
        Ok(run.filter(|run| !guard.accepts(run)))
    }

    /// Returns what the settings of the server that has `key` promise, or the weakest if they are hidden.
    async fn read_durability(&self, run: &Run, key: &Key) -> Durability {
        if !run.has_log {
            return Durability::Server;
        }
        let request = Request::from(redis::cmd("CONFIG").arg("GET").arg("*append*"));
        let settings = self.try_query::<Settings>(request.at_server_of(&self.client.names().key(key))).await;
        diagnose::durability(&settings.unwrap_or_default())
    }

    /// Returns `None` if the server refuses the request, or does not answer in time.
    async fn try_query<T: FromRedisValue>(&self, request: Request) -> Option<T> {
        timeout(self.client.config().limits.connect(1), self.query(request)).await.ok()?.ok()
    }
}
