//! The socket that captures a child process's output. Unlike a pipe, a socket supports read timeouts.

use std::{io, process::Stdio};

#[cfg(unix)]
pub(super) type Socket = std::os::unix::net::UnixStream;
#[cfg(windows)]
pub(super) type Socket = std::net::TcpStream;

/// Returns the end that the parent reads, and the standard output and error of the child.
#[cfg(unix)]
pub(super) fn output_socket() -> io::Result<(Socket, [Stdio; 2])> {
    let (reader, writer) = Socket::pair()?;
    let writer = std::os::fd::OwnedFd::from(writer);
    Ok((reader, [writer.try_clone()?.into(), writer.into()]))
}

/// Always fails. Child processes are only needed for exact replay, which is unsupported on Windows.
#[cfg(windows)]
pub(super) fn output_socket() -> io::Result<(Socket, [Stdio; 2])> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "exact replay needs Linux"))
}
