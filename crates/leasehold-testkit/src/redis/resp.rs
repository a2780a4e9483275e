//! The part of the Redis protocol that tests need: sending a command, and reading its reply.

use crate::steps::PATIENCE;
use std::{
    fmt,
    io::{self, BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
};

/// A reply of a Redis server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A null reply.
    Nil,
    /// A number.
    Int(i64),
    /// Text or bytes.
    Bytes(Vec<u8>),
    /// An array of replies.
    Array(Vec<Self>),
    /// An error, with its message.
    Error(String),
}

impl Reply {
    /// Returns the reply as text. An array has one line for each element.
    #[must_use]
    pub fn text(&self) -> String {
        self.to_string()
    }

    /// Returns the reply as a number, whether it is an integer or text.
    #[must_use]
    pub fn number(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            other => other.text().parse().ok(),
        }
    }

    /// Returns the element after the first one that equals `name`. Use this on an array of alternating names
    /// and values.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<String> {
        let Self::Array(items) = self else { return None };
        let index = items.iter().position(|reply| reply.text() == name)?;
        Some(items.get(index + 1)?.text())
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => Ok(()),
            Self::Int(number) => write!(f, "{number}"),
            Self::Bytes(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::Error(error) => f.write_str(error),
            Self::Array(items) => {
                for (index, reply) in items.iter().enumerate() {
                    let separator = if index == 0 { "" } else { "\n" };
                    write!(f, "{separator}{reply}")?;
                }
                Ok(())
            }
        }
    }
}

/// Sends one command on a new connection, and blocks until the reply. With a password, sends `AUTH` first and
/// ignores its reply.
pub(crate) fn send_command(server: SocketAddr, password: Option<&str>, args: &[&str]) -> io::Result<Reply> {
    let mut stream = TcpStream::connect_timeout(&server, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    let mut reader = BufReader::new(stream.try_clone()?);
    if let Some(password) = password {
        stream.write_all(&encode_command(&["AUTH", password]))?;
        read_reply(&mut reader)?;
    }
    stream.write_all(&encode_command(args))?;
    read_reply(&mut reader)
}

/// Encodes a command as an array of bulk strings.
fn encode_command(args: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend(format!("${}\r\n{arg}\r\n", arg.len()).into_bytes());
    }
    bytes
}

/// Reads one RESP2 reply. Its first byte gives its type, and a negative length stands for a null reply.
fn read_reply(reader: &mut impl BufRead) -> io::Result<Reply> {
    let mut line = String::new();
    if reader.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let (kind, rest) = line.trim_end().split_at(1.min(line.len()));
    let number = || rest.parse::<i64>().map_err(|_| io::Error::other(format!("not an integer: {rest:?}")));
    Ok(match kind {
        "+" => Reply::Bytes(rest.as_bytes().to_vec()),
        "-" => Reply::Error(rest.to_owned()),
        ":" => Reply::Int(number()?),
        "$" => match usize::try_from(number()?) {
            Ok(length) => {
                let mut bytes = vec![0; length + "\r\n".len()];
                reader.read_exact(&mut bytes)?;
                bytes.truncate(length);
                Reply::Bytes(bytes)
            }
            Err(_) => Reply::Nil,
        },
        "*" => match usize::try_from(number()?) {
            Ok(length) => Reply::Array((0..length).map(|_| read_reply(reader)).collect::<io::Result<_>>()?),
            Err(_) => Reply::Nil,
        },
        _ => return Err(io::Error::other(format!("not a RESP2 reply: {line:?}"))),
    })
}
