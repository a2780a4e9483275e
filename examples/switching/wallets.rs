//! An HTTP service that takes a lock in each request. Start two, post to both, and stop one with Ctrl-C: no
//! deposit is lost, and no open request fails.
//!
//! `cargo run -p switching --bin wallets redis://127.0.0.1`
//!
//! Needs `leasehold` and `leasehold-fence` with their features `redis`, `redis` with `connection-manager`,
//! `anyhow`, `axum` and `tracing-subscriber`.

use anyhow::Context;
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};
use leasehold::{HoldError, LeaseGuard, Node, shutdown::Signals};
use leasehold_fence::redis::{Database, Opened};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use std::time::Duration;
use tokio::{net::TcpListener, sync::oneshot, time::timeout};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let mut signals = Signals::install()?;
    let url = std::env::args().nth(1).context("usage: wallets redis://HOST")?;
    let node = Node::connect(&url).await?;
    let limit = Some(Duration::from_secs(5));
    let config = ConnectionManagerConfig::new().set_connection_timeout(limit).set_response_timeout(limit);
    let redis = Database::new(redis::Client::open(url)?.get_connection_manager_with_config(config).await?);

    let app =
        Router::new().route("/{owner}", post(deposit)).with_state(Wallets { node: node.clone(), redis });
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("try: curl --json 5 {}/ada", listener.local_addr()?);
    let (stop, stopping) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = stopping.await });
    let server = tokio::spawn(server.into_future());

    // The server stops first, because its open requests still need locks, which a node that shuts down refuses.
    signals.wait_to_stop(&node).await;
    println!("stopping");
    drop(stop);
    let served = timeout(Duration::from_secs(20), server).await;
    println!("stopped: {:?}", node.shutdown(Duration::from_secs(5)).await);
    Ok(served.context("requests were still open")???)
}

async fn deposit(
    State(wallets): State<Wallets>,
    Path(owner): Path<String>,
    Json(amount): Json<u64>,
) -> Result<String, AppError> {
    // Opening waits out an outage of Redis, so the request needs a limit of its own.
    let mut wallet =
        timeout(Duration::from_secs(15), wallets.open(&owner)).await.context("Redis is away")??;
    let balance = wallet.balance.checked_add(amount).context("the wallet is full")?;
    wallet.balance = balance;
    wallet.save().await?;
    Ok(format!("{balance}\n"))
}

#[derive(Clone)]
struct Wallets {
    node: Node,
    redis: Database<ConnectionManager>,
}

/// A wallet that no other request can open. An early return drops it, which releases its lock.
struct OpenWallet {
    key: String,
    balance: u64,
    data: Opened<ConnectionManager>,
    lock: LeaseGuard,
}

impl Wallets {
    async fn open(&self, owner: &str) -> anyhow::Result<OpenWallet> {
        let lock = self.node.lease(format!("wallet/{owner}")).wait(Duration::from_secs(5)).acquire().await?;
        // From here on, Redis refuses the write of a former holder that was paused.
        let data = lock.term().open("wallets", self.redis.clone()).await?;
        let key = format!("{{wallets}}:{owner}");
        let balance: Option<u64> = data.get(&key).await?;
        Ok(OpenWallet { key, balance: balance.unwrap_or(0), data, lock })
    }
}

impl OpenWallet {
    async fn save(self) -> anyhow::Result<()> {
        self.data.set(&self.key, self.balance).await?;
        // The deposit is made, so an error must not invite the client to repeat it.
        if let Err(error) = self.lock.release().await {
            eprintln!("the lock was not released: {error}");
        }
        Ok(())
    }
}

struct AppError(anyhow::Error);

impl From<anyhow::Error> for AppError {
    fn from(error: anyhow::Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        let status = match self.0.downcast_ref::<HoldError>() {
            Some(error) if error.is_busy() => StatusCode::CONFLICT,
            Some(HoldError::Config(_)) => StatusCode::BAD_REQUEST,
            // Nothing was written, so the client may try again.
            Some(error) if !error.is_unknown() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        eprintln!("a request has failed: {:#}", self.0);
        status.into_response()
    }
}
