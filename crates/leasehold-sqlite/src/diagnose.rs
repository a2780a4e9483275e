//! Conditions of the host and of the file that endanger leases.

use crate::{
    boot::HostClock,
    database::Database,
    error::Fault,
    files::Files,
    platform::{self, Disk, DiskKind},
    wake::FileEvents,
};
use leasehold_core::{
    Finding,
    Severity::{Danger, Info, Warning},
};
use std::sync::Arc;

/// The free space below which a warning is given, because a WAL checkpoint or a burst of writes may not fit.
const LOW_FREE_BYTES: u64 = 16 * 1024 * 1024;

const PERMISSION_BITS: u32 = 0o777;
const GROUP_AND_OTHER_BITS: u32 = 0o077;
const WORLD_WRITABLE: u32 = 0o002;
/// On a directory, this bit keeps users from removing or renaming each other's files.
const STICKY: u32 = 0o1000;

/// Runs all checks; the worst finding comes first. This reads the whole file, which is small.
pub(crate) fn diagnose(database: &mut Database) -> Result<Vec<Finding>, Fault> {
    let files = database.shared.files.clone();
    let mut findings = Vec::new();
    if let Some(disk) = platform::disk(&files.db) {
        findings.extend(disk_findings(&files, disk));
    }
    findings.extend(file_findings(&files)?);
    findings.extend(database_findings(database)?);
    findings.extend(host_findings(&files));
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(findings)
}

/// Checks the kind of filesystem, whether it is writable, and its free space.
fn disk_findings(files: &Files, disk: Disk) -> Vec<Finding> {
    let db = files.db.display();
    let mut findings = Vec::new();
    match disk.kind {
        DiskKind::Ordinary => {}
        DiskKind::Memory => {
            let text = format!(
                "{db} is on a filesystem in memory. A restart of the host loses the records of schedules, \
                 and the tokens that `fence check` has accepted. Put the file on a disk."
            );
            findings.push(Finding { severity: Warning, code: "tmpfs", text });
        }
        DiskKind::Layer => {
            let text = format!(
                "{db} is in the writable layer of a container. No other container sees these leases, and \
                 they are lost with the container. Put the file on a volume that all its users mount."
            );
            findings.push(Finding { severity: Warning, code: "container-layer", text });
        }
        DiskKind::Remote(kind) | DiskKind::Forwarded(kind) => {
            let text = format!(
                "{db} is on {kind}. SQLite needs memory and locks that all users of the file share, so two \
                 hosts or two guests could hold one lease at once. Put the file on a local disk, or use a \
                 store with a server."
            );
            findings.push(Finding { severity: Danger, code: "network-filesystem", text });
        }
    }
    if disk.read_only {
        let text = format!(
            "The disk of {db} is read-only, so no lease can be acquired or renewed. Mount it writable."
        );
        findings.push(Finding { severity: Danger, code: "read-only", text });
    } else if disk.free < LOW_FREE_BYTES {
        let free_kib = disk.free / 1024;
        let text = format!(
            "The disk of {db} has {free_kib} KiB left. Once it is full, no lease can be acquired or renewed. \
             Free some space."
        );
        findings.push(Finding { severity: Warning, code: "little-room", text });
    }
    findings
}

/// Checks the permissions of the database and its directory, and looks for hard links.
fn file_findings(files: &Files) -> Result<Vec<Finding>, Fault> {
    let db = files.db.display();
    let Some(metadata) = files.metadata()? else { return Ok(Vec::new()) };
    let mode = platform::mode(&metadata).unwrap_or(0) & PERMISSION_BITS;
    let link_count = platform::link_count(&files.db).unwrap_or(1);
    let directory = files.db.parent().and_then(|dir| std::fs::metadata(dir).ok());
    let directory_mode = directory.as_ref().and_then(platform::mode).unwrap_or(0);
    let mut findings = Vec::new();

    if mode & GROUP_AND_OTHER_BITS != 0 {
        let text = format!(
            "{db} has mode {mode:04o}. Anyone who can write it can take, end or forge every lease in it, \
             and anyone who can read it can see the notes. If this is not intended, run chmod 600 on the \
             file and on those beside it."
        );
        findings.push(Finding { severity: Warning, code: "file-mode", text });
    }
    if link_count > 1 {
        let text = format!(
            "{db} has {link_count} names (hard links). A process that opens the file by another name does \
             not see this name's log, so two processes could hold one lease at once. Remove the other \
             names."
        );
        findings.push(Finding { severity: Danger, code: "hard-link", text });
    }
    if directory_mode & WORLD_WRITABLE != 0 && directory_mode & STICKY == 0 {
        let text = format!(
            "Any user may rename and remove files in the directory of {db}. If the file is removed, its \
             leases can have two holders. Run chmod o-w on the directory."
        );
        findings.push(Finding { severity: Warning, code: "open-directory", text });
    }
    Ok(findings)
}

/// Checks the journal mode, and runs SQLite's quick integrity check.
fn database_findings(database: &mut Database) -> Result<Vec<Finding>, Fault> {
    let mode = database.pragma("journal_mode")?;
    let check = database.pragma("quick_check(1)")?;
    let mut findings = Vec::new();

    if mode != "wal" {
        let text = format!(
            "The journal mode is {mode:?} instead of wal, so another program has changed it. Readers and \
             writers block each other until the store is reopened, which restores wal."
        );
        findings.push(Finding { severity: Danger, code: "wal-off", text });
    }
    if check != "ok" {
        let text = format!(
            "SQLite reports that the file is malformed: {check}. Leases may be refused or lost. Stop all \
             programs that use the file, make a copy of it, and restore it with `sqlite3 FILE .recover`."
        );
        findings.push(Finding { severity: Danger, code: "corrupt", text });
    }
    Ok(findings)
}

/// Checks file events and the clock. Trying out file events creates the watched paths if they are missing.
fn host_findings(files: &Files) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(cause) = FileEvents::new(files, Arc::default()) {
        let text = format!(
            "The system provides no file events ({cause}), so waiting replicas read the file fifty times a \
             second instead. On Linux, raise fs.inotify.max_user_instances."
        );
        findings.push(Finding { severity: Warning, code: "no-events", text });
    }
    if HostClock::new().is_shifted() {
        let text = String::from(
            "This process runs in a time namespace, where the boot clock is shifted. The store corrects the \
             shift. Nothing needs to be done.",
        );
        findings.push(Finding { severity: Info, code: "time-namespace", text });
    }
    let clock_counts_suspension =
        cfg!(any(target_os = "linux", target_os = "android", target_os = "macos", windows));
    if !clock_counts_suspension {
        let text = String::from(
            "This system's monotonic clock may stop while the host is suspended. A lease then stays held \
             longer than its ttl, by the time of the suspension. Do not suspend the host.",
        );
        findings.push(Finding { severity: Warning, code: "clock", text });
    }
    findings
}
