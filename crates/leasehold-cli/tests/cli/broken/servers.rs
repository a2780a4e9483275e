//! The servers that all cases share, and how one replica's access to them is broken and mended.

use super::case::{Case, Client, Fault, Work};
use leasehold_entity::Storage;
use leasehold_fence::postgres::{Identifier, grants_sql, marks_sql};
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{Postgres, PostgresServer},
    redis::{Redis, RedisServer, Reply},
};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

pub struct Servers {
    postgres: Option<Admin>,
    redis: Option<RedisServer>,
}

/// One connection serves all cases, because concurrent changes of rights would conflict.
struct Admin {
    client: tokio_postgres::Client,
    server: PostgresServer,
}

/// The role of one replica, and its link to the server.
pub struct Account<'a> {
    pub replica: &'static str,
    pub url: String,
    /// Whether the replica's own code fails.
    pub is_failing: Arc<AtomicBool>,
    case: Case,
    role: String,
    proxy: Proxy,
    servers: &'a Servers,
}

impl Servers {
    pub async fn start(cases: &[Case]) -> Self {
        let mut servers = Self { postgres: None, redis: None };
        if cases.iter().any(|case| case.client == Client::Redis) {
            servers.redis = Some(Redis::new().start().await.unwrap());
        }
        if cases.iter().any(|case| case.client != Client::Redis) {
            servers.postgres = Some(Admin::start().await);
        }
        servers
    }

    /// Creates the tables or rows of a case, and the accounts of its replicas.
    pub async fn prepare(&self, case: Case) -> [Account<'_>; 2] {
        let id = case.id();
        if case.client == Client::Storage {
            self.sql(&Storage::postgres_sql(&id).unwrap()).await;
            self.sql(&format!(
                "GRANT USAGE ON SCHEMA {id}_entity TO app;
                 GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {id}_entity TO app"
            ))
            .await;
        } else if case.client != Client::Redis {
            let last = case.work.lanes() - 1;
            self.sql(&format!("INSERT INTO progress SELECT '{id}/' || generate_series(0, {last}), 0")).await;
        }
        [self.account(case, "a").await, self.account(case, "b").await]
    }

    async fn account(&self, case: Case, replica: &'static str) -> Account<'_> {
        let role = format!("{replica}_{}", case.id());
        let proxy;
        let mut url;
        if case.client == Client::Redis {
            self.redis(&["ACL", "SETUSER", &role, "on", ">right", "~*", "+@all"]);
            proxy = Proxy::start(self.redis.as_ref().unwrap().addr()).await.unwrap();
            url = format!("redis://{role}:right@{}", proxy.addr());
        } else {
            self.sql(&format!("CREATE ROLE {role} LOGIN PASSWORD 'right' IN ROLE app")).await;
            proxy = Proxy::start(self.admin().server.addr()).await.unwrap();
            url = format!("postgres://{role}:right@{}/postgres?sslmode=disable", proxy.addr());
        }
        if case.client == Client::Storage {
            url = format!("{url}&schema={}", case.id());
        }
        Account { replica, url, is_failing: Arc::default(), case, role, proxy, servers: self }
    }

    const fn admin(&self) -> &Admin {
        self.postgres.as_ref().unwrap()
    }

    async fn sql(&self, statements: &str) {
        self.admin().client.batch_execute(statements).await.unwrap();
    }

    fn redis(&self, words: &[&str]) -> Reply {
        self.redis.as_ref().unwrap().cli(words)
    }
}

impl Admin {
    async fn start() -> Self {
        // Without optimisation, a login by SCRAM computes for too long.
        let server = Postgres::new()
            .config("max_connections", "1000")
            .config("password_encryption", "md5")
            .hba("host all postgres 127.0.0.1/32 trust")
            .hba("host all all 127.0.0.1/32 md5");
        let server = server.start().await.unwrap();
        let (client, connection) =
            tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        let schema = Identifier::new("leasehold").unwrap();
        // No constraint refuses a doubled record, so that the check finds it.
        let tables = "CREATE ROLE app;
            CREATE SCHEMA leasehold;
            CREATE TABLE entry (lane text, number bigint);
            CREATE TABLE progress (lane text PRIMARY KEY, last bigint);
            GRANT SELECT, INSERT, UPDATE ON entry, progress TO app";
        for statements in [tables, &marks_sql(&schema), &grants_sql(&schema, "app")] {
            client.batch_execute(statements).await.unwrap();
        }
        Self { client, server }
    }
}

impl Account<'_> {
    pub async fn break_down(&self) {
        match self.case.fault {
            Fault::FailingJob => self.is_failing.store(true, Relaxed),
            Fault::RefusedConnections => {
                self.proxy.refuse();
                self.proxy.reset();
            }
            Fault::SilentLink => {
                self.proxy.hold(Direction::Up);
                self.proxy.hold(Direction::Down);
            }
            _ if self.case.client == Client::Redis => self.break_redis(),
            _ => self.break_postgres().await,
        }
    }

    async fn break_postgres(&self) {
        let role = &self.role;
        let change = match self.case.fault {
            Fault::RevokedRights => return self.servers.sql(&format!("REVOKE app FROM {role}")).await,
            Fault::RefusedLogin => "PASSWORD 'other'",
            Fault::Full | Fault::FullAtJoin => "CONNECTION LIMIT 0",
            _ => "SET default_transaction_read_only = on",
        };
        self.servers.sql(&format!("ALTER ROLE {role} {change}")).await;
        let end = format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'");
        self.servers.sql(&end).await;
        // This also ends a session that was just logging in.
        self.proxy.reset();
    }

    /// The limit of clients and the role of a Redis apply to all its users, so these faults imitate them.
    fn break_redis(&self) {
        match self.case.fault {
            Fault::RevokedRights => self.set_redis_user(&["-@all"]),
            Fault::RefusedLogin => {
                self.set_redis_user(&["resetpass", ">other"]);
                self.servers.redis(&["CLIENT", "KILL", "USER", &self.role]);
            }
            Fault::Full | Fault::FullAtJoin => {
                self.proxy.turn_away(usize::MAX, b"-ERR max number of clients reached\r\n");
                self.proxy.reset();
            }
            _ => self.set_redis_user(&["-@write"]),
        }
    }

    fn set_redis_user(&self, rules: &[&str]) {
        self.servers.redis(&[&["ACL", "SETUSER", &self.role], rules].concat());
    }

    /// Ends the fault, and leaves the sessions as they are.
    pub async fn mend(&self) {
        let role = &self.role;
        self.is_failing.store(false, Relaxed);
        self.proxy.heal();
        if self.case.client == Client::Redis {
            return self.set_redis_user(&[">right", "+@all"]);
        }
        self.servers
            .sql(&format!(
                "ALTER ROLE {role} PASSWORD 'right' CONNECTION LIMIT -1; ALTER ROLE {role} RESET ALL;
                 GRANT app TO {role}"
            ))
            .await;
    }

    /// Returns the numbers of a lane's records, as the server has them.
    pub async fn stored(&self, lane: u32) -> Vec<i64> {
        let id = self.case.id();
        if self.case.client == Client::Redis {
            let entries = self.servers.redis(&["LRANGE", &format!("{id}/{lane}:entries"), "0", "-1"]);
            return entries.text().lines().map(|line| line.parse().unwrap()).collect();
        }
        let client = &self.servers.admin().client;
        if self.case.work == Work::Entities {
            let sql = format!("SELECT state::text FROM {id}_entity.state WHERE key = $1");
            let row = client.query_one(&sql, &[&super::workers::key_of(&id, lane)]).await.unwrap();
            return serde_json::from_str::<super::workers::Tally>(row.get(0)).unwrap().numbers;
        }
        let sql = "SELECT number FROM entry WHERE lane = $1 ORDER BY number";
        let rows = client.query(sql, &[&format!("{id}/{lane}")]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Returns the path of the `psql` that belongs to the server.
    pub async fn psql(&self) -> String {
        let sql = "SELECT setting || '/psql' FROM pg_config WHERE name = 'BINDIR'";
        self.servers.admin().client.query_one(sql, &[]).await.unwrap().get(0)
    }
}
