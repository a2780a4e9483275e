//! A database with the documented rights, its streams, and the ways to run consumers on them.

use super::{
    ledger::{TABLE, Worker},
    streams::Streams,
};
use crate::postgres::support::{Adapter, with_roles, within};
use futures_util::future::join_all;
use leasehold::{BoxError, LeaseGuard, Node};
use leasehold_testkit::{postgres::PostgresServer, steps::TTL};
use std::net::SocketAddr;
use tokio::task::JoinHandle;

pub(super) const STARTED: &str = "SELECT count(*) FROM leasehold.progress WHERE position <> '?'";
pub(super) const STALLED: &str = "SELECT count(error) FROM leasehold.progress";

pub(super) struct Stage<'a> {
    pub(super) server: &'a PostgresServer,
    pub(super) streams: Streams,
    pub(super) node: Node,
    pub(super) adapter: Adapter,
}

/// A consumer under a lease of its own. Dropping it ends the term.
pub(super) struct Running {
    _guard: LeaseGuard,
    task: JoinHandle<Result<(), BoxError>>,
}

pub(super) fn create_tables(server: &PostgresServer) {
    with_roles(server).sql(TABLE);
}

impl<'a> Stage<'a> {
    pub(super) async fn new(server: &'a PostgresServer, adapter: Adapter) -> Self {
        create_tables(server);
        Self {
            server,
            streams: Streams::start().await,
            node: Node::connect("memory:").await.unwrap(),
            adapter,
        }
    }

    pub(super) fn worker(&self) -> Worker {
        self.worker_at(self.server.addr())
    }

    pub(super) fn worker_at(&self, addr: SocketAddr) -> Worker {
        Worker::new(self.adapter, addr, &self.streams.server.url())
    }

    pub(super) async fn spawn(&self, worker: &Worker, shard: u32) -> Running {
        self.spawn_under(&format!("ledger/{shard}"), worker, shard).await
    }

    pub(super) async fn spawn_under(&self, lease: &str, worker: &Worker, shard: u32) -> Running {
        let guard = self.node.lease(lease).ttl(TTL).acquire().await.unwrap();
        let term = guard.term().clone();
        Running { task: tokio::spawn(worker.clone().consume(shard, term)), _guard: guard }
    }

    /// Runs a consumer for each shard, and waits until all have started in their empty streams.
    pub(super) async fn start(&self, worker: &Worker, shards: u32) -> Vec<Running> {
        let running = join_all((0..shards).map(|shard| self.spawn(worker, shard))).await;
        self.server.until(STARTED, &shards.to_string()).await;
        running
    }

    pub(super) async fn assert_copied(&self) {
        self.streams.assert_copied(self.server).await;
    }
}

impl Running {
    pub(super) async fn error(mut self) -> String {
        within(&mut self.task).await.unwrap().unwrap_err().to_string()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}
