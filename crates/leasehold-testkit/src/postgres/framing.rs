//! Finds the ends of commands in PostgreSQL's wire protocol.

use crate::faults::Framing;

/// The size of a message's length field. The length includes this field, but not the tag before it.
const LENGTH_SIZE: usize = 4;

/// The first byte of a startup message. It has no tag, and begins with a big-endian length far below 2^24.
const UNTAGGED: u8 = 0;

// The tags of the messages that end a command.
const QUERY: u8 = b'Q';
const SYNC: u8 = b'S';
const TERMINATE: u8 = b'X';
const PASSWORD: u8 = b'p';
const FUNCTION_CALL: u8 = b'F';

/// Returns the framing for a [`Proxy`](crate::Proxy) that counts commands. A command is whatever the client
/// awaits an answer to: a simple `Query`, a whole extended query up to its `Sync`, or a step of the login.
#[must_use]
pub const fn framing() -> Framing {
    Framing::Custom(first_command_len)
}

/// Returns the length of the first command, or `None` if it is incomplete.
fn first_command_len(bytes: &[u8]) -> Option<usize> {
    let mut end = 0;
    loop {
        let rest = bytes.get(end..)?;
        let tag = *rest.first()?;
        let tag_size = usize::from(tag != UNTAGGED);
        let length_field = rest.get(tag_size..tag_size + LENGTH_SIZE)?;
        let length = u32::from_be_bytes(length_field.try_into().ok()?);
        end += tag_size + usize::try_from(length).ok()?.max(LENGTH_SIZE);
        if end > bytes.len() {
            return None;
        }
        if matches!(tag, UNTAGGED | QUERY | SYNC | TERMINATE | PASSWORD | FUNCTION_CALL) {
            return Some(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::first_command_len;

    fn message(tag: &[u8], body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len() + 4).unwrap();
        [tag, &length.to_be_bytes(), body].concat()
    }

    #[test]
    fn finds_the_end_of_complete_commands_only() {
        let startup = message(b"", b"\0\x03\0\0user\0app\0\0");
        let query = message(b"Q", b"SELECT 1\0");
        let extended =
            [message(b"P", b"\0SELECT 1\0\0\0"), message(b"D", b"S\0"), message(b"S", b"")].concat();
        for command in [&startup, &query, &extended] {
            assert_eq!(first_command_len(command), Some(command.len()));
            assert_eq!(
                first_command_len(&[&command[..], b"Q"].concat()),
                Some(command.len()),
                "and no byte of the next one"
            );
            for cut in 0..command.len() {
                assert_eq!(first_command_len(&command[..cut]), None, "{cut} bytes are no whole command");
            }
        }
    }
}
