//! The user account under which a command runs.

use nix::unistd::{Gid, Uid, User, geteuid, setgid, setuid};
use rustix::fs::{Mode, fchmod};
use std::{
    io,
    os::{fd::AsFd, unix::fs::fchown},
    path::PathBuf,
};

/// An entry of the user database, with its groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The login name.
    pub name: String,
    /// The home directory, which may not exist.
    pub home: PathBuf,
    uid: Uid,
    gid: Gid,
    /// The groups of the user. Outside Linux, this is only the primary group.
    groups: Vec<Gid>,
}

impl Account {
    /// Looks up a user by name, and returns `None` if there is none. This may block on a directory service.
    ///
    /// # Errors
    /// If the user database cannot be read.
    pub fn named(name: &str) -> io::Result<Option<Self>> {
        let Some(User { name, dir, uid, gid, .. }) = User::from_name(name)? else { return Ok(None) };
        #[cfg(target_os = "linux")]
        let groups = nix::unistd::getgrouplist(&std::ffi::CString::new(name.as_str())?, gid)?;
        #[cfg(not(target_os = "linux"))]
        let groups = vec![gid];
        Ok(Some(Self { name, home: dir, uid, gid, groups }))
    }

    /// Returns whether this process runs as this user.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.uid == geteuid()
    }

    /// Returns whether this process can spawn and kill commands as this user.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.missing_privileges().is_none()
    }

    /// Returns advice for the operator if this process cannot spawn and kill commands as this user.
    /// Running them as another user requires root on Linux, and is not supported elsewhere.
    pub(crate) fn missing_privileges(&self) -> Option<String> {
        if self.is_current() {
            return None;
        }
        #[cfg(target_os = "linux")]
        if geteuid().is_root() {
            use rustix::thread::{CapabilitySet, capabilities};
            // Root may have been stripped of capabilities. If they cannot be read, assume that it has all.
            let effective = capabilities(None).map_or_else(|_| CapabilitySet::all(), |sets| sets.effective);
            // Without CAP_KILL we could not kill the command, which would outlast its time limit and its
            // lease.
            let needed = CapabilitySet::SETUID | CapabilitySet::SETGID | CapabilitySet::KILL;
            let missing: Vec<_> =
                (needed - effective).iter_names().map(|(name, _)| format!("CAP_{name}")).collect();
            if missing.is_empty() {
                return None;
            }
            return Some(format!("give leasehold {}, or start it as that user", missing.join(" and ")));
        }
        Some("start leasehold as that user, or as root".to_owned())
    }

    /// Gives the user permission to reopen one of our pipes, which a script does with `>/dev/stderr`.
    pub(super) fn share(&self, pipe: impl AsFd) -> io::Result<()> {
        // Without CAP_CHOWN, fall back to chmod. That is safe: a pipe has no name, so only a process that may
        // inspect its holders can reach it.
        fchown(&pipe, Some(self.uid.as_raw()), None)
            .or_else(|_| Ok(fchmod(&pipe, Mode::from_raw_mode(0o666))?))
    }

    /// Switches this process to the user, permanently. It does not allocate, so it may run between fork and
    /// exec.
    pub(super) fn switch_to(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        nix::unistd::setgroups(&self.groups)?;
        setgid(self.gid)?;
        setuid(self.uid)?;
        // Clear the capabilities explicitly: setuid keeps the inheritable set, and with some securebits all
        // sets.
        #[cfg(target_os = "linux")]
        {
            use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
            let none = CapabilitySet::empty();
            set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
        }
        Ok(())
    }
}
