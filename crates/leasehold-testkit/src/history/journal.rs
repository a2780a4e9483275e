//! Stores a history in a file of JSON lines, so that several processes can record it together.

use super::Event;
use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader, Write},
    path::Path,
};

/// Appends events to a file. Many processes may append to one file: each line is one write.
#[derive(Debug)]
pub struct Journal {
    file: File,
}

impl Journal {
    /// Opens the file at `path` for appending, and creates it if it is missing.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn append(path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Self { file: OpenOptions::new().append(true).create(true).open(path)? })
    }

    /// Writes one event.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, event: &Event) -> io::Result<()> {
        let mut line = serde_json::to_vec(event)?;
        line.push(b'\n');
        (&self.file).write_all(&line)
    }

    /// Reads a history, ordered by time. A last line without a newline is ignored, because its writer may
    /// have been killed mid-write.
    ///
    /// # Errors
    /// If the file cannot be read, or a line is not an event. The error names the line's number.
    pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<Event>> {
        let mut reader = BufReader::new(File::open(path)?);
        let mut events: Vec<Event> = Vec::new();
        let mut line = String::new();
        for number in 1.. {
            line.clear();
            if reader.read_line(&mut line)? == 0 || !line.ends_with('\n') {
                break;
            }
            let invalid_line =
                |error| io::Error::new(io::ErrorKind::InvalidData, format!("line {number}: {error}"));
            events.push(serde_json::from_str(&line).map_err(invalid_line)?);
        }
        events.sort_by_key(|event| event.at);
        Ok(events)
    }
}
