//! The yardstick: a transaction for each call, with `SELECT … FOR UPDATE` and `UPDATE`, through a pool.

use super::account::Account;
use anyhow::{Context, Result};
use tokio::sync::{Mutex, Semaphore};
use tokio_postgres::{Client, NoTls, Statement};

/// With the same states, and the same room for updates in each page.
pub(super) const CREATE: &str = r#"
    CREATE TABLE accounts (key text COLLATE "C" PRIMARY KEY, state json NOT NULL) WITH (fillfactor = 80);
    INSERT INTO accounts SELECT key, state FROM leasehold_entity.state;
    ANALYZE accounts"#;
const CONNECTIONS: usize = 32;

pub(super) struct RowLocks {
    idle: Mutex<Vec<Connection>>,
    free: Semaphore,
}

struct Connection {
    client: Client,
    select: Statement,
    update: Statement,
}

impl RowLocks {
    pub(super) async fn connect(url: &str) -> Result<Self> {
        let mut idle = Vec::new();
        for _ in 0..CONNECTIONS {
            let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
            drop(tokio::spawn(connection));
            let select = client.prepare("SELECT state::text FROM accounts WHERE key = $1 FOR UPDATE").await?;
            let update = client.prepare("UPDATE accounts SET state = $2::text::json WHERE key = $1").await?;
            idle.push(Connection { client, select, update });
        }
        Ok(Self { idle: Mutex::new(idle), free: Semaphore::new(CONNECTIONS) })
    }

    pub(super) async fn deposit(&self, key: &str, amount: u64) -> Result<u64> {
        let _permit = self.free.acquire().await?;
        let mut connection = self.idle.lock().await.pop().context("a connection has failed")?;
        let transaction = connection.client.transaction().await?;
        let row = transaction.query_one(&connection.select, &[&key]).await?;
        let mut account: Account = serde_json::from_str(row.try_get(0)?)?;
        account.balance += amount;
        transaction.execute(&connection.update, &[&key, &serde_json::to_string(&account)?]).await?;
        transaction.commit().await?;
        self.idle.lock().await.push(connection);
        Ok(account.balance)
    }
}
