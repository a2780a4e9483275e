//! The boot id that all processes share while they have the store open.
//!
//! Stored times are only valid within one boot, whose id Linux exposes in a file. A container may mount
//! a different file over it, and would then treat other processes' leases as left over from an earlier boot.
//!
//! So the first process to open the store records its boot id, and every process holds a shared lock on that
//! record. File locks do not survive a reboot, so a locked record always belongs to the current boot.

use crate::{busy_wait::BusyWait, error::Fault, files::Files, platform};
use leasehold_core::StoreErrorKind;
use std::{
    fs::{File, TryLockError},
    io::{Read, Seek, Write},
    sync::Arc,
};

/// The shared boot id, while this process has the store open.
#[derive(Debug)]
pub(crate) struct SharedBootId {
    pub(crate) id: Arc<str>,
    /// The file with the id, whose shared lock shows that the store is open. It is opened close-on-exec.
    _locked_file: File,
}

impl SharedBootId {
    /// Reads the id that the other processes use. If no other has the store open, stores `kernel_boot_id`
    /// first.
    ///
    /// The result holds a shared lock on the file. Blocks while another process writes the id, and fails with
    /// `Locked` once `busy_wait` gives up.
    pub(crate) fn find(files: &Files, kernel_boot_id: &str, busy_wait: &BusyWait) -> Result<Self, Fault> {
        let path = &files.boot;
        let mut file = files.open_beside(path)?;
        loop {
            match file.try_lock() {
                // No other process has the store open, so the stored id may be from an earlier boot.
                Ok(()) => {
                    write_id(&mut file, kernel_boot_id).map_err(Fault::file(path))?;
                    platform::unlock(&file).map_err(Fault::file(path))?;
                }
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(cause)) => return Err(Fault::file(path)(cause)),
            }
            // Between unlocking and locking again, another process may write the id. So it is read only under
            // the shared lock.
            if file.try_lock_shared().is_ok() {
                let id = read_id(&mut file).map_err(Fault::file(path))?;
                // An empty file means that a writer has not completed, so unlock it and start over.
                if !id.is_empty() {
                    return Ok(Self { id: id.into(), _locked_file: file });
                }
                platform::unlock(&file).map_err(Fault::file(path))?;
            }
            let may_retry = busy_wait.wait();
            if !may_retry {
                return Err(StoreErrorKind::Locked(busy_wait.timeout).into());
            }
        }
    }
}

fn read_id(file: &mut File) -> std::io::Result<String> {
    let mut id = String::new();
    file.rewind()?;
    file.read_to_string(&mut id)?;
    Ok(id.trim().to_owned())
}

/// Replaces the stored id, unless it is `kernel_boot_id` already. The caller must hold the exclusive lock.
fn write_id(file: &mut File, kernel_boot_id: &str) -> std::io::Result<()> {
    if read_id(file).ok().as_deref() != Some(kernel_boot_id) {
        file.set_len(0)?;
        file.rewind()?;
        file.write_all(format!("{kernel_boot_id}\n").as_bytes())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::busy_wait::CallerGuard;
    use std::time::Duration;

    #[test]
    fn first_boot_id_is_shared_until_all_handles_are_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::resolve(&dir.path().join("leases.db")).unwrap();
        let guard = CallerGuard::default();
        let busy_wait = BusyWait::new(Duration::from_secs(5), Arc::new([guard.caller()]));
        let find = |kernel_boot_id| SharedBootId::find(&files, kernel_boot_id, &busy_wait).unwrap();
        let first = find("host");
        let second = find("container");
        assert_eq!((&*first.id, &*second.id), ("host", "host"));
        drop(first);
        assert_eq!(&*find("another container").id, "host");
        drop(second);
        assert_eq!(&*find("the next boot").id, "the next boot");
    }
}
