//! Stores leases in Consul's KV store.
//!
//! Start with [`ConsulStore`], which is opened from an address. [`Config`] is a parsed address.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_consul::ConsulStore::open("consul://localhost/app/leases").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! An address has the scheme `consul://` (`consuls://` for TLS), followed by an agent and a key prefix:
//! `consuls://HOST:PORT/PREFIX?token_file=FILE`.
//! [`docs/stores/consul.md`](https://docs.rs/crate/leasehold-consul/latest/source/docs/stores/consul.md)
//! describes the parameters, and what the store guarantees.
//!
//! The parameters `dc`, `ns` and `token` work too. What the address leaves out comes from the variables of
//! the `consul` command. They are ignored if they name another agent, or ask for TLS where the address does
//! not.
//!
//! - An address without a host uses `CONSUL_HTTP_ADDR`, `CONSUL_HTTP_SSL` and `CONSUL_NAMESPACE`. It refuses
//!   a `unix://` socket, and `CONSUL_PARTITION`. An address with a host ignores a namespace or a partition
//!   from the environment, with a warning.
//! - The token comes from `CONSUL_HTTP_TOKEN_FILE`, or else from `CONSUL_HTTP_TOKEN`. `CONSUL_HTTP_AUTH`
//!   applies too.
//! - With TLS, `CONSUL_CACERT`, `CONSUL_CAPATH`, `CONSUL_CLIENT_CERT`, `CONSUL_CLIENT_KEY` and
//!   `CONSUL_TLS_SERVER_NAME` apply. So does `CONSUL_HTTP_SSL_VERIFY`, unless the address has `ca`.
//!
//! # Time
//! No sessions are used, and Consul does not expire keys. So a waiter takes a lease once it has seen no
//! renewal for a whole ttl. A new waiter does not know when the last renewal was, and waits for the whole
//! ttl, unless the agents' timestamps show that the lease is overdue by five minutes.
//!
//! The same allowance for clocks applies to `forget_after`: a name is removed no sooner than five minutes and
//! 15 s after its last token was issued.
//!
//! Once any process uses `forget_after`, a further reader of a new name can be refused until the first reader
//! has renewed its lease. That takes a ttl of over 45 s, and also affects names without the setting.
//!
//! # Watching
//! Consul reports changes by blocking queries, whose response contains everything below a prefix. A process
//! queries the longest common beginning of the names that it watches. So if it watches only `orders-7`, it
//! also receives `orders-70`, and if it watches `a` and `z`, it receives all leases.
//!
//! Each renewal is a change, so the next query waits for one second per megabyte of the last response. A
//! process that watches 1,000 held leases receives about a megabyte a second, and notices a release within
//! about 0.6 s.
//!
//! # Connections
//! By default, an agent accepts 200 connections from one host. A process uses about ten, and opens up to 56
//! more while its renewals would otherwise wait for over half a second. If several processes of one host hold
//! dozens of leases each, raise the agent's `limits.http_max_conns_per_client`.
//!
//! # Cost
//! | operation | requests | writes of the cluster |
//! |---|---|---|
//! | acquire | 2 | 1 |
//! | renew or release | 1 | 1 |
//! | ask for a held lease | 1 | 0 |
//! | hold a lease with a ttl of 15 s for a minute | 26 | 12 |
//! | wait for that lease for a minute | about 30 | 3 |
//!
//! Reads use the mode `consistent`, so none is out of date.
//!
//! # Restoring a snapshot
//! Fencing tokens follow the agents' clocks, so none is repeated after a restore if the clocks differ by less
//! than the restore took. A holder whose lease is in the snapshot continues. Any other learns of its loss at
//! its next renewal.
//!
//! A *new* cluster continues from the index of the snapshot, so the same indexes appear again with other
//! contents. A holder renews without reading, on the condition that the key still has the index of its last
//! write. If the new cluster has granted the lease to another replica under that very index, the old holder's
//! renewal takes the lease back. To exclude this, stop the holders before their address leads to the new
//! cluster.
//!
//! # Names
//! Consul 1.21.5 refuses `%` in keys, and so every name that needs percent-encoding. By Consul's changelog,
//! later releases refuse only names with `..` as a part, unless `disable_kv_key_validation` is set. The tests
//! run on Consul 1.7.

// The private modules:
//
// documents        reads and writes, with one key for each entry
// keys, pairs, kv  the key of an entry, and the KV API
// changes          notifications, by blocking queries
// link             the connections to the agent
// diagnose         settings that endanger leases
// config, error    the address; failures, and whether a request may have taken effect

mod changes;
mod config;
mod diagnose;
mod documents;
mod error;
mod keys;
mod kv;
mod link;
mod pairs;

#[doc(hidden)]
pub use changes::ConsulChanges;
pub use config::Config;
#[doc(hidden)]
pub use documents::ConsulDocuments;

/// A store that keeps leases in Consul. See the [crate documentation](crate) for its addresses.
pub type ConsulStore = leasehold_core::DriverStore<leasehold_core::driver::ObservedDriver<ConsulDocuments>>;

/// Opens a store for `leasehold::connect`. This non-generic wrapper instantiates the driver here, so that
/// `leasehold` need not compile it.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    ConsulStore::open_shared(address)
}
