//! The embedded store of leasehold: leases for the processes of one host, in one SQLite file.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_sqlite::SqliteStore::open("sqlite:/var/lib/app/leases.db").await?;
//! # Ok(()) }
//! ```
//!
//! - [`SqliteStore`] is the store. Open it with an address, as above, or with a [`Config`].
//! - [`migrate()`] upgrades a file that has the previous schema.
//! - [`SqliteDriver`] is the [driver](leasehold_core::driver) beneath the store. It keeps versioned entries,
//!   on which `leasehold-core` implements leases.
//!
//! [`docs/stores/sqlite.md`](https://docs.rs/crate/leasehold-sqlite/latest/source/docs/stores/sqlite.md)
//! lists the store's guarantees and limits.
//!
//! # Durability
//! The database uses a write-ahead log, and `BEGIN IMMEDIATE` transactions.
//!
//! - An acquire, a release, a forced release, and a fence check that sees a higher token each cost one
//!   `fsync`, and survive a power loss. On macOS, where a plain `fsync` does not reach the disk,
//!   `F_FULLFSYNC` is used.
//! - Renewals, waiters, messages and the locks of `fence check` cost no `fsync`. They survive the end of any
//!   process, but not a power loss, which ends all leases anyway.
//! - A request for a lease that is held writes nothing, and takes no write lock.
//!
//! A request that fails before its commit has changed nothing. If the commit itself fails, the outcome is
//! unknown, because its pages may already be in the log. A damaged row causes an error that names it. It is
//! never overwritten, and the other leases still work.
//!
//! # Time and boots
//! Expiry uses the clock that counts from the host's boot, and each entry stores the id of that boot. Under
//! another id, leases, waiters and messages have expired, while fencing tokens and notes stay. The id comes
//! from `/proc/sys/kernel/random/boot_id` on Linux, `kern.bootsessionuuid` on macOS, `kern.boot_id` on
//! FreeBSD, and on Windows from the time at which the kernel wrote the registry key
//! `HKLM\HARDWARE\DESCRIPTION`.
//!
//! - The shifted clock of a Linux time namespace is corrected, and containers with their own boot ids agree
//!   on one. A sandbox with its own kernel must not share the file, because each side would take the other's
//!   leases for those of an earlier boot.
//! - On systems other than Linux and macOS, the clock may stop while the host is suspended. A lease then
//!   lasts longer by that time.
//! - A lease that would last longer than the longest ttl is reported as damaged.
//!
//! Fencing tokens follow the wall clock, or the counter in the file if that is higher. They lag behind the clock
//! by a fixed time of under a second, which depends on the host's name and the file's path. So two files that
//! grant a lease in the same millisecond give the same token only once in a thousand times.
//!
//! # Files
//! A missing directory is created with the mode 0700, and files with 0600. Files that root creates, for
//! example with `leasehold status`, belong to the owner of the store or of its directory. On Windows, paths
//! that would silently name another file are refused: `%LOCALAPPDATA%`, `C:leases.db`, the `/c/data` of Git
//! Bash, and options after a `;`.
//!
//! A file that was removed or replaced is noticed before the next request, and opened again. The old holder
//! relies on its lease until its next renewal. Tokens keep rising, unless the clock has gone back too.
//!
//! # Waiting
//! Waiting processes are woken by the operating system's file events, and also poll once per `safety_poll`.
//! Linux allows each user 128 listeners for such events (`fs.inotify.max_user_instances`). A store that gets
//! none reads every 20 ms, and logs that. Other systems do not report that a file was closed, so crashes are
//! looked for every 100 ms there. Windows can report a change late, so a waiting process reads the file every
//! 100 ms.
//!
//! Waiters for a lease are served in order. Processes that wait for the file's lock, or for that of
//! `fence check`, are not. If two processes use one replica id for the same lease, a message reaches only one
//! of them.
//!
//! # Fast crash detection
//! With `crash_witness`, the holder's process keeps a file in `PATH-sessions/` locked. Others take its leases
//! as soon as they can lock that file. The replica that takes the last of them removes the file.
//!
//! - If the file is missing, or is a copy, others wait for the ttl.
//! - They also wait if a store is dropped while its leases are held, because the work may go on in that
//!   process.
//! - Programs that the process starts do not inherit the lock. A forked child that never executes a program
//!   does, so its parent seems alive for as long as the child lives.
//!
//! # Map
//! The private modules, for contributors:
//!
//! ```text
//! driver, shared        SqliteDriver: passes requests to a thread that reads and one that writes
//! worker, writer        those threads; queued writes share a transaction
//! database, entries     one thread's connection, and the rows
//! open, files, migrate  opening or creating the files, and upgrading the schema
//! subscription, wake    notifications, by file events and by polling
//! session               crash detection: a file lock that is released when this process exits
//! boot, shared_boot_id  the host's boot, whose clock the stored times belong to
//! busy_wait             how long a request waits for other processes
//! diagnose, disk        conditions of the host that endanger leases
//! platform              what differs between Unix and Windows
//! config, error         the address, and failures
//! ```

mod boot;
mod busy_wait;
mod config;
mod database;
mod diagnose;
mod disk;
mod driver;
mod entries;
mod error;
mod files;
mod migrate;
mod open;
mod platform;
mod session;
mod shared;
mod shared_boot_id;
mod subscription;
mod wake;
mod worker;
mod writer;

pub use boot::HostClock;
pub use config::{Config, MAX_PATIENCE, MIN_SAFETY_POLL};
pub use driver::{SqliteDriver, SqliteStore};
#[doc(hidden)]
pub use files::{check_local, inode, real_path};
pub use migrate::migrate;
#[doc(hidden)]
pub use subscription::SqliteSubscription;

/// Opens a store for `leasehold::connect`. This non-generic wrapper makes the compiler instantiate the
/// store's code in this crate instead of in `leasehold`.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    SqliteStore::open_shared(address)
}
