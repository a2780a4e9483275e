//! The user account under which a command runs.

use nix::unistd::{Gid, Uid, User, geteuid, setgid, setuid};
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
    groups: Vec<Gid>,
}

impl Account {
    /// Looks up a user by name. This may block on a directory service.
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

    /// Whether this process runs as this user.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.uid == geteuid()
    }

    /// Whether this process can start commands as this user.
    #[must_use]
    pub fn is_usable(&self) -> bool {
        self.is_current() || (cfg!(target_os = "linux") && geteuid().is_root())
    }

    /// Makes the user the owner of an open file.
    pub(super) fn take_ownership(&self, file: impl AsFd) -> io::Result<()> {
        fchown(file, Some(self.uid.as_raw()), None)
    }

    /// Makes this process the user's, for good. It does not allocate, so it may run between fork and exec.
    pub(super) fn switch_to(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        nix::unistd::setgroups(&self.groups)?;
        setgid(self.gid)?;
        Ok(setuid(self.uid)?)
    }
}
