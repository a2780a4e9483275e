//! Splits the bytes that a client sends into commands, so that a proxy can count them.

/// How a proxy tells commands apart.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Framing {
    /// Each chunk that a client sends is one command. This suits clients that wait for each reply and send
    /// small commands.
    Chunks,
    /// Lines, each with its newline.
    Lines,
    /// The protocol of Redis: arrays of bulk strings, as clients send them.
    Resp,
    /// For other protocols: a function that returns the length of the first command, or `None` if it is
    /// incomplete.
    Custom(fn(&[u8]) -> Option<usize>),
}

impl Framing {
    /// Returns the length of the first command, or `None` if it is incomplete.
    pub(super) fn first_command_len(self, bytes: &[u8]) -> Option<usize> {
        match self {
            Self::Chunks if bytes.is_empty() => None,
            Self::Chunks => Some(bytes.len()),
            Self::Lines => line_end(bytes, 0),
            Self::Resp => resp_length(bytes),
            Self::Custom(command_len) => command_len(bytes).filter(|len| (1..=bytes.len()).contains(len)),
        }
    }
}

/// Returns the length of the first RESP command: `*N`, then N times `$LEN` and that many bytes, each followed
/// by a line break. Anything else counts as one line.
fn resp_length(bytes: &[u8]) -> Option<usize> {
    let Some(array) = parse_header(bytes, 0, b'*') else { return line_end(bytes, 0) };
    let mut end = array.body_start;
    for _ in 0..array.len {
        let string = parse_header(bytes, end, b'$')?;
        end = string.body_start.checked_add(string.len)?.checked_add(b"\r\n".len())?;
    }
    if end <= bytes.len() { Some(end) } else { None }
}

/// The first line of a RESP array or bulk string.
struct Header {
    /// The number of elements of the array, or of bytes of the string.
    len: usize,
    /// The offset after the line.
    body_start: usize,
}

/// Parses the line at `from` as `kind` followed by a number. Returns `None` if it is incomplete or malformed.
fn parse_header(bytes: &[u8], from: usize, kind: u8) -> Option<Header> {
    let end = line_end(bytes, from)?;
    let number = bytes[from..end - 1].strip_prefix(&[kind])?.strip_suffix(b"\r")?;
    let len = std::str::from_utf8(number).ok()?.parse().ok()?;
    Some(Header { len, body_start: end })
}

/// Returns the offset after the newline of the line that begins at `from`.
fn line_end(bytes: &[u8], from: usize) -> Option<usize> {
    bytes.get(from..)?.iter().position(|byte| *byte == b'\n').map(|at| from + at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resp_command_is_incomplete_until_last_byte() {
        let two_commands = b"*2\r\n$3\r\nGET\r\n$5\r\n*1\r\n\n\r\nPING\r\n";
        let second_len = b"PING\r\n".len();
        let first_len = two_commands.len() - second_len;
        for len in 0..first_len {
            assert_eq!(Framing::Resp.first_command_len(&two_commands[..len]), None, "{len}");
        }
        assert_eq!(
            Framing::Resp.first_command_len(two_commands),
            Some(first_len),
            "its value looks like a command"
        );
        assert_eq!(
            Framing::Resp.first_command_len(&two_commands[first_len..]),
            Some(second_len),
            "a command in a line"
        );
        assert_eq!(Framing::Resp.first_command_len(b"*1\r\n$99999999999999999999\r\n"), None);
    }
}
