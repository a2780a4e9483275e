//! Opens a store by its address, and picks the driver from the address's scheme.

use leasehold_core::{
    BoxFuture, MemoryStore, SharedStore, StoreError, StoreErrorKind, Verb, driver::address::normalize,
};
use std::sync::Arc;
use tokio::runtime::Handle;

/// A kind of store, whether compiled in or not.
struct StoreKind {
    /// The Cargo feature that enables the store. Empty if the store is always compiled in.
    feature: &'static str,
    is_compiled_in: bool,
    /// The prefixes of the store's URL schemes. For example, `redis` also covers `redis+cluster`.
    schemes: &'static [&'static str],
    /// A sample address, for error messages.
    example: &'static str,
}

impl StoreKind {
    fn matches_scheme(&self, scheme: &str) -> bool {
        self.schemes.iter().any(|prefix| scheme.starts_with(prefix))
    }
}

/// All kinds of stores, for the messages of [`unsupported_scheme`]. [`open`] does the actual dispatch.
const STORES: [StoreKind; 9] = [
    StoreKind {
        feature: "sqlite",
        is_compiled_in: cfg!(feature = "sqlite"),
        schemes: &["sqlite"],
        example: "sqlite:PATH",
    },
    StoreKind {
        feature: "redis",
        is_compiled_in: cfg!(feature = "redis"),
        schemes: &["redis", "valkey", "unix"],
        example: "redis://HOST:PORT/DB",
    },
    StoreKind {
        feature: "postgres",
        is_compiled_in: cfg!(feature = "postgres"),
        schemes: &["postgres"],
        example: "postgres://HOST:PORT/DATABASE",
    },
    StoreKind {
        feature: "etcd",
        is_compiled_in: cfg!(feature = "etcd"),
        schemes: &["etcd"],
        example: "etcd://HOST:PORT",
    },
    StoreKind {
        feature: "zookeeper",
        is_compiled_in: cfg!(feature = "zookeeper"),
        schemes: &["zookeeper"],
        example: "zookeeper://HOST:PORT",
    },
    StoreKind {
        feature: "consul",
        is_compiled_in: cfg!(feature = "consul"),
        schemes: &["consul"],
        example: "consul://HOST:PORT",
    },
    StoreKind {
        feature: "bucket",
        is_compiled_in: cfg!(feature = "bucket"),
        schemes: &["s3"],
        example: "s3://BUCKET/PREFIX",
    },
    StoreKind {
        feature: "kubernetes",
        is_compiled_in: cfg!(feature = "kubernetes-any-version"),
        schemes: &["kubernetes"],
        example: "kubernetes:NAMESPACE",
    },
    StoreKind { feature: "", is_compiled_in: true, schemes: &["memory"], example: "memory: (for tests)" },
];

/// Opens the store at `url`. Its connections run on the runtime of the caller. White space and quotes around
/// `url` are ignored.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let store = leasehold::connect("memory:").await?;
/// let a = leasehold::Node::builder(store.clone()).start().await?;
/// let b = leasehold::Node::builder(store).start().await?;
///
/// // While `a` holds the lease, `b` cannot acquire it.
/// let _guard = a.lease("report").acquire().await?;
/// assert!(b.lease("report").try_once().acquire().await.is_err_and(|error| error.is_busy()));
/// # Ok(())
/// # }
/// ```
///
/// # Addresses
/// * `memory:`: a new store in this process, for tests and for programs with a single process.
/// * `sqlite:PATH`: a file that the processes of one host share. The file and its directory are created if
///   they are missing. Feature `sqlite`, on by default.
/// * `redis://…`, `rediss://…`, `redis+unix://…`, `redis+sentinel://…`, `redis+cluster://…`: Redis or Valkey,
///   shared by many hosts. See the crate `leasehold-redis`. Feature `redis`.
/// * `postgres://…`: a PostgreSQL database, shared by many hosts. See the crate `leasehold-postgres`. Feature
///   `postgres`.
/// * `etcd://…`, `etcds://…`: an etcd cluster, shared by many hosts. See the crate `leasehold-etcd`. Feature
///   `etcd`.
/// * `zookeeper://…`, `zookeepers://…`: a ZooKeeper ensemble, shared by many hosts. See the crate
///   `leasehold-zookeeper`. Feature `zookeeper`.
/// * `consul://…`, `consuls://…`: the KV store of a Consul cluster, shared by many hosts. See the crate
///   `leasehold-consul`. Feature `consul`.
/// * `s3://…`: a bucket in S3 or a compatible store, shared by many hosts. See the crate `leasehold-bucket`.
///   Feature `bucket`.
/// * `kubernetes:NAMESPACE`: the leases of a Kubernetes cluster, as `kubectl get lease` shows them. See the
///   crate `leasehold-kubernetes`. Feature `kubernetes`, or `kubernetes-any-version` if your program selects
///   a version of `k8s-openapi`.
///
/// # Errors
/// [`StoreError`]. Its kind is `Config` if no compiled-in store understands the address. Errors never show a
/// password from the address.
pub async fn connect(url: &str) -> Result<SharedStore, StoreError> {
    open_boxed(url).await
}

/// Boxes [`open`] so that it is compiled once. An `async fn` is compiled in every crate that polls it, along
/// with everything it calls. Each driver boxes its own future for the same reason.
#[inline(never)]
fn open_boxed(url: &str) -> BoxFuture<'_, Result<SharedStore, StoreError>> {
    Box::pin(open(url))
}

async fn open(url: &str) -> Result<SharedStore, StoreError> {
    // The error shows an ellipsis in place of the address, which may contain a password.
    let url = &normalize(url).map_err(|kind| StoreError::new(kind, Verb::Connect, "…"))?;
    let scheme = scheme_of(url);
    match scheme {
        "memory" => Ok(Arc::new(MemoryStore::default())),
        #[cfg(feature = "sqlite")]
        "sqlite" => leasehold_sqlite::open_shared(url).await,
        #[cfg(feature = "redis")]
        _ if leasehold_redis::Config::SCHEMES.contains(&scheme) => leasehold_redis::open_shared(url).await,
        #[cfg(feature = "postgres")]
        _ if leasehold_postgres::Config::SCHEMES.contains(&scheme) => {
            leasehold_postgres::open_shared(url).await
        }
        #[cfg(feature = "etcd")]
        _ if leasehold_etcd::Config::SCHEMES.contains(&scheme) => leasehold_etcd::open_shared(url).await,
        #[cfg(feature = "zookeeper")]
        _ if leasehold_zookeeper::Config::SCHEMES.contains(&scheme) => {
            leasehold_zookeeper::open_shared(url).await
        }
        #[cfg(feature = "consul")]
        _ if leasehold_consul::Config::SCHEMES.contains(&scheme) => leasehold_consul::open_shared(url).await,
        #[cfg(feature = "bucket")]
        _ if leasehold_bucket::Config::SCHEMES.contains(&scheme) => leasehold_bucket::open_shared(url).await,
        #[cfg(feature = "kubernetes-any-version")]
        _ if leasehold_kubernetes::Config::SCHEMES.contains(&scheme) => {
            leasehold_kubernetes::open_shared(url).await
        }
        _ => Err(unsupported_scheme(scheme)),
    }
}

/// Returns the scheme of `url`, or an empty string if it has none. Errors quote the scheme, so text that does
/// not look like one is rejected: it could contain a password.
fn scheme_of(url: &str) -> &str {
    const MAX_SCHEME_LEN: usize = 32;
    let is_scheme_char = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    match url.split_once(':') {
        Some((scheme, _)) if scheme.len() <= MAX_SCHEME_LEN && scheme.chars().all(is_scheme_char) => scheme,
        _ => "",
    }
}

/// Returns the error for a scheme that is missing, disabled or unknown. The rest of the address is left out,
/// because it may contain a password.
fn unsupported_scheme(scheme: &str) -> StoreError {
    let examples = STORES
        .iter()
        .filter(|store| store.is_compiled_in)
        .map(|store| store.example)
        .collect::<Vec<_>>()
        .join(", ");
    let disabled_store = STORES.iter().find(|store| !store.is_compiled_in && store.matches_scheme(scheme));
    let problem = if scheme.is_empty() {
        format!("an address must begin with the kind of its store: {examples}")
    } else if let Some(StoreKind { feature, .. }) = disabled_store {
        format!(
            "this program was built without support for this kind of store: enable the feature `{feature}` \
             of the crate leasehold, as in `cargo add leasehold --features {feature}`"
        )
    } else {
        format!("unknown scheme `{scheme}:`; supported are {examples}")
    };
    let address = if scheme.is_empty() { "…".to_owned() } else { format!("{scheme}:…") };
    StoreError::new(StoreErrorKind::Config(problem.into()), Verb::Connect, address)
}

/// Opens a store like [`connect`], with its connections on another runtime. Use the runtime of
/// [`NodeBuilder::renew_on`](crate::NodeBuilder::renew_on), if you set one.
///
/// # Errors
/// Returns the same errors as [`connect`]. The kind is `Closed` if `runtime` has shut down or the connecting
/// task panics.
pub async fn connect_on(runtime: &Handle, url: &str) -> Result<SharedStore, StoreError> {
    let address = url.to_owned();
    let result = runtime.spawn(async move { connect(&address).await }).await;
    result.unwrap_or_else(|join_error| {
        // The address is omitted, because it may contain a password and was not parsed yet.
        Err(StoreError::new(StoreErrorKind::Closed, Verb::Connect, "a store").because(join_error))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn error_of(url: &str) -> String {
        connect(url).await.expect_err("no such store").to_string()
    }

    /// The quick start names addresses that need more than the default features.
    #[tokio::test]
    async fn the_error_for_a_disabled_store_names_its_feature() {
        for store in STORES.iter().filter(|store| !store.is_compiled_in) {
            for scheme in store.schemes {
                let message = error_of(&format!("{scheme}://app:secret@db/app")).await;
                assert!(message.contains(&format!("--features {}", store.feature)), "{message}");
                assert!(!message.contains("secret"), "{message}");
            }
        }
        let message = error_of("mysql://db").await;
        assert!(message.contains("unknown scheme `mysql:`") && !message.contains("--features"), "{message}");
    }

    #[cfg(all(
        feature = "redis",
        feature = "postgres",
        feature = "etcd",
        feature = "zookeeper",
        feature = "consul",
        feature = "bucket",
        feature = "kubernetes-any-version"
    ))]
    #[test]
    fn scheme_prefixes_cover_all_driver_schemes() {
        let driver_schemes = [
            leasehold_redis::Config::SCHEMES,
            leasehold_postgres::Config::SCHEMES,
            leasehold_etcd::Config::SCHEMES,
            leasehold_zookeeper::Config::SCHEMES,
            leasehold_consul::Config::SCHEMES,
            leasehold_bucket::Config::SCHEMES,
            leasehold_kubernetes::Config::SCHEMES,
        ];
        // Skip SQLite (first) and memory (last), whose schemes `open` matches literally.
        for (store, schemes) in STORES[1..8].iter().zip(driver_schemes) {
            assert!(schemes.iter().all(|scheme| store.matches_scheme(scheme)), "{schemes:?}");
        }
    }
}
