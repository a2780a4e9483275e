//! [`Casting`], the builder that configures and starts a `replica` process.

use super::Replica;
use crate::{Effects, FencedLog, FullDisk, TTL, WallClock, shim::Shim, with_long_timeouts};
use leasehold_testkit::lab::Lab;
use std::{
    ffi::OsString,
    fs,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// The uid of `nobody`, who owns nothing.
const NOBODY: u32 = 65_534;

/// A builder for a replica process.
#[derive(Debug)]
#[must_use = "nothing is started before `elect`, `hold` or `hold_once` is called"]
pub struct Casting {
    id: String,
    program: PathBuf,
    store: String,
    has_long_timeouts: bool,
    ttl: Duration,
    arguments: Vec<OsString>,
    environment: Vec<(&'static str, OsString)>,
    user: Option<u32>,
}

impl Casting {
    pub(crate) fn new(program: &str, store: &str, lease: &str, id: &str) -> Self {
        Self {
            id: id.into(),
            program: program.into(),
            store: store.into(),
            has_long_timeouts: true,
            ttl: TTL,
            arguments: ["--lease", lease, "--replica", id].map(OsString::from).into(),
            environment: Vec::new(),
            user: None,
        }
    }

    fn with_option(mut self, option: &str, value: impl std::fmt::Display) -> Self {
        self.arguments.extend([option.into(), value.to_string().into()]);
        self
    }

    fn preload(mut self, shim: &Shim) -> Self {
        self.environment.extend(shim.environment().map(|(name, path)| (name, path.into())));
        self
    }

    /// Sets the lease's ttl, instead of [`TTL`].
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Renews ten times a second, whatever the ttl.
    pub fn renewing_often(self) -> Self {
        self.with_option("--renew-every", "100ms")
    }

    /// Keeps the store's own timeouts, for a test in which one must fire.
    pub const fn with_default_timeouts(mut self) -> Self {
        self.has_long_timeouts = false;
        self
    }

    /// Adds switches of the program, separated by blanks. Its `--help` describes them.
    pub fn flags(mut self, flags: &str) -> Self {
        self.arguments.extend(flags.split(' ').map(OsString::from));
        self
    }

    /// Sets the time limit of the replica's shutdown.
    pub fn stopping_within(self, within: Duration) -> Self {
        self.with_option("--within", humantime::format_duration(within))
    }

    /// Sends the worker's writes to this log.
    pub fn writing_to(self, log: &FencedLog) -> Self {
        self.with_option("--log", log.address())
    }

    /// Makes the worker write at this interval, without an order.
    pub fn writing_every(self, every: Duration) -> Self {
        self.with_option("--every", humantime::format_duration(every))
    }

    /// Reaches the store by another address, such as [that of a proxy](crate::Site::address_via).
    pub fn at(mut self, address: String) -> Self {
        self.store = address;
        self
    }

    /// Runs the replica under a wall clock that can be stepped.
    pub fn under(self, clock: &WallClock) -> Self {
        self.preload(&clock.0)
    }

    /// Runs the replica on a disk that can be made full.
    pub fn on(self, disk: &FullDisk) -> Self {
        self.preload(&disk.0)
    }

    /// Runs the replica as a user to whom permissions apply. If the test runs as root, that is `nobody`, with
    /// a copy of the program below `dir`.
    ///
    /// # Panics
    /// If the program cannot be copied.
    pub fn unprivileged(mut self, dir: &Path) -> Self {
        if rustix::process::geteuid().is_root() {
            // Other users may have no access to the build directory.
            let copy = dir.join("replica");
            fs::copy(&self.program, &copy).expect("room for a copy of the program");
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("the test's own directory");
            self.program = copy;
            self.user = Some(NOBODY);
        }
        self
    }

    /// Runs the replica on a host of the lab.
    pub fn on_host(mut self, lab: &Lab, host: &str) -> Self {
        let command = lab.command(host, Command::new(&self.program).args(&self.arguments));
        self.program = command.get_program().into();
        self.arguments = command.get_args().map(OsString::from).collect();
        self
    }

    /// Starts a replica that campaigns until it is ended.
    #[must_use]
    pub fn elect(self) -> Replica {
        self.start("elect")
    }

    /// Starts a replica that waits for the lease, and holds it once.
    #[must_use]
    pub fn hold(self) -> Replica {
        self.start("hold")
    }

    /// Starts a replica that tries to hold the lease, and does not wait.
    #[must_use]
    pub fn hold_once(self) -> Replica {
        self.start("try")
    }

    /// Starts a replica that runs the schedules of [`Effects`], which are due in every second, until it is
    /// ended.
    #[must_use]
    pub fn schedule(self, effects: &Effects) -> Replica {
        self.with_option("--effects", effects.0.display()).start("schedule")
    }

    fn start(self, mode: &str) -> Replica {
        let mut command = Command::new(&self.program);
        let store = if self.has_long_timeouts { with_long_timeouts(&self.store) } else { self.store };
        let ttl = humantime::format_duration(self.ttl).to_string();
        command
            .args(&self.arguments)
            .args(["--store", &store, "--ttl", &ttl, "--mode", mode])
            .envs(self.environment);
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        Replica::start(&self.id, &mut command)
    }
}
