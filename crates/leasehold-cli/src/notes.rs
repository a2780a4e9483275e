//! Passes *notes*, the bytes that one term (a period of holding a lease) leaves for the next, to and from the
//! child process as files.
//!
//! The files are in a temporary directory that is private to this user. Dropping [`Notes`] removes it in the
//! background.

use crate::child::Keeper;
use leasehold::Term;
use leasehold_core::{NoteTooLarge, internal::note::MAX_NOTE_BYTES};
use std::{
    fs::{self, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// The largest note, in bytes, that any store accepts. One extra byte is read to detect an oversized note.
const MAX_NOTE: u64 = MAX_NOTE_BYTES as u64;

/// The files of one term.
#[derive(Debug)]
pub(crate) struct Notes {
    dir: PathBuf,
    /// A lock on the directory. Cleaners of temporary files skip a locked directory, however old it is.
    _lock: Option<File>,
    /// Whether the previous term left a note.
    has_incoming: bool,
    /// Runs the file operations, which may block.
    keeper: Keeper,
}

impl Notes {
    /// Creates the directory, and writes the previous term's note into it, if there is one.
    pub(crate) async fn open(term: &Term, keeper: &Keeper) -> io::Result<Self> {
        let note = term.inherited().cloned();
        let notes_keeper = keeper.clone();
        let open = move || {
            let private = Permissions::from_mode(0o700);
            let dir = tempfile::Builder::new().prefix("leasehold-").permissions(private).tempdir()?.keep();
            let lock = File::open(&dir).ok().filter(|dir| dir.try_lock_shared().is_ok());
            // The value is built before the write, so that its `Drop` removes the directory if that fails.
            let notes = Self { dir, _lock: lock, has_incoming: note.is_some(), keeper: notes_keeper };
            if let Some(note) = note
                && let Some(path) = notes.incoming()
            {
                File::options()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)?
                    .write_all(note.bytes())?;
            }
            Ok(notes)
        };
        keeper.call(open).await
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the previous term's note, or `None` if it left none.
    pub(crate) fn incoming(&self) -> Option<PathBuf> {
        self.has_incoming.then(|| self.dir.join("in"))
    }

    /// Returns where the command may leave a note; the file is not there yet.
    pub(crate) fn outgoing(&self) -> PathBuf {
        self.dir.join("out")
    }

    /// Passes the command's note to the term. Called after the command has ended.
    pub(crate) async fn pass_to_term(&self, term: &Term) {
        let path = self.outgoing();
        let term = term.clone();
        self.keeper.call(move || Self::leave_note_from(&path, &term)).await;
    }

    /// Leaves the content of the file as the term's note, unless it is missing or empty. Failures are only
    /// logged.
    fn leave_note_from(path: &Path, term: &Term) {
        let mut note = Vec::new();
        // Check the type first, because opening a FIFO blocks until it has a writer.
        let read_result = fs::metadata(path).and_then(|metadata| {
            if !metadata.is_file() {
                return Err(io::Error::other("it is not a file"));
            }
            File::open(path)?.take(MAX_NOTE + 1).read_to_end(&mut note)?;
            Ok(metadata.len())
        });

        match read_result {
            Ok(_) if note.is_empty() => {}
            // Only the beginning was read, so report the size of the file.
            Ok(size) if size > MAX_NOTE => {
                let error =
                    NoteTooLarge { size: usize::try_from(size).unwrap_or(usize::MAX), most: MAX_NOTE_BYTES };
                tracing::warn!(lease = %term.name(), %error, "the command's note was dropped");
            }
            Ok(_) => {
                if let Err(error) = term.leave_note(note) {
                    tracing::warn!(lease = %term.name(), %error, "the command's note was dropped");
                }
            }
            // The command left no note.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(lease = %term.name(), %error, "the command's note cannot be read"),
        }
    }
}

impl Drop for Notes {
    fn drop(&mut self) {
        let dir = std::mem::take(&mut self.dir);
        self.keeper.post(move || drop(fs::remove_dir_all(dir)));
    }
}
