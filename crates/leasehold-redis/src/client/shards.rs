//! Detects whether an address leads to one server, or to a proxy with several servers behind it.
//!
//! A Cluster refuses a script with keys of several slots. But a proxy such as Envoy sends a script to the
//! server of its first key, where the other keys look absent. The driver therefore passes the keys of several
//! leases to one script only if it knows that there is a single server.
//!
//! A *probe* finds that out by reading one key through many scripts. It takes more commands than a
//! short-lived process otherwise sends, and some services bill by the command. So a connection is probed only
//! when a request first depends on the result, and after a timeout, only if a request cannot do without it.
//!
//! A probe passes no admission, and all nodes begin to batch at the same peak. So it advances in *steps* of
//! one round trip: a batch adds only as many scripts as it has requests, and a caller that waits for the
//! result sends all the rest.

use super::{Client, Connection, ConnectionFailure, is_dropped_in_flight};
use crate::{
    error::{failure, is_connection_lost, is_cross_slot},
    script::READ_SECOND_KEY,
};
use futures_util::future::{FutureExt, Shared};
use leasehold_core::{
    AttemptId, StoreErrorKind, backoff,
    driver::{DriverError, or_doubt},
    internal::link::is_renewal,
};
use redis::{Pipeline, RedisError, Value, aio::MultiplexedConnection};
use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};

/// How many random keys are tried. With two equally weighted servers, the chance of missing the second one is
/// 2^-64.
const PROBE_KEY_COUNT: usize = 64;
/// The TTL of the probe's key, in case the connection ends before the key is deleted.
const PROBE_TTL_MS: u32 = 60_000;

/// The shared result of a step. It is an error only if the connection was lost or has timed out.
type ProbeResult = Shared<oneshot::Receiver<Result<(), RedisError>>>;

/// A running or finished probe.
pub(super) struct Probe {
    /// The generation of the probed connection.
    generation: u64,
    /// The result of the latest step.
    result: ProbeResult,
    /// How many of the probe's scripts are done. All count as done once the rest can show nothing new.
    done: usize,
    /// How many will be done after the latest step.
    goal: usize,
}

/// What a step has found behind the address.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topology {
    OneServer,
    SeveralServers,
    /// The probe's key did not exist, so the probe shows nothing.
    Unknown,
}

/// Where the key of a probe comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProbeKey {
    /// The probe creates the key, and deletes it afterwards.
    Temporary,
    /// The probe only reads the key.
    Existing,
}

/// What is known about the servers behind an address. All flags are false while nothing is known.
#[derive(Default)]
pub(super) struct Shards {
    /// Whether the server has refused keys of several slots in one request.
    has_slots: AtomicBool,
    has_one_server: AtomicBool,
    has_several_servers: AtomicBool,
}

impl Client {
    /// Whether all keys of a request must have one slot: in a Cluster, and behind a proxy that hides one.
    pub(crate) fn has_slots(&self) -> bool {
        self.is_cluster() || self.inner.shards.has_slots.load(Relaxed)
    }

    /// Whether the keys are known to be on several servers, so that no single server can list them all.
    pub(crate) fn is_sharded(&self) -> bool {
        self.has_slots() || self.inner.shards.has_several_servers.load(Relaxed)
    }

    /// Whether a script is known to reach all keys. A renewal may rely on the probe of an earlier connection.
    pub(crate) fn is_one_server(&self) -> bool {
        if self.has_slots() {
            return false;
        }
        self.has_sentinels()
            || (self.inner.shards.has_one_server.load(Relaxed) && (is_renewal() || self.is_probed()))
    }

    /// Whether the probe of the current connection has ended.
    fn is_probed(&self) -> bool {
        let state = self.lock();
        let probe = state.probe.as_ref();
        probe.is_some_and(|probe| probe.generation == state.generation && probe.done == PROBE_KEY_COUNT)
    }

    /// Whether a timeout is so recent that the server, or the way to it, is probably still overloaded. Each
    /// timeout replaces the connection, so a probe of each new one would add more load than the requests make.
    fn is_probing_paused(&self) -> bool {
        let timed_out_at = self.lock().timed_out_at;
        timed_out_at.is_some_and(|at| backoff::now().duration_since(at) < self.config().limits.operation())
    }

    /// Returns whether the requests of a batch may share one script, which must reach all their keys.
    ///
    /// This advances the probe. The requests go singly until it has ended, so that a slow probe delays none.
    pub(super) fn may_combine(&self, request_count: usize) -> bool {
        if self.has_slots() || self.has_sentinels() || self.is_probed() {
            return self.is_one_server();
        }
        let connection = self.lock().usable_connection();
        if let Some((connection, generation)) = connection
            && !self.is_probing_paused()
        {
            drop(self.advance_probe(connection, generation, request_count));
        }
        false
    }

    /// Probes the current connection before `entry_count` entries share a request. After a timeout, they do
    /// without a probe, unless sending them singly would take more scripts than the probe.
    pub(crate) async fn probe_shards_for(
        &self,
        entry_count: usize,
        doubt_after: Option<Duration>,
    ) -> Result<(), DriverError> {
        if !self.is_probing_paused() {
            return self.probe_shards(doubt_after).await;
        }
        if is_renewal() {
            return Ok(());
        }
        if entry_count > PROBE_KEY_COUNT {
            return self.probe_shards(doubt_after).await;
        }
        // If the connection has to be replaced, that must happen before the caller asks whether it is probed.
        self.connection().await.map(drop).map_err(|error| error.with_unknown(false))
    }

    /// Records that the server has hash slots, if `error` is a cross-slot refusal.
    pub(super) fn record_cross_slot_error(&self, error: &RedisError) {
        self.inner.shards.has_slots.fetch_or(is_cross_slot(error), Relaxed);
    }

    /// Probes the current connection, unless it has already been probed. If this takes longer than
    /// `doubt_after`, later requests use another connection.
    ///
    /// A renewal does not wait for a slow probe, and uses the last known topology. No probe is needed with
    /// sentinels, or once the server is known to have hash slots.
    pub(crate) async fn probe_shards(&self, doubt_after: Option<Duration>) -> Result<(), DriverError> {
        if self.has_slots() || self.has_sentinels() || self.doubted_for_renewal().is_some() {
            return Ok(());
        }

        let mut has_retried = false;
        loop {
            let (connection, generation) =
                self.connection().await.map_err(|error| error.with_unknown(false))?;
            let probe = self.advance_probe(connection, generation, PROBE_KEY_COUNT);
            let limit = doubt_after.unwrap_or_else(|| self.config().limits.renewal_patience());
            if is_renewal() {
                let is_late = timeout(limit, probe.clone()).await.is_err();
                if is_late {
                    self.doubt_connection(generation);
                    return Ok(());
                }
            }

            match or_doubt(doubt_after, probe, || self.doubt_connection(generation)).await {
                // A connection that the server closed while it was idle fails only now, so retry once.
                Ok(Err(error)) if is_dropped_in_flight(&error) && !has_retried => has_retried = true,
                // The probe has a shorter timeout than a renewal, which may still get its answer.
                Ok(Err(error)) if error.is_timeout() && is_renewal() => return Ok(()),
                Ok(result) => return result.map_err(|error| failure(&error).with_unknown(false)),
                // The probe's task was aborted, because the client or its runtime has shut down.
                Err(_) => return Err(DriverError::refused(StoreErrorKind::Unreachable)),
            }
        }
    }

    /// Returns a step of this connection's probe, and starts one of up to `script_count` scripts if necessary.
    /// All callers share it, and it continues if they stop waiting.
    fn advance_probe(&self, mut connection: Connection, generation: u64, script_count: usize) -> ProbeResult {
        let mut state = self.lock();
        let probe = state.probe.as_ref().filter(|probe| probe.generation == generation);
        let done = probe.map_or(0, |probe| probe.done);
        let goal = (done + script_count).min(PROBE_KEY_COUNT);
        // Only the last step overtakes a running one, so that a caller waits for one round trip.
        if let Some(probe) = probe
            && (probe.goal == PROBE_KEY_COUNT || (done < probe.goal && goal < PROBE_KEY_COUNT))
        {
            return probe.result.clone();
        }

        let client = self.clone();
        let (result_tx, result_rx) = oneshot::channel();
        connection.apply_limits(&self.config().limits);
        state.spawn(async move {
            let result = client.run_step(connection, done, goal).await;
            match &result {
                Ok(done) => {
                    if let Some(probe) = &mut client.lock().probe
                        && probe.generation == generation
                    {
                        probe.done = probe.done.max(*done);
                        probe.goal = probe.goal.max(*done);
                    }
                }
                Err(error) if error.is_timeout() => {
                    client.on_timeout(generation);
                    // The connection may come back into use, and is then probed again.
                    client.lock().probe.take_if(|probe| probe.generation == generation);
                }
                Err(_) => client.abandon_connection(generation, ConnectionFailure::Unresponsive),
            }
            result_tx.send(result.map(drop)).ok();
        });
        let result = result_rx.shared();
        if generation == state.generation {
            state.probe = Some(Probe { generation, result: result.clone(), done, goal });
        }
        result
    }

    /// Sends the scripts from `done` to `goal`, records the result, and returns how many are done then. An
    /// inconclusive probe keeps the result of an earlier connection.
    async fn run_step(&self, connection: Connection, done: usize, goal: usize) -> Result<usize, RedisError> {
        // With a Cluster or sentinels, the topology is known from the address.
        let Connection::Server(mut connection, None, _) = connection else { return Ok(PROBE_KEY_COUNT) };
        let count = goal - done;
        let mut result =
            self.detect_topology(&mut connection, &self.random_key(), ProbeKey::Temporary, count).await;
        if matches!(result, Ok(Topology::Unknown)) {
            // The temporary key is missing, for example because the user may not write. Fall back to the key
            // of the layout version. That is less reliable, because several shards may hold a copy of that
            // key after resharding.
            result = self
                .detect_topology(&mut connection, &self.names().layout(), ProbeKey::Existing, count)
                .await;
        }

        match result {
            Ok(Topology::Unknown) => {}
            // So few scripts may all have reached one of several servers.
            Ok(Topology::OneServer) if goal < PROBE_KEY_COUNT => return Ok(goal),
            Ok(topology) => {
                self.inner.shards.has_one_server.store(topology == Topology::OneServer, Relaxed);
                self.inner.shards.has_several_servers.store(topology == Topology::SeveralServers, Relaxed);
            }
            Err(error) if is_connection_lost(&error) => return Err(error),
            // A refusal does not fail the caller's request, but may reveal hash slots.
            Err(error) => self.record_cross_slot_error(&error),
        }
        Ok(PROBE_KEY_COUNT)
    }

    /// Reads `key` from `count` scripts with random first keys, in one round trip. A proxy routes each script
    /// by its first key, so with several servers, some scripts miss `key`.
    async fn detect_topology(
        &self,
        connection: &mut MultiplexedConnection,
        key: &str,
        key_kind: ProbeKey,
        count: usize,
    ) -> Result<Topology, RedisError> {
        let is_temporary = key_kind == ProbeKey::Temporary;
        let mut pipeline = Pipeline::new();
        if is_temporary {
            pipeline.cmd("SET").arg(key).arg(1).arg("PX").arg(PROBE_TTL_MS);
        }
        for _ in 0..count {
            pipeline.cmd("EVAL").arg(READ_SECOND_KEY).arg(2).arg(self.random_key()).arg(key);
        }
        // The plain read comes last, so that a key that was evicted meanwhile is not taken for one on another
        // server.
        pipeline.cmd("GET").arg(key);
        if is_temporary {
            pipeline.cmd("DEL").arg(key);
        }

        let answers = connection.send_packed_commands(&pipeline, 0, pipeline.len()).await?;
        // Skip the answers to `SET` and `DEL`.
        let reads = answers.into_iter().skip(is_temporary.into()).take(count + 1);
        let mut values = reads.map(Value::extract_error).collect::<Result<Vec<_>, _>>()?;
        let plain_read = values.pop();
        Ok(match plain_read {
            None | Some(Value::Nil) => Topology::Unknown,
            Some(_) if values.contains(&Value::Nil) => Topology::SeveralServers,
            Some(_) => Topology::OneServer,
        })
    }

    fn random_key(&self) -> String {
        self.names().tagged_name(&AttemptId::random().to_hex()[..16], "probe")
    }
}
