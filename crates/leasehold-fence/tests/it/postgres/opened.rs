//! Databases that a term opens, on deadpool and on sqlx.

/// Makes a test for each client of each function.
macro_rules! on_each_client {
    ($($case:ident),+ $(,)?) => {$(
        mod $case {
            #[tokio::test]
            #[ignore = "needs PostgreSQL"]
            async fn on_deadpool() {
                Box::pin(super::$case(super::Adapter::Tokio)).await;
            }

            #[cfg(feature = "sqlx")]
            #[tokio::test]
            #[ignore = "needs PostgreSQL"]
            async fn on_sqlx() {
                Box::pin(super::$case(super::Adapter::Sqlx)).await;
            }
        }
    )+};
}

mod clients;
mod doubts;
mod extended;
mod failover;
mod health;
mod stage;
mod transactions;
mod transfers;
