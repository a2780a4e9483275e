//! What every store must outlive.

use crate::common::{open, server};
use leasehold_postgres::PostgresStore;
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use std::net::SocketAddr;

leasehold_testkit::outages!(fresh, by_way_of, ["feed"; 3]);
leasehold_testkit::restarts!(fresh, by_way_of);

async fn fresh() -> PostgresServer {
    server(Postgres::new()).await
}

async fn by_way_of(server: &PostgresServer, addr: SocketAddr) -> PostgresStore {
    open(&(server.url_at(addr) + "?response_timeout=2s&connect_timeout=2")).await
}
