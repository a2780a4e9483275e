//! The load of a shard, which its command writes to a file.
//!
//! With `--balance-by-load`, shards are spread over the replicas by this number. The command finds the path
//! in `LEASEHOLD_LOAD_OUT`, and the first word of the last line counts. The file is in the term's temporary
//! directory, which [`Notes`] owns.

use super::CommandRunner;
use crate::notes::Notes;
use leasehold::Term;
use std::{
    convert::Infallible,
    fs::{self, File},
    future::pending,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};
use tokio::{task::spawn_blocking, time::sleep};

/// How often the file is read. The shard group samples loads every 5 s.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Only the end of the file is read, because a command may append to it.
const TAIL_BYTES: u64 = 4096;
/// NUL ends a line too, because a file that was truncated under an open descriptor begins with zeros.
const LINE_ENDS: [char; 3] = ['\n', '\r', '\0'];
/// A number within this many seconds of the file's modification time is probably a timestamp.
const TIMESTAMP_TOLERANCE_SECS: f64 = 3600.0;

/// The load that was read from the file.
struct Report {
    load: f64,
    /// Set if `load` is probably not the value that the command meant to report.
    warning: Option<&'static str>,
}

/// Returns the path of the load file. Without a directory it is `/dev/null`, so that the command's writes
/// still succeed.
pub(super) fn path(notes: Option<&Notes>) -> PathBuf {
    notes.map_or_else(|| "/dev/null".into(), |notes| notes.directory().join("load"))
}

impl CommandRunner {
    /// Periodically passes the command's load to the term. In each term, it warns once of a suspicious value,
    /// and once of an error.
    pub(super) async fn report_load(&self, term: &Term, notes: Option<&Notes>) -> Infallible {
        if !self.reports_load {
            return pending().await;
        }
        if notes.is_none() {
            tracing::warn!(
                lease = %term.name(),
                "this term reports no load; set TMPDIR to a writable directory"
            );
            return pending().await;
        }

        let mut has_warned_of_misreading = false;
        let mut has_warned_of_error = false;
        loop {
            sleep(POLL_INTERVAL).await;
            let load_file = path(notes);
            // Use the blocking pool, because the thread that does the other file operations of `Notes` must
            // stay free to end the command.
            match spawn_blocking(move || read(&load_file)).await {
                Ok(Ok(Some(Report { load, warning }))) => {
                    term.set_load(load);
                    if let Some(why) = warning
                        && !has_warned_of_misreading
                    {
                        has_warned_of_misreading = true;
                        tracing::warn!(lease = %term.name(), load, why, "LEASEHOLD_LOAD_OUT may be misread");
                    }
                }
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
fn read(path: &Path) -> io::Result<Option<Report>> {
    // Opening a FIFO would block.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a file"));
    }

    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(TAIL_BYTES)))?;
    let mut tail = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut tail)?;
    if is_utf16(&tail) {
        return Err(io::Error::other("it seems to be in UTF-16; write it in ASCII or UTF-8"));
    }

    // The line is omitted from the error, because it may be any output of the command.
    let invalid = || {
        io::Error::other(
            "the first word of its last line must be a number of at least 0, such as 1234.5, without a \
             unit or separators of thousands",
        )
    };
    let text = String::from_utf8_lossy(&tail);
    let Some(line) = last_line(&text) else { return Ok(None) };
    let load = parse(line).ok_or_else(invalid)?;

    let written_at = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Ok(Some(Report { load, warning: misreading_warning(line, load, written_at) }))
}

/// Returns a warning if `load` is probably not the number that `line` was meant to report. `written_at` is
/// the file's modification time, since the Unix epoch.
fn misreading_warning(line: &str, load: f64, written_at: Option<Duration>) -> Option<&'static str> {
    let unit = line.split_whitespace().nth(1);
    if unit.is_some_and(has_si_prefix) {
        Some(
            "its unit has a prefix such as k or M, which is ignored; write all loads in one unit, and \
             leave it out",
        )
    } else if written_at.is_some_and(|at| resembles_timestamp(load, at)) {
        Some("its last line seems to begin with the time; write the load first")
    } else {
        None
    }
}

/// Detects UTF-16 by its byte order mark, or by a zero byte beside each character.
fn is_utf16(bytes: &[u8]) -> bool {
    let has_byte_order_mark = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let has_two_characters = bytes.len() >= 4;
    let is_little_endian = bytes.chunks_exact(2).all(|pair| matches!(pair, [1..=0xff, 0]));
    let is_big_endian = bytes.chunks_exact(2).all(|pair| matches!(pair, [0, 1..=0xff]));
    has_byte_order_mark || (has_two_characters && (is_little_endian || is_big_endian))
}

/// Returns whether a word is like `k`, `MB/s` or `Gibit`. Tools change such a prefix with the size of the
/// number, so the numbers alone are not comparable.
fn has_si_prefix(word: &str) -> bool {
    const UNITS: [&str; 14] =
        ["", "b", "bit", "bits", "byte", "bytes", "bps", "pps", "rps", "qps", "ops", "req", "msg", "hz"];
    let word = word.split(['/', '"', ',']).next().unwrap_or_default().to_ascii_lowercase();
    word.strip_prefix(['k', 'm', 'g', 't']).is_some_and(|unit| UNITS.contains(&unit.trim_start_matches('i')))
}

/// Returns whether `number` is close to the Unix time `time`, in a unit from seconds to nanoseconds.
fn resembles_timestamp(number: f64, time: Duration) -> bool {
    [1.0, 1e3, 1e6, 1e9]
        .iter()
        .any(|per_second| (number / per_second - time.as_secs_f64()).abs() < TIMESTAMP_TOLERANCE_SECS)
}

/// Returns the last line that is not blank. An unterminated line is used only if there is no other, because a
/// buffered writer may flush in the middle of a number.
fn last_line(text: &str) -> Option<&str> {
    let (complete, unfinished) = text.rsplit_once(LINE_ENDS).unwrap_or(("", text));
    complete.rsplit(LINE_ENDS).chain([unfinished]).find(|line| !line.trim().is_empty())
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

    fn read_text(text: &str) -> io::Result<Option<f64>> {
        Ok(read_bytes(text)?.map(|report| report.load))
    }

    fn read_bytes(text: impl AsRef<[u8]>) -> io::Result<Option<Report>> {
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
    fn detects_si_prefixes_timestamps_and_utf16() {
        let warning = |text: &str| read_bytes(text).unwrap().unwrap().warning.unwrap_or_default();
        for text in ["1.2 MB/s", "900 kB/s", "1.5 k", "3 GiB", "7 Mbps"] {
            assert!(warning(text).contains("prefix"), "{text}");
        }
        let now = UNIX_EPOCH.elapsed().unwrap();
        for text in [format!("{},40", now.as_secs()), format!("{} 40", now.as_millis())] {
            assert!(warning(&text).contains("time"), "{text}");
        }
        for text in ["12 messages/s", "12 msg/s", "12 total", "12 tps", "12 B/s", "1000000000"] {
            assert_eq!(warning(text), "", "{text}");
        }
        for text in ["125", "\u{feff}125\r\n"] {
            for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<_> = text.encode_utf16().flat_map(to_bytes).collect();
                assert!(read_bytes(bytes).is_err_and(|error| error.to_string().contains("UTF-16")));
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
