//! Sessions: file locks, which the operating system releases when it ends a process.
//!
//! An *ephemeral* entry ends with the process that wrote it. To show when that is, each store that writes
//! such entries keeps one file locked.
//!
//! If another process can lock that file, the first process has certainly ended. A *missing* file proves
//! nothing, because any process may have removed it. In that case the entries expire normally.
//!
//! The file is created as `.new-HEX`, locked, and renamed to `HEX.INODE`, the id by which entries name it.

use crate::{
    error::Fault,
    files::Files,
    platform::{self, SessionState},
};
use leasehold_core::{AttemptId, driver::SessionId};
use std::{fs::File, io, path::PathBuf};

/// Marks a file that may not be locked yet, and so must not be taken for an ended session.
const UNFINISHED_PREFIX: &str = ".new-";

/// The locked file of one store. Dropping it removes the file before unlocking it, which does not look like a
/// crash, so its entries live until they expire.
#[derive(Debug)]
pub(crate) struct Session {
    id: SessionId,
    path: PathBuf,
    /// Opened close-on-exec, so that child processes do not keep the lock, and for writing, so that the
    /// kernel reports the close to other processes. It is an `Option` so that `drop` can leak it.
    locked_file: Option<File>,
}

impl Session {
    /// Creates and locks a new file.
    pub(crate) fn open(files: &Files) -> Result<Self, Fault> {
        files.make_dir(&files.sessions)?;
        let nonce = AttemptId::random().to_hex();
        let temp_path = files.sessions.join(format!("{UNFINISHED_PREFIX}{nonce}"));
        let file = files.open_beside(&temp_path)?;
        // No other process knows this name yet, so the lock is free. The file is locked before it gets its
        // final name, so an unlocked file with a final name proves that its process has ended.
        file.try_lock().map_err(|error| Fault::file(&temp_path)(error.into()))?;
        let inode = platform::inode(&file).map_err(Fault::file(&temp_path))?;
        // The inode in the name distinguishes this file from a copy of it, which would be unlocked.
        let id = format!("{nonce}.{inode}");
        let path = files.sessions.join(&id);
        std::fs::rename(&temp_path, &path).map_err(Fault::file(&path))?;
        Ok(Self { id: id.into(), path, locked_file: Some(file) })
    }

    /// The id by which entries name this session.
    pub(crate) const fn id(&self) -> &SessionId {
        &self.id
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The file is removed before the lock is released. Otherwise the end of this store would look like
        // the end of its process.
        match std::fs::remove_file(&self.path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // For example, the directory has become read-only. While the file exists, its lock must not be
            // released before the process ends. So the file handle is leaked.
            Err(_) => std::mem::forget(self.locked_file.take()),
        }
    }
}

/// Whether this is a valid session id. Anything else must never become part of a path.
pub(crate) fn is_id(id: &str) -> bool {
    parse_inode(id).is_some()
}

/// Returns the inode of an id of the form `HEX.INODE`, or `None` for any other text.
fn parse_inode(id: &str) -> Option<u64> {
    let (nonce, inode) = id.split_once('.')?;
    // `parse` alone would also accept a leading `+`.
    let is_decimal = !inode.is_empty() && inode.bytes().all(|b| b.is_ascii_digit());
    if AttemptId::from_hex(nonce).is_none() || !is_decimal {
        return None;
    }
    inode.parse().ok()
}

/// Probes the lock of a session's file. An invalid id or an I/O error proves nothing, and gives `Unknown`.
pub(crate) fn state(files: &Files, id: &str) -> SessionState {
    let Some(inode) = parse_inode(id) else { return SessionState::Unknown };
    platform::probe_session(&files.sessions.join(id), inode).unwrap_or(SessionState::Unknown)
}

/// Removes the file of a session that has ended.
pub(crate) fn remove(files: &Files, id: &str) {
    if is_id(id) {
        drop(std::fs::remove_file(files.sessions.join(id)));
    }
}

/// Removes abandoned `.new-` files, and returns the sessions whose processes have ended.
pub(crate) fn sweep_and_list_ended(files: &Files) -> Vec<SessionId> {
    let Ok(entries) = std::fs::read_dir(&files.sessions) else { return Vec::new() };
    let names = entries.flatten().filter_map(|file| file.file_name().into_string().ok());
    let (unfinished, finished): (Vec<_>, Vec<_>) =
        names.partition(|name| name.starts_with(UNFINISHED_PREFIX));
    for name in unfinished {
        let path = files.sessions.join(name);
        // Skip locked files, which another process is still setting up. Removing a file just before its
        // creator locks it is safe: the creator's rename fails, and its next request creates a new file.
        if File::open(&path).is_ok_and(|file| file.try_lock().is_ok()) {
            drop(std::fs::remove_file(path));
        }
    }
    let ended = finished.into_iter().filter(|name| state(files, name) == SessionState::Ended);
    ended.map(SessionId::from).collect()
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    /// A living process whose store is closed must not look ended because a directory has become read-only.
    #[test]
    fn a_session_whose_file_cannot_be_removed_keeps_its_lock() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::resolve(&dir.path().join("leases.db")).unwrap();
        let session = Session::open(&files).unwrap();
        // Put a directory at the session's path, so that `remove_file` fails even for root.
        let (path, aside) = (session.path.clone(), dir.path().join("aside"));
        std::fs::rename(&path, &aside).unwrap();
        std::fs::create_dir(&path).unwrap();
        drop(session);
        assert!(
            File::open(&aside).unwrap().try_lock_shared().is_err(),
            "the lock must be held until the process exits"
        );
    }
}
