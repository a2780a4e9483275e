//! The load of a shard, which its command writes to a file.
//!
//! With `--balance-by-load`, shards are spread over the replicas by this number. The command finds the path
//! in `LEASEHOLD_LOAD_OUT`, and the first word of the last line counts. The file is in the term's temporary
//! directory, which [`Notes`] owns.

use super::CommandRunner;
use crate::notes::Notes;
use leasehold::Term;
use leasehold_core::internal::text;
use std::{
    convert::Infallible,
    fs::{self, File},
    future::pending,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

/// How often the file is read. The shard group samples loads every 5 s.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Only the end of the file is read, because a command may append to it.
const TAIL_BYTES: u64 = 4096;
const LINE_ENDS: [char; 2] = ['\n', '\r'];

/// Returns the path of the load file. Without a directory it is `/dev/null`, so that the command's writes
/// still succeed.
pub(super) fn path(notes: Option<&Notes>) -> PathBuf {
    notes.map_or_else(|| "/dev/null".into(), |notes| notes.directory().join("load"))
}

impl CommandRunner {
    /// Periodically passes the command's load to the term. In each term, it warns once of an error.
    pub(super) async fn report_load(&self, term: &Term, notes: Option<&Notes>) -> Infallible {
        if !self.reports_load {
            pending::<()>().await;
        }
        if notes.is_none() {
            tracing::warn!(
                lease = %term.name(),
                "this term reports no load; set TMPDIR to a writable directory"
            );
            pending::<()>().await;
        }

        let mut has_warned_of_error = false;
        loop {
            sleep(POLL_INTERVAL).await;
            let load_file = path(notes);
            // Use the blocking pool, because the thread that does the other file operations of `Notes` must
            // stay free to end the command.
            match spawn_blocking(move || read(&load_file)).await {
                Ok(Ok(Some(load))) => term.set_load(load),
                Ok(Err(error)) if !has_warned_of_error && error.kind() != io::ErrorKind::NotFound => {
                    has_warned_of_error = true;
                    tracing::warn!(
                        lease = %term.name(),
                        %error,
                        "LEASEHOLD_LOAD_OUT cannot be read; the shard keeps its last load"
                    );
                }
                // Keep the last load. The file is missing or empty, an error was already logged, or the
                // blocking task failed.
                _ => {}
            }
        }
    }
}

/// Reads the load. Returns `None` for an empty file, which `echo 5 >FILE` leaves for a moment.
fn read(path: &Path) -> io::Result<Option<f64>> {
    // Opening a FIFO would block.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a file"));
    }

    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail)?;

    // The line is omitted from the error, because it may be any output of the command.
    let invalid = || {
        io::Error::other(
            "the first word of its last line must be a number of at least 0, such as 1234.5, without a \
             unit or separators of thousands",
        )
    };
    let (text, _) = text::decode(&tail);
    last_line(&text).map(|line| parse(line).ok_or_else(invalid)).transpose()
}

/// Returns the last line that is not blank. An unterminated line is used only if there is no other, because a
/// buffered writer may flush in the middle of a number.
fn last_line(text: &str) -> Option<&str> {
    let (complete, unfinished) = text.rsplit_once(LINE_ENDS).unwrap_or(("", text));
    let lines = complete.rsplit(LINE_ENDS).chain([unfinished]);
    // A write through a descriptor that was open while the file was truncated follows zeros.
    lines.map(|line| line.trim_start_matches('\0')).find(|line| !line.trim().is_empty())
}

/// Reads the first word, so that the output of `wc -l FILE` works. Returns `None` unless it is a finite,
/// non-negative number with no apparent thousands separator.
fn parse(line: &str) -> Option<f64> {
    let is_three_digits = |text: &str| text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut words = line.split_whitespace();
    let word = words.next()?.trim_matches(['\u{feff}', '"', '%']);
    // As in `1,234`, but not in `0,125`.
    let has_comma_separator =
        word.split_once(',').is_some_and(|(whole, rest)| whole != "0" && is_three_digits(rest));
    // As in `1 234` or `1 234,5`.
    let has_space_separator =
        words.next().and_then(|next| next.split([',', '.']).next()).is_some_and(is_three_digits);
    if has_comma_separator || has_space_separator {
        return None;
    }
    // Any other comma is a decimal comma.
    word.replace(',', ".").parse().ok().filter(|load: &f64| load.is_finite() && *load >= 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: impl AsRef<[u8]>) -> io::Result<Option<f64>> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        read(file.path())
    }

    #[test]
    fn parses_common_number_formats() {
        let appended = "7\n".repeat(10_000) + "12.5\n";
        let forms = ["12.5", " +12.50 \r\n\n", "\u{feff}12.5", "1.25E+01", "12,5", "\"12.5\"\n", "12.5%"];
        for text in forms.into_iter().chain(["12.5\tqueue.txt\n", "7\n12.5\n1", "\0\x0012.5", &appended]) {
            assert_eq!(read_text(text).unwrap(), Some(12.5), "{text:?}");
        }
        assert_eq!(read_text("0,125").unwrap(), Some(0.125));
        assert_eq!(read_text("0\n").unwrap(), Some(0.0));
    }

    #[test]
    fn utf16_is_read_by_its_mark_and_never_misread() {
        let too_long = format!("\u{feff}{}", "125\n".repeat(1000));
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let read = |text: &str| read_text(Vec::from_iter(text.encode_utf16().flat_map(to_bytes)));
            assert_eq!(read("\u{feff}7\r\n125\r\n").unwrap(), Some(125.0));
            for text in ["125", "125\r\n", &too_long] {
                assert!(read(text).is_err(), "{text:?}");
            }
        }
    }

    #[test]
    fn ignores_empty_file_and_rejects_invalid_numbers() {
        for text in ["", " \n"] {
            assert_eq!(read_text(text).unwrap(), None);
        }
        for text in ["-1", "NaN", "inf", "1e999", "null", "1.5k", "1,234", "1,234.5", "1 234,5", "7\nbusy\n"]
        {
            assert!(read_text(text).is_err(), "{text:?}");
        }
    }
}
