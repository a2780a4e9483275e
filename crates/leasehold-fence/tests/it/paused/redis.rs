//! A list in Redis.

use crate::paused::resource::{Resource, mark};
use leasehold_fence::{Fence, FencedError, redis::Fenced};
use leasehold_testkit::redis::{Redis, RedisServer};
use redis::{AsyncCommands, aio::MultiplexedConnection};

pub(crate) struct List {
    connection: MultiplexedConnection,
    fenced: Fenced<MultiplexedConnection>,
    key: &'static str,
}

impl Resource for List {
    type Server = RedisServer;

    async fn start() -> (RedisServer, String) {
        let server = Redis::new().start().await.unwrap();
        let address = server.url();
        (server, address)
    }

    async fn open(address: &str, name: &'static str) -> Self {
        let connection = crate::redis::connect(address).await;
        Self { fenced: Fenced::new(connection.clone(), mark()), connection, key: name }
    }

    async fn write(&mut self, fence: Fence) -> Result<(), FencedError> {
        self.fenced.list_push(fence, self.key, fence.get()).await
    }

    async fn write_bare(&mut self, fence: Fence) {
        self.connection.rpush::<_, _, ()>(self.key, fence.get()).await.unwrap();
    }

    async fn history(&mut self) -> Vec<u64> {
        self.connection.lrange(self.key, 0, -1).await.unwrap()
    }
}
