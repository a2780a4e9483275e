//! Parses the reply of the Lua script that wraps each fenced write: a status word, and then a result or a
//! detail.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`] is its key. A
//! *floor* replaces the marks that were removed.

use super::{error::ServerError, keys};
use ::redis::Value;
use leasehold_core::{Fence, FencedError, Mark, Stale};

/// Converts the script's reply to the result of the write, or to an error.
///
/// `presented` is the writer's token, and `key` the Redis key of the mark. `is_atomic` says that a failed
/// script cannot have written anything.
pub(super) fn read(
    reply: Value,
    presented: Fence,
    mark: &Mark,
    key: &str,
    is_atomic: bool,
) -> Result<Value, FencedError> {
    let unexpected = || FencedError::unknown("the script around the write returned an unexpected answer");
    let Value::Array(fields) = reply else { return Err(unexpected()) };
    let mut fields = fields.into_iter();
    let status = fields.next().and_then(into_text).ok_or_else(unexpected)?;
    let payload = fields.next();
    if status == "done" {
        return Ok(payload.unwrap_or(Value::Nil));
    }

    let detail = payload.and_then(into_text).unwrap_or_default();
    let highest = || detail.parse().ok().and_then(|number| Fence::new(number).ok()).ok_or_else(unexpected);
    let server_error = ServerError::new(&detail);
    Err(match &*status {
        "stale" => Stale { presented, highest: highest()? }.into(),
        // The token is implausibly far above the mark.
        "stray" => FencedError::Stray { presented, highest: highest()? },
        "unreadable" => FencedError::unreadable(mark, format!("the value of key {key} is not a fence token")),
        "floor" => {
            let floor_key = keys::floors(&mark.resource);
            FencedError::unreadable(
                mark,
                format!("key {floor_key} does not contain the floors of retired marks"),
            )
        }
        "evicts" => FencedError::failed(format!(
            "with maxmemory-policy {detail}, Redis may evict the key {key} and then accept a stale write, so \
             nothing was written: run `CONFIG SET maxmemory-policy noeviction`, or choose a volatile-* policy; \
             on a managed server, turn eviction off in its settings"
        )),
        // Reading or raising the mark failed, so the write did not run.
        "mark" if server_error.is_wrong_type() => {
            FencedError::unreadable(mark, format!("key {key} has another type of value"))
        }
        "mark" | "record" => FencedError::failed(server_error),
        "spent" => {
            FencedError::unknown("the client has sent the write again, and only its first copy counts")
        }
        "lost" => FencedError::failed(format!(
            "key {} no longer has the requests of this term, so only a new term can write: the server has \
             lost data, or the mark was retired",
            keys::requests(mark)
        )),
        // The write itself failed. Redis does not roll back what it had done until then.
        "work" if is_atomic => FencedError::failed(server_error),
        "work" => FencedError::unknown(server_error),
        _ => unexpected(),
    })
}

/// Returns whether the reply says that the write has passed all checks, and has then failed by itself.
pub(super) fn is_error_of_work(reply: &Value) -> bool {
    matches!(reply.as_sequence(), Some([Value::BulkString(status), ..]) if status == b"work")
}

/// Returns which token of an opened resource the reply is about. That of the term's own lease has position 0.
pub(super) fn position_of_token(reply: &Value) -> usize {
    match reply.as_sequence() {
        Some([_, _, Value::Int(position)]) => usize::try_from(*position).unwrap_or_default(),
        _ => 0,
    }
}

fn into_text(value: Value) -> Option<String> {
    match value {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Value::SimpleString(text) => Some(text),
        _ => None,
    }
}
