//! A lab of hosts with real TCP between them, for the faults that loopback cannot show: a host that loses
//! power or is cut off says nothing, whereas the kernel closes the connections of a killed process.
//!
//! [`run`] starts the test again in namespaces of its own, which have no link to the machine's network. There
//! the test's process is the router, and each host is a further network namespace. A fault is a rule of the
//! router, so a sender learns nothing of it, and the test itself still reaches every host. All hosts share
//! the files and the boot clock.
//!
//! The lab needs Linux, iproute2, nftables and util-linux, and either user namespaces or root.
//!
//! ```no_run
//! use leasehold_testkit::lab;
//! use std::process::Command;
//!
//! lab::run(|lab| {
//!     let redis = lab::Redis::start(lab, "db");
//!     lab.add_host("a");
//!     let _holder = lab.spawn("a", Command::new("leasehold").env("LEASEHOLD_STORE", redis.url()));
//!     lab.partition(&["a"], &["db"]);
//!     lab.heal();
//! });
//! ```

mod etcd;
mod network;
mod postgres;
mod redis;
mod sandbox;

pub use etcd::Etcd;
pub use network::{Lab, ROUTER};
pub use postgres::Postgres;
pub use redis::{Redis, RedisCluster, Sentinels};

/// Runs `test` in a new lab. When it ends, the kernel removes all its processes, hosts, rules and files.
///
/// This must be all that the calling test does, because the test runs again from its beginning. Its name is
/// taken from its thread.
///
/// # Panics
/// If `test` panics, or if this machine lacks what the lab [needs](crate::needs).
pub fn run(test: impl FnOnce(&Lab)) {
    let thread = std::thread::current();
    let name = thread.name().expect("the harness names a test's thread");
    if sandbox::is_inside(name) {
        sandbox::mount_private_files();
        test(&Lab::new());
    } else {
        sandbox::run_inside(name);
    }
}
