//! The keys of claimable rows.

use tokio_postgres::types::{FromSqlOwned, ToSql, Type};

/// A type of row keys. Implement it for other types that `tokio_postgres` supports, such as UUIDs.
pub trait RowKey: ToSql + FromSqlOwned + Clone + Send + Sync {
    /// The PostgreSQL type of the key.
    const TYPE: Type;
    /// The PostgreSQL type of its arrays.
    const ARRAY: Type;
}

macro_rules! keys {
    ($($key:ty: $one:ident, $many:ident;)*) => {$(
        impl RowKey for $key {
            const TYPE: Type = Type::$one;
            const ARRAY: Type = Type::$many;
        }
    )*};
}
keys! {
    i32: INT4, INT4_ARRAY;
    i64: INT8, INT8_ARRAY;
    String: TEXT, TEXT_ARRAY;
}
