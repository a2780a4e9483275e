//! The deprecated API of version 0.0.1, implemented on top of `leasehold-postgres-locks` and
//! `leasehold-fence`. `docs/upgrading.md` lists the replacements.

#![allow(deprecated, reason = "these are the deprecated names")]

use crate::config::{Config, Schema, address};
use leasehold_core::{
    Fence, LeaseName, ResourceName, StoreErrorKind,
    driver::address::{checked_timeout, refuse},
};
pub use leasehold_core::{FencedError, driver::address::MAX_PATIENCE};
use leasehold_fence::postgres as fence;
pub use leasehold_fence::postgres::present;
pub use leasehold_postgres_locks::{
    ClaimError, ClaimTable, DEFAULT_WAIT, Identifier, IdentifierError, Interrupt, Key, LockError,
    MAX_CLAIM_TTL, MAX_SILENCE, MAX_WAIT, MIN_SILENCE, NotLocked, Renewed, RowClaim, RowKey, SessionLock,
    SessionLost, TableName, TransactionLock, WantedLock, exclusive, shared,
};
use std::{fmt, time::Duration};
use tokio_postgres::{
    GenericClient,
    types::{ToSql, Type},
};

/// The largest number of connections of a store.
#[deprecated = "`Config::parse` checks the number of connections"]
pub const MAX_CONNECTIONS: usize = address::MAX_CONNECTIONS;

/// Records `fence` as the highest fencing token of `resource` in `tx`, or fails if it is stale.
#[deprecated = "use `leasehold_fence::postgres::accept`"]
pub async fn fenced<C: GenericClient + Sync>(
    tx: &C,
    resource: &ResourceName,
    lease: &LeaseName,
    fence: Fence,
) -> Result<(), FencedError> {
    Mark::new(resource.clone(), lease.clone()).accept(tx, fence).await
}

/// Identifies the row that stores the highest fencing token that a resource has accepted from a lease.
#[deprecated = "use `leasehold_fence::postgres::Marks`"]
#[derive(Debug, Clone)]
pub struct Mark(fence::Marks, leasehold_core::Mark);

impl Mark {
    pub fn new(resource: ResourceName, lease: LeaseName) -> Self {
        Self(fence::Marks::default(), leasehold_core::Mark { resource, lease })
    }

    pub fn in_schema(self, schema: Schema) -> Self {
        let Self(_, mark) = self;
        Self(fence::Marks::in_schema(&identifier(&schema)), mark)
    }

    pub async fn accept<C: GenericClient + Sync>(&self, tx: &C, fence: Fence) -> Result<(), FencedError> {
        let Self(marks, mark) = self;
        marks.accept(tx, mark, fence).await
    }
}

/// A column that stores the highest accepted fencing token of each row.
#[deprecated = "use `leasehold_fence::postgres::FenceColumn`"]
#[derive(Debug, Clone)]
pub struct FenceColumn(fence::FenceColumn, TableName);

impl FenceColumn {
    pub fn new(table: &TableName, key: &Identifier, fence: &Identifier) -> Self {
        Self(fence::FenceColumn::new(table, key, fence), table.clone())
    }

    pub async fn accept<C, K>(&self, tx: &C, key: &K, key_type: Type, fence: Fence) -> Result<(), FencedError>
    where
        C: GenericClient + Sync,
        K: ToSql + Sync,
    {
        let Self(column, table) = self;
        // The old API takes no lease name. A placeholder is enough, because the name appears only in error
        // messages.
        let mark = leasehold_core::Mark::new(table.to_string(), "unnamed").map_err(FencedError::failed)?;
        column.accept(tx, &mark, key, key_type, fence).await
    }
}

/// A trigger that rejects writes to a table under a stale fencing token.
#[deprecated = "use `leasehold_fence::postgres::FenceTrigger`"]
#[derive(Debug, Clone)]
pub struct FenceTrigger(fence::FenceTrigger);

impl FenceTrigger {
    pub fn new(table: TableName, resource: ResourceName, lease: LeaseName) -> Self {
        Self(fence::FenceTrigger::new(table, leasehold_core::Mark { resource, lease }))
    }

    pub fn in_schema(self, schema: &Schema) -> Self {
        Self(self.0.in_schema(&identifier(schema)))
    }

    pub async fn install<C: GenericClient + Sync>(&self, client: &C) -> Result<(), FencedError> {
        self.0.install(client).await
    }
}

impl fmt::Display for FenceTrigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

fn identifier(schema: &Schema) -> Identifier {
    Identifier::new(schema.as_str())
        .expect("the rules for a schema are stricter than those for an identifier")
}

#[doc(hidden)]
impl Config {
    #[deprecated = "use `schema=` in the address"]
    pub fn with_schema(self, schema: &str) -> Result<Self, StoreErrorKind> {
        Ok(Self { schema: Schema::new(schema)?, ..self })
    }

    #[deprecated = "use `connections=` in the address"]
    pub fn with_connections(self, connections: usize) -> Result<Self, StoreErrorKind> {
        if !(1..=MAX_CONNECTIONS).contains(&connections) {
            return refuse(format!("connections={connections} is out of range: 1 to {MAX_CONNECTIONS}"));
        }
        Ok(Self { connections, ..self })
    }

    #[deprecated = "use `migrate=true` in the address"]
    pub fn migrating(self, migrates: bool) -> Self {
        Self { migrates, ..self }
    }

    #[deprecated = "use `connect_timeout=` in the address"]
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, StoreErrorKind> {
        self.limits.connect_timeout = Some(checked_timeout("connect_timeout", timeout)?);
        Ok(self)
    }

    #[deprecated = "use `response_timeout=` in the address"]
    pub fn with_response_timeout(mut self, timeout: Duration) -> Result<Self, StoreErrorKind> {
        self.limits.response_timeout = Some(checked_timeout("response_timeout", timeout)?);
        Ok(self)
    }

    #[deprecated = "use `session_poll=` in the address"]
    pub fn with_witness_poll(self, every: Duration) -> Result<Self, StoreErrorKind> {
        Ok(Self { session_poll: checked_timeout("session_poll", every)?, ..self })
    }
}
