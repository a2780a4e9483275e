//! Fenced writes to Redis or Valkey. A single script checks the fencing token and performs the write.
//!
//! A term opens a [`Database`], and then reads and writes through an [`Opened`]. The lease may be in any store.
//!
//! <!-- recipe: api-opened-redis -->
//! ```no_run
//! # async fn example(node: leasehold::Node, url: &str) -> Result<(), leasehold::BoxError> {
//! use leasehold::fence::redis::Database;
//!
//! let redis = Database::from_url(url)?; // once for the process
//!
//! let lock = node.lease("price-feed").acquire().await?;
//! let prices = lock.term().open("prices", redis.clone()).await?;
//! // No former holder can write between this read and the write.
//! if prices.get::<Option<u64>>("{prices}:tea").await?.is_none() {
//!     prices.set("{prices}:tea", 350).await?;
//! }
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`Fenced`] is the lower level, which only compares the token of each write. Both use the same marks.
//!
//! # What is guaranteed
//! A write under a lower fencing token than an accepted one changes nothing, whatever the writer's clock
//! says. The mark is raised before the write, in the same step, so older writes are refused even if this
//! write fails.
//!
//! A server with a memory limit could evict the mark, unless its policy is `noeviction` or `volatile-*`. Such a
//! server refuses each write that would set or raise a mark, with [`FencedError::Failed`]. This check is left
//! out if the user lacks `+info`, or if scripts cannot call `INFO`, as on Redis Cloud.
//!
//! # What is not guaranteed
//! * Protection after the mark was lost: by `FLUSHALL`, by a crash, or by a failover to a replica without
//!   it. The next write is then accepted under any fencing token, and sets the mark again. A crash or a
//!   failover takes the mark and the data back to the same moment. A term whose opening is undone by that ends at
//!   its next write.
//! * Atomicity of your own scripts: if a script fails half-way, Redis does not roll it back.

mod answer;
mod connection;
mod database;
mod error;
mod keys;
mod opened;
mod read_turns;
mod requests;
mod retire;
mod script;
mod sentinels;
mod stream;
mod tracking;

pub use connection::Connection;
pub use database::Database;
pub use opened::Opened;
pub use retire::retire;
pub use script::FencedScript;
pub use stream::{Entry, Stream};

use crate::{deadline, refusal};
use ::redis::{Cmd, ToRedisArgs, Value, aio::ConnectionLike};
use leasehold_core::{FencedError, Mark, Writer, fenced::MAX_JUMP};
use std::time::Duration;

/// Data in Redis that is written under one lease.
///
/// `C` is a [`Connection`], or your own: a `MultiplexedConnection`, a `ConnectionManager` or a `ClusterConnection`.
/// Each write sends one command, or two if the server has not cached the script. Cloning is as cheap as
/// cloning the connection.
///
/// A `ClusterConnection` sends a command again after an I/O error. The write may then be made twice, or be
/// reported as refused although it was made. An opened [`Database`] prevents both.
///
/// The Redis user needs `+eval +evalsha +get +set`, the commands of its writes, and access to the keys of the
/// data and of the mark, and the [rights of its connection](Connection#rights). Your connection must follow a
/// failover by itself, and a proxy must route by hash tags. You may repeat an `Unknown` write under the same token.
///
/// Do not delete the mark's key between runs, because that removes the protection. Use [`retire`](retire())
/// instead. If the key holds something other than a token, each write fails with `Unreadable` until you
/// repair it.
///
/// # Examples
/// <!-- recipe: api-plain-redis -->
/// ```no_run
/// # async fn example(term: leasehold::Term, connection: leasehold::fence::redis::Connection) -> Result<(), leasehold::BoxError> {
/// use leasehold::fence::{Mark, redis::Fenced};
///
/// let prices = Fenced::new(connection, Mark::new("prices", term.name())?);
/// // This fails with `FencedError::Stale` if a later holder has written.
/// prices.set(&term, "{prices}:tea", 350).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Fenced<C> {
    connection: C,
    mark: Mark,
    mark_key: String,
}

impl<C: ConnectionLike + Clone + Send + Sync> Fenced<C> {
    /// Creates a handle for data that is protected by `mark`, which is stored at the key
    /// `{RESOURCE}:fence:LEASE`. In a Redis Cluster, the data must be in the same slot: use the same hash tag
    /// in its keys, such as `{prices}:all` for the resource `prices`.
    #[must_use]
    pub fn new(connection: C, mark: Mark) -> Self {
        let mark_key = keys::mark(&mark);
        Self { connection, mark, mark_key }
    }

    /// Stores the mark at another key, for data with its own hash tag. All writers under the lease must use
    /// the same key.
    #[must_use]
    pub fn with_key(self, key: impl Into<String>) -> Self {
        Self { mark_key: key.into(), ..self }
    }

    /// Sets a string.
    ///
    /// # Errors
    /// Returns a [`FencedError`] if the writer is refused, or if the request fails or times out. A request
    /// may last for as long as the writer's term is trusted. A bare fencing token sets no timeout.
    /// In all methods, a key must be one value; a list is refused, and nothing is sent.
    pub async fn set(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        value: impl ToRedisArgs,
    ) -> Result<(), FencedError> {
        self.send_command(writer, "SET", key, |cmd| cmd.arg(value)).await.map(drop)
    }

    /// Sets a string that expires after `ttl`. A `ttl` below 1 ms is rounded up to 1 ms.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn set_for(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        value: impl ToRedisArgs,
        ttl: Duration,
    ) -> Result<(), FencedError> {
        let millis = script::expiry_millis(ttl);
        self.send_command(writer, "SET", key, |cmd| cmd.arg(value).arg("PX").arg(millis)).await.map(drop)
    }

    /// Removes a key. Returns false if it did not exist.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn delete(&self, writer: impl Writer, key: impl ToRedisArgs) -> Result<bool, FencedError> {
        Ok(self.send_command(writer, "DEL", key, |cmd| cmd).await? == Value::Int(1))
    }

    /// Sets a field of a hash.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn hash_set(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        field: impl ToRedisArgs,
        value: impl ToRedisArgs,
    ) -> Result<(), FencedError> {
        self.send_command(writer, "HSET", key, |cmd| cmd.arg(field).arg(value)).await.map(drop)
    }

    /// Removes a field of a hash. Returns false if it did not exist.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn hash_delete(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        field: impl ToRedisArgs,
    ) -> Result<bool, FencedError> {
        Ok(self.send_command(writer, "HDEL", key, |cmd| cmd.arg(field)).await? == Value::Int(1))
    }

    /// Appends to a list.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn list_push(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        value: impl ToRedisArgs,
    ) -> Result<(), FencedError> {
        self.send_command(writer, "RPUSH", key, |cmd| cmd.arg(value)).await.map(drop)
    }

    /// Appends an entry of fields and values to a stream, and returns its id.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn stream_add<F: ToRedisArgs, V: ToRedisArgs>(
        &self,
        writer: impl Writer,
        key: impl ToRedisArgs,
        fields: &[(F, V)],
    ) -> Result<String, FencedError> {
        let request = self.send_command(writer, "XADD", key, |cmd| {
            // `*` lets the server choose the id.
            cmd.arg("*");
            for (field, value) in fields {
                cmd.arg(field).arg(value);
            }
            cmd
        });
        redis::from_redis_value(request.await?).map_err(FencedError::unknown)
    }

    /// Runs your own script if the fencing token is accepted, and returns its result. The script receives
    /// `keys` as `KEYS` and `args` as `ARGV`.
    ///
    /// # Errors
    /// Like [`Self::set`]. If the script fails, the error is `Unknown`, because Redis does not roll back its
    /// earlier writes.
    pub async fn run(
        &self,
        writer: impl Writer,
        script: &FencedScript,
        keys: &[impl ToRedisArgs],
        args: &[impl ToRedisArgs],
    ) -> Result<Value, FencedError> {
        self.send(writer, script, keys, |call| {
            for arg in args {
                call.arg(arg);
            }
        })
        .await
    }

    /// Runs one Redis command on `key` behind the fence check. `add_args` appends the arguments after the
    /// key.
    async fn send_command(
        &self,
        writer: impl Writer,
        command: &str,
        key: impl ToRedisArgs,
        add_args: impl FnOnce(&mut Cmd) -> &mut Cmd,
    ) -> Result<Value, FencedError> {
        self.send(writer, script::one_command(), &[key], |call| {
            add_args(call.arg(command));
        })
        .await
    }

    /// Runs `script`, and waits for its answer for as long as the writer's lease can be trusted.
    async fn send(
        &self,
        writer: impl Writer,
        script: &FencedScript,
        keys: &[impl ToRedisArgs],
        add_args: impl FnOnce(&mut Cmd),
    ) -> Result<Value, FencedError> {
        let (fence, _) = self.mark.present(&writer)?;
        let mut call = script.plain.begin(&[&self.mark_key], keys)?;
        // The script refuses a token that is below the mark, or more than `MAX_JUMP` above it.
        call.arg(fence.get()).arg(MAX_JUMP);
        add_args(&mut call);

        let mut connection = self.connection.clone();
        let request =
            async { script.plain.send(&mut connection, call).await.map_err(error::map_request_error) };
        let answer = deadline::within(&writer, request).await?;
        let result = answer::read(answer, fence, &self.mark, &self.mark_key, script.is_one_command());
        refusal::report(&writer, &self.mark, result)
    }
}
