//! The content of the mark's file: one line of JSON, followed by the content of an append in progress.
//!
//! The *mark* is the highest fencing token that the data file has accepted. Its file doubles as a write-ahead
//! log: an append is stored here first, then copied to the data file, and then truncated away.

use super::folder::sync_folder;
use leasehold_core::{Fence, LeaseName, Mark, internal::format};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{
    fs::File,
    io::{self, Seek, SeekFrom, Write},
    path::Path,
};

/// The first line of the mark's file, `NAME.fence`: the highest accepted token, and its lease.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record {
    lease: LeaseName,
    pub(super) fence: Fence,
    /// The append for which this record was written, if any. The field remains after the append is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    appending: Option<PendingAppend>,
    /// Fields that a newer release has written. They are preserved.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// The byte range of an append in the data file. The append is complete once its content has been removed
/// from the mark's file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct PendingAppend {
    /// The length of the file before the append.
    pub(super) at: u64,
    /// The length of the appended content.
    pub(super) bytes: u64,
}

impl Record {
    /// Creates the record that replaces `last`, and keeps its unknown fields.
    pub(super) fn new(
        mark: &Mark,
        fence: Fence,
        appending: Option<PendingAppend>,
        last: Option<Self>,
    ) -> Self {
        let unknown = last.map(|last| last.unknown).unwrap_or_default();
        Self { lease: mark.lease.clone(), fence, appending, unknown }
    }

    /// Returns whether the data file can be replaced under `fence` without saving a new record.
    ///
    /// A record that mentions an append must be overwritten first, even if that append is complete. Its
    /// content may reappear after a power loss, and would then be applied to the new file.
    pub(super) fn is_unchanged_for(&self, fence: Fence) -> bool {
        self.fence == fence && self.appending.is_none()
    }

    /// Serializes the record, with its final newline.
    pub(super) fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("names and numbers are JSON");
        line.push(b'\n');
        line
    }

    /// Parses the record, and the content that must still be appended. The error says what is wrong.
    pub(super) fn parse<'a>(stored: &'a [u8], mark: &Mark) -> Result<(Self, Option<&'a [u8]>), String> {
        format::check(stored)?;
        let end = stored.iter().position(|byte| *byte == b'\n').ok_or("its first line is incomplete")?;
        let line = &stored[..end];
        let content = &stored[end + 1..];

        let record: Self = serde_json::from_slice(line).map_err(|error| error.to_string())?;
        if record.lease != mark.lease {
            return Err(format!(
                "it belongs to lease {}, and fence tokens of different leases cannot be compared",
                record.lease
            ));
        }

        if content.is_empty() {
            return Ok((record, None));
        }
        match record.appending {
            Some(PendingAppend { bytes, .. }) if content.len() as u64 == bytes => Ok((record, Some(content))),
            _ => {
                Err("the data after its first line does not have the length that the line states".to_owned())
            }
        }
    }

    /// Writes `content` to the data file at `path`, overwriting any partial append, and then removes the
    /// content from the mark's file. This can be repeated after any interruption.
    ///
    /// Fails without writing if the length of the data file shows that another program has changed it.
    pub(super) fn complete_append(&self, path: &Path, mark_path: &Path, content: &[u8]) -> io::Result<()> {
        let Some(PendingAppend { at, bytes }) = self.appending else { return Ok(()) };
        let mut file = File::options().create(true).truncate(false).write(true).open(path)?;
        let length = file.metadata()?.len();
        if !(at..=at + bytes).contains(&length) {
            return Err(io::Error::other(format!(
                "{} has {length} bytes, which does not fit the interrupted append of {bytes} bytes at {at}, \
                 so another program has changed it: save the data after the first line of {}, then delete it \
                 from that file",
                path.display(),
                mark_path.display()
            )));
        }

        file.set_len(at)?;
        file.seek(SeekFrom::Start(at))?;
        file.write_all(content)?;
        file.sync_all()?;
        sync_folder(path)?;

        // Truncating is atomic if the process is killed. A power loss may undo it, and then the same bytes
        // are written again.
        let mark_file = File::options().write(true).open(mark_path)?;
        mark_file.set_len(mark_file.metadata()?.len().saturating_sub(bytes))
    }
}
