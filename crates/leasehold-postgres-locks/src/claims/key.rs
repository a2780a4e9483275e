//! The keys of claimable rows.

use tokio_postgres::types::{FromSqlOwned, ToSql, Type};

/// A type that can be the key of a claimable row. Implement it for other types that `tokio_postgres`
/// supports, such as UUIDs.
pub trait RowKey: ToSql + FromSqlOwned + Clone + Send + Sync {
    /// The PostgreSQL type of the key.
    const TYPE: Type;
    /// The PostgreSQL type of its arrays.
    const ARRAY: Type;
}

macro_rules! impl_row_key {
    ($($key:ty: $scalar:ident, $array:ident;)*) => {$(
        impl RowKey for $key {
            const TYPE: Type = Type::$scalar;
            const ARRAY: Type = Type::$array;
        }
    )*};
}
impl_row_key! {
    i32: INT4, INT4_ARRAY;
    i64: INT8, INT8_ARRAY;
    String: TEXT, TEXT_ARRAY;
}
