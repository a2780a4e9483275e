//! Holds of several names, on a link that delivers writes late.

use crate::{
    redis::connect,
    transfers::{ACCOUNTS, Balances, Bank, COMMIT_DELAY, START_BALANCE, check},
};
use leasehold::{BoxError, Term};
use leasehold_fence::redis::{Database, FencedScript};
use leasehold_testkit::redis::Redis;
use redis::{
    Arg, Cmd, Pipeline, RedisFuture, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};
use tokio::time::sleep;

/// Delivers each write later, even if its sender has left.
#[derive(Clone)]
struct SlowWrites(MultiplexedConnection);

impl ConnectionLike for SlowWrites {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        if !command.args_iter().any(|arg| matches!(arg, Arg::Simple(b"transfer"))) {
            return self.0.req_packed_command(command);
        }
        let mut connection = self.0.clone();
        let command = command.clone();
        let delivery = tokio::spawn(async move {
            sleep(COMMIT_DELAY).await;
            connection.req_packed_command(&command).await
        });
        Box::pin(async { delivery.await.unwrap() })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.0.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.0.get_db()
    }
}

fn key(account: usize) -> String {
    format!("{{bank}}:{account}")
}

impl Bank for Database<SlowWrites> {
    async fn read(&self, term: &Term) -> Result<Balances, BoxError> {
        let script = FencedScript::new("return redis.call('MGET', unpack(KEYS))");
        let keys = Vec::from_iter((0..ACCOUNTS).map(key));
        let bank = term.open("bank", self.clone()).await?;
        Ok(redis::from_redis_value(bank.run(&script, &keys, &[""; 0]).await?)?)
    }

    async fn write(&self, term: &Term, [from, to]: [(usize, i64); 2]) -> Result<(), BoxError> {
        let script = FencedScript::new("return redis.call('MSET', KEYS[1], ARGV[1], KEYS[2], ARGV[2])");
        let args = [from.1.to_string(), to.1.to_string(), "transfer".to_owned()];
        term.open("bank", self.clone()).await?.run(&script, &[key(from.0), key(to.0)], &args).await?;
        Ok(())
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_sum_is_kept() {
    let server = Redis::new().start().await.unwrap();
    for account in 0..ACCOUNTS {
        server.cli(&["SET", &key(account), &START_BALANCE.to_string()]);
    }
    check(Database::new(SlowWrites(connect(&server.url()).await))).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_damaged_mark_of_the_second_name_is_named() {
    let server = Redis::new().start().await.unwrap();
    server.cli(&["SET", "{bank}:fence:ada", "many"]);
    let node = leasehold::Node::connect("memory:").await.unwrap();
    let guard = node.lease("bob").and("ada").acquire().await.unwrap();
    let error = guard.term().open("bank", Database::new(connect(&server.url()).await)).await.unwrap_err();
    assert!(error.to_string().contains("key {bank}:fence:ada is not a fence token"), "{error}");
}
