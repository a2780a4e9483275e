//! A guarded table of numbered records behind a proxy, and a lease for it.

use super::clients::{Db, Ledger};
use crate::postgres::support::{Adapter, with_roles};
use leasehold::{LeaseGuard, Node};
use leasehold_testkit::{
    Proxy,
    postgres::{PostgresServer, framing},
    steps::TTL,
};
use std::net::SocketAddr;

/// It needs quoting in SQL.
pub(super) const LEASE: &str = r"it's a \ $$ run";
pub(super) const RECORDS: &str = "SELECT string_agg(n::text, ' ' ORDER BY n) FROM record";

/// The commit of a record waits while a test holds the advisory lock 1.
const TABLE: &str = "CREATE TABLE record (shard int, n int); GRANT ALL ON record TO PUBLIC;
    CREATE INDEX ON record (shard, n);
    CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON record INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()";

pub(super) struct Stage<'a> {
    pub(super) server: &'a PostgresServer,
    pub(super) proxy: Proxy,
    pub(super) node: Node,
    pub(super) adapter: Adapter,
}

impl<'a> Stage<'a> {
    /// `addr` is that of the server, or of its pooler.
    pub(super) async fn new(server: &'a PostgresServer, addr: SocketAddr, adapter: Adapter) -> Self {
        create_table(server);
        let proxy = Proxy::framed(addr, framing()).await.unwrap();
        Self { server, proxy, node: Node::connect("memory:").await.unwrap(), adapter }
    }

    pub(super) fn pool(&self, size: u8) -> Db {
        Db::new(self.adapter, &url(self.proxy.addr()), size)
    }

    pub(super) async fn open(&self, db: &Db) -> (LeaseGuard, Ledger) {
        let guard = acquire(&self.node).await;
        let ledger = db.open(guard.term()).await.unwrap();
        (guard, ledger)
    }
}

pub(super) fn create_table(server: &PostgresServer) {
    with_roles(server).sql(&format!(
        "{TABLE}; SELECT leasehold.guard_table_for_group('record', 'invoices', $a${LEASE}$a$)"
    ));
}

pub(super) fn url(addr: SocketAddr) -> String {
    format!("postgres://app@{addr}/postgres?sslmode=disable")
}

pub(super) async fn acquire(node: &Node) -> LeaseGuard {
    node.lease(LEASE).ttl(TTL).acquire().await.unwrap()
}
