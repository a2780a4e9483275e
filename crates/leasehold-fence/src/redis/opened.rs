//! The reads and writes of a term that has opened Redis.

use super::{
    Connection,
    requests::Requests,
    script::{FencedScript, expiry_millis, one_command},
};
use ::redis::{FromRedisValue, ToRedisArgs, Value, aio::ConnectionLike};
use leasehold_core::FencedError;
use std::{fmt, time::Duration};

/// Data in Redis that one term has opened, and that former terms can no longer change. `Term::open` returns
/// it for a [`Database`](super::Database). Clones may be used concurrently.
///
/// Each write takes effect at most once, even if the client sends it again. After a write that was dropped or
/// is `Unknown`, later calls wait until it has taken effect or never will. So the next read tells which.
///
/// In a Redis Cluster, each key needs the resource's name as its hash tag, as in `{wallets}:ada`.
///
/// See the [module documentation](super) for an example.
#[derive(Clone)]
pub struct Opened<C = Connection> {
    requests: Requests<C>,
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Opened<C> {
    pub(super) const fn new(requests: Requests<C>) -> Self {
        Self { requests }
    }

    /// Reads a string from the primary, and waits while that cannot be reached. Ask for an `Option` if the
    /// key may be missing. To read other types of values, [run](Self::run) a script.
    ///
    /// # Errors
    /// `Lost` or `Stale` if the term is over. `Failed` if the server refuses the read, the value is no `T`,
    /// or the wait reaches [its limit](leasehold_core::resource::Access::request).
    pub async fn get<T: FromRedisValue>(&self, key: impl ToRedisArgs) -> Result<T, FencedError> {
        redis::from_redis_value(self.requests.get(key).await?).map_err(FencedError::failed)
    }

    /// Sets a string.
    ///
    /// # Errors
    /// `Unknown` if the write may have been made, which includes a server that is away. After all other
    /// errors, nothing was written. A refusal of the token ends the term. In all methods, a key must be one
    /// value; a list is refused, and nothing is sent.
    pub async fn set(&self, key: impl ToRedisArgs, value: impl ToRedisArgs) -> Result<(), FencedError> {
        self.send_command(key, ("SET", value)).await.map(drop)
    }

    /// Sets a string that expires after `ttl`. A `ttl` below 1 ms is rounded up to 1 ms.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn set_for(
        &self,
        key: impl ToRedisArgs,
        value: impl ToRedisArgs,
        ttl: Duration,
    ) -> Result<(), FencedError> {
        self.send_command(key, ("SET", value, "PX", expiry_millis(ttl))).await.map(drop)
    }

    /// Removes a key. Returns false if it did not exist.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn delete(&self, key: impl ToRedisArgs) -> Result<bool, FencedError> {
        Ok(self.send_command(key, "DEL").await? == Value::Int(1))
    }

    /// Sets a field of a hash.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn hash_set(
        &self,
        key: impl ToRedisArgs,
        field: impl ToRedisArgs,
        value: impl ToRedisArgs,
    ) -> Result<(), FencedError> {
        self.send_command(key, ("HSET", field, value)).await.map(drop)
    }

    /// Removes a field of a hash. Returns false if it did not exist.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn hash_delete(
        &self,
        key: impl ToRedisArgs,
        field: impl ToRedisArgs,
    ) -> Result<bool, FencedError> {
        Ok(self.send_command(key, ("HDEL", field)).await? == Value::Int(1))
    }

    /// Appends to a list.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn list_push(&self, key: impl ToRedisArgs, value: impl ToRedisArgs) -> Result<(), FencedError> {
        self.send_command(key, ("RPUSH", value)).await.map(drop)
    }

    /// Appends an entry of fields and values to a stream, and returns the id that the server has chosen.
    ///
    /// # Errors
    /// Like [`Self::set`].
    pub async fn stream_add<F: ToRedisArgs, V: ToRedisArgs>(
        &self,
        key: impl ToRedisArgs,
        fields: &[(F, V)],
    ) -> Result<String, FencedError> {
        let id = self.send_command(key, ("XADD", "*", fields.to_redis_args())).await?;
        redis::from_redis_value(id).map_err(FencedError::unknown)
    }

    /// Runs your own script as one write, and returns its result. The script receives `keys` as `KEYS` and
    /// `args` as `ARGV`.
    ///
    /// # Errors
    /// Like [`Self::set`]. If the script fails, the error is `Unknown`, because Redis does not roll back its
    /// earlier writes. The term goes on.
    pub async fn run(
        &self,
        script: &FencedScript,
        keys: &[impl ToRedisArgs],
        args: &[impl ToRedisArgs],
    ) -> Result<Value, FencedError> {
        self.requests.write(script, keys, args).await
    }

    /// `command` is the command's name, and the arguments that follow the key.
    async fn send_command(
        &self,
        key: impl ToRedisArgs,
        command: impl ToRedisArgs,
    ) -> Result<Value, FencedError> {
        let keys = [key.to_redis_args()];
        let args = command.to_redis_args();
        self.requests.write(one_command(), &keys, &args).await
    }
}

impl<C> fmt::Debug for Opened<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Opened").field(&self.requests.access).finish()
    }
}
