//! A holder is paused at any point of its writes, its successor writes, and the holder wakes and writes on: none of that is accepted.
//! The same run without the fence must accept the late write. That shows that the test can see one.
//!
//! The holder is a real process. Nobody waits for a lease to expire: the successor simply has the higher fence.
//!
//! A file, SQLite and PostgreSQL take several steps under a lock. An object is read, and then replaced on a condition. A journal
//! records a request, sends it, and removes it. A pause can fall between any two of these steps. Redis, a service and an actor
//! compare and write in one request, so there it falls before the request, or before its answer is read.

mod actor;
mod file;
mod holder;
mod http;
mod idempotent;
mod object;
mod postgres;
mod redis;
mod resource;
mod rounds;
mod sqlite;

/// Makes the two tests of each resource, and the process that they share.
macro_rules! resources {
    ($($(#[$need:meta])? $test:ident: $resource:ty,)*) => {
        mod a_paused_holder_changes_nothing {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                $(#[$need])?
                async fn $test() {
                    crate::paused::rounds::with_a_fence::<$resource>(stringify!($test)).await;
                }
            )*
        }

        mod without_a_fence_a_late_write_is_accepted {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                $(#[$need])?
                async fn $test() {
                    crate::paused::rounds::without_a_fence::<$resource>(stringify!($test)).await;
                }
            )*
        }

        #[tokio::test]
        #[ignore = "the part of a holder that is paused"]
        async fn role_of_holder() {
            if !leasehold_testkit::process::is_role(holder::ROLE) {
                return;
            }
            match std::env::var("RESOURCE").unwrap().as_str() {
                $(stringify!($test) => holder::write_on::<$resource>().await,)*
                other => panic!("there is no {other}"),
            }
        }
    };
}

resources! {
    in_a_file: crate::paused::file::Lines,
    #[ignore = "needs MinIO"]
    in_an_object: crate::paused::object::Lines,
    in_a_service: crate::paused::http::Requests,
    in_an_actor: crate::paused::actor::Value,
    in_idempotent_requests: crate::paused::idempotent::Payments,
    #[ignore = "needs PostgreSQL"]
    in_postgres: crate::paused::postgres::Rows,
    #[ignore = "needs Redis"]
    in_redis: crate::paused::redis::List,
    in_sqlite: crate::paused::sqlite::Rows,
}
