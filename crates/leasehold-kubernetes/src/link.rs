//! Sends requests to the API server, and replaces a silent connection.

use crate::{error, time};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, Error, api::PostParams, client::ClientBuilder};
use leasehold_core::driver::{DriverError, ServerClock, or_doubt};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

/// The name of leasehold as a field manager, in the server's record of who wrote an object.
pub(crate) fn by_us() -> PostParams {
    PostParams { field_manager: Some("leasehold".into()), ..PostParams::default() }
}

pub(crate) struct Link {
    access: kube::Config,
    clock: Arc<ServerClock>,
    response_timeout: Duration,
    // A std mutex, because it is never held across an await.
    connection: Mutex<Connection>,
}

#[derive(Clone)]
struct Connection {
    client: Client,
    /// The number of earlier connections.
    number: u64,
}

impl Link {
    pub(crate) async fn new(access: kube::Config, response_timeout: Duration) -> Result<Self, DriverError> {
        let clock = Arc::new(ServerClock::default());
        let client = client(access.clone(), clock.clone()).await.map_err(|error| error::failure(&error))?;
        let connection = Mutex::new(Connection { client, number: 0 });
        Ok(Self { access, clock, response_timeout, connection })
    }

    pub(crate) const fn access(&self) -> &kube::Config {
        &self.access
    }

    /// The server's clock, in milliseconds since 1970.
    pub(crate) fn time(&self) -> Option<u64> {
        self.clock.time()
    }

    fn connection(&self) -> MutexGuard<'_, Connection> {
        // Each change is one assignment, so the value is consistent after a panic.
        self.connection.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Which connection new requests use. It changes each time that one was silent.
    pub(crate) fn number(&self) -> u64 {
        self.connection().number
    }

    /// The leases of the namespace, over this connection only.
    pub(crate) fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.connection().client.clone(), &self.access.default_namespace)
    }

    pub(crate) fn client(&self) -> Client {
        self.connection().client.clone()
    }

    /// Later requests use another connection than this silent one.
    fn doubt(self: &Arc<Self>, number: u64) -> JoinHandle<()> {
        let link = self.clone();
        tokio::spawn(async move {
            if link.number() != number {
                return;
            }
            let client = client(link.access.clone(), link.clock.clone()).await;
            let mut connection = link.connection();
            if let Ok(client) = client
                && connection.number == number
            {
                *connection = Connection { client, number: number + 1 };
            }
        })
    }

    /// Sends a read. If there is no answer in half of the time, sends it again over another connection.
    pub(crate) async fn read<T, F: Future<Output = kube::Result<T>> + Send>(
        self: &Arc<Self>,
        ask: impl Fn(Api<Lease>) -> F + Send + Sync,
    ) -> kube::Result<T> {
        let half = self.response_timeout / 2;
        let number = self.number();
        if let Ok(answer) = timeout(half, ask(self.leases())).await {
            return answer;
        }
        // If there is no other connection, uses the same one.
        self.doubt(number).await.ok();
        timeout(half, ask(self.leases()))
            .await
            .unwrap_or_else(|_| Err(error::timed_out(self.response_timeout)))
    }

    /// Sends a change, once. If there is no answer in half of the time, later requests use another connection. It does
    /// not change sooner, however short a lease is, because new connections would put more load on a busy server.
    pub(crate) async fn change<T, F: Future<Output = kube::Result<T>> + Send>(
        self: &Arc<Self>,
        ask: impl FnOnce(Api<Lease>) -> F + Send,
    ) -> kube::Result<T> {
        let number = self.number();
        let answer =
            or_doubt(Some(self.response_timeout / 2), ask(self.leases()), || drop(self.doubt(number)));
        timeout(self.response_timeout, answer)
            .await
            .unwrap_or_else(|_| Err(error::timed_out(self.response_timeout)))
    }
}

/// On a thread for blocking work, because a kubeconfig may name a program that provides the credentials.
async fn client(access: kube::Config, clock: Arc<ServerClock>) -> Result<Client, Error> {
    let build = move || Ok(ClientBuilder::try_from(access)?.with_layer(&time::learning(clock)).build());
    spawn_blocking(build).await.unwrap_or_else(|panic| Err(Error::Service(panic.into())))
}
