//! [`Replica`], which adds a database to the replica of `leasehold::service`. Most programs with entities
//! start here.

use crate::{Entities, Entity, Host, ServeError, Storage};
use leasehold_runtime::{BoxError, Node, shards::ShardsBuilder};
use leasehold_service::{self as service, Network, is_started_by_cargo, variable};
use std::ops::{Deref, DerefMut};

/// One process of a service with entities. It dereferences to the [`Replica` of a service](service::Replica),
/// which has the fields `node` and `network`, and [`run`](service::Replica::run). Clones are cheap.
///
/// See [`Host`] for an example.
#[derive(Debug, Clone)]
pub struct Replica {
    /// The database of the replica's entities and checkpoints.
    pub storage: Storage,
    service: service::Replica,
}

impl Replica {
    /// Starts a replica from environment variables like [`service::Replica::from_env`], and
    /// [connects](Storage::connect) to `LEASEHOLD_DATABASE`. Only under `cargo run` and `cargo test` is there
    /// a default: a SQLite file that is named after `service`, such as `shop.db`.
    ///
    /// # Errors
    /// * Any error of [`service::Replica::from_env`].
    /// * The database cannot be used.
    /// * Only one of `LEASEHOLD_STORE` and `LEASEHOLD_DATABASE` is set, or neither is outside of cargo.
    pub async fn from_env(service: &str) -> Result<Self, BoxError> {
        let database = database_address(service)?;
        let open = async { Ok(Storage::connect(&database).await?) };
        let (replica, storage) = service::Replica::from_env_with(service, open).await?;
        Ok(Self { storage, service: replica })
    }

    /// Like [`from_env`](Self::from_env), but `install` sets the `tracing` subscriber, as
    /// [for a service](service::Replica::from_env_with_subscriber). This needs the feature `telemetry`.
    ///
    /// # Errors
    /// Like [`from_env`](Self::from_env), and the error of `install`.
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_subscriber<E: Into<BoxError>>(
        service: &str,
        install: impl FnOnce(&service::extension::Telemetry) -> Result<(), E>,
    ) -> Result<Self, BoxError> {
        let database = database_address(service)?;
        let open = async { Ok(Storage::connect(&database).await?) };
        let (replica, storage) =
            service::Replica::from_env_with_subscriber_and(service, install, open).await?;
        Ok(Self { storage, service: replica })
    }

    /// Like [`from_env`](Self::from_env), with telemetry that you have started, as
    /// [for a service](service::Replica::from_env_with_telemetry). This needs the feature `telemetry`.
    ///
    /// # Errors
    /// Like [`from_env`](Self::from_env).
    #[cfg(feature = "telemetry")]
    pub async fn from_env_with_telemetry(
        service: &str,
        telemetry: service::extension::Telemetry,
    ) -> Result<Self, BoxError> {
        let database = database_address(service)?;
        let open = async { Ok(Storage::connect(&database).await?) };
        let (replica, storage) =
            service::Replica::from_env_with_telemetry_and(service, telemetry, open).await?;
        Ok(Self { storage, service: replica })
    }

    /// Creates a replica from parts that you have started yourself. It has no telemetry, and a shutdown
    /// timeout of 20 s.
    #[must_use]
    pub fn new(node: Node, network: Network, storage: Storage) -> Self {
        Self { storage, service: service::Replica::new(node, network) }
    }

    /// Starts a replica for tests like [`service::Replica::in_memory`], with a database in memory.
    ///
    /// # Errors
    /// Fails if the feature `sqlite` is disabled.
    pub async fn in_memory() -> Result<Self, BoxError> {
        let storage = Storage::connect("memory:").await?;
        let replica = service::Replica::in_memory_with(storage.database().clock()).await?;
        Ok(Self { storage, service: replica })
    }

    /// Serves one kind of entity like [`Host::serve`], and returns a proxy for it. `shards` gives the name
    /// and size of the shard group, which keeps running until the replica stops. See [`Host`] for an example.
    ///
    /// # Errors
    /// Like [`Host::serve`].
    pub async fn serve_entities<E: Entity>(
        &self,
        shards: ShardsBuilder,
        host: Host<E>,
    ) -> Result<Entities<E::Protocol>, ServeError> {
        // A missing shard count becomes 0, which `Entities::new` rejects.
        let entities = Entities::new(&self.network, shards.group(), shards.count().unwrap_or_default())?;
        self.keep(Box::pin(host.serve(&self.network, shards)).await?);
        Ok(entities)
    }
}

/// Reads the database's address from the environment, or under cargo defaults to a SQLite file named after
/// `service`. Fails if only one of the store and the database is configured.
fn database_address(service: &str) -> Result<String, BoxError> {
    match (variable("LEASEHOLD_STORE")?, variable("LEASEHOLD_DATABASE")?) {
        (None, None) if is_started_by_cargo() => Ok(format!("sqlite:{service}.db")),
        (None, None) => Err(format!(
            "LEASEHOLD_STORE and LEASEHOLD_DATABASE are not set: set them to URLs that all replicas share, or \
             each would have entities of its own. If all run in this directory, set \
             LEASEHOLD_STORE=sqlite:leases.db LEASEHOLD_DATABASE=sqlite:{service}.db"
        )
        .into()),
        (Some(_), Some(database)) => Ok(database),
        _ => Err("set both LEASEHOLD_STORE and LEASEHOLD_DATABASE; they may be equal".into()),
    }
}

impl Deref for Replica {
    type Target = service::Replica;

    fn deref(&self) -> &service::Replica {
        &self.service
    }
}

impl DerefMut for Replica {
    fn deref_mut(&mut self) -> &mut service::Replica {
        &mut self.service
    }
}
