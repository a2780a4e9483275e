//! Scripts that check a fencing token before they do their work.

use ::redis::{Arg, Cmd, ErrorKind, RedisError, ServerErrorKind, ToRedisArgs, Value, aio::ConnectionLike};
use leasehold_core::FencedError;
use std::sync::LazyLock;

/// The text before the user's script, which wraps it in a function with its own `KEYS` and `ARGV`.
const HEAD: &str = "local function work(KEYS, ARGV)\n";
/// The text after the user's script, which checks the token, raises the mark, and then calls that function.
///
/// * `KEYS[1]` stores the *mark*, the highest token accepted so far. If there is none, the token is compared
///   with the *floors*, which are the highest removed marks for each prefix of lease names.
/// * `ARGV[1]` is the writer's token, at most 2^53 - 1, so that Lua's numbers represent it exactly.
/// * `ARGV[2]` is how far a token may exceed the mark before it is refused as `stray`.
///
/// The remaining keys and arguments are the user's. The reply begins with a status word:
///
/// | status | meaning | followed by |
/// |---|---|---|
/// | `done` | the user's script succeeded | its result |
/// | `work` | the user's script failed | its error |
/// | `stale`, `stray` | the token is too low, or too high | the token that it was compared with |
/// | `mark` | reading or raising the mark failed | the server's error |
/// | `unreadable`, `floor` | the mark, or the list of floors, is malformed | nothing |
const TAIL: &str = "
end
local mark = redis.pcall('GET', KEYS[1])
if type(mark) == 'table' then return {'mark', mark.err} end
if mark and not (string.find(mark, '^[1-9]%d*$') and #mark <= 16 and tonumber(mark) <= 9007199254740991) then
  return {'unreadable'}
end
if mark and tonumber(ARGV[1]) < tonumber(mark) then return {'stale', mark} end
if mark and tonumber(ARGV[1]) - tonumber(mark) > tonumber(ARGV[2]) then return {'stray', mark} end
local floors, lease = string.match(mark and '' or KEYS[1], '^({[^}]*}:fence:)(.+)$')
-- The key is not declared, and a refusal to read it is ignored: a user who retires no marks needs no right to it.
floors = floors and redis.pcall('GET', floors)
if type(floors) == 'table' and string.find(floors.err, 'WRONGTYPE', 1, true) then return {'floor'} end
local floor = '0'
for line in string.gmatch(type(floors) == 'string' and floors or '', '[^\\n]+') do
  local token, prefix = string.match(line, '^(%d+) (.+)$')
  if not token then return {'floor'} end
  if string.sub(lease, 1, #prefix) == prefix and tonumber(token) > tonumber(floor) then floor = token end
end
if tonumber(ARGV[1]) < tonumber(floor) then return {'stale', floor} end
if mark ~= ARGV[1] then
  local kept = redis.pcall('SET', KEYS[1], ARGV[1])
  if kept.err then return {'mark', kept.err} end
end
-- One by one: unpack takes no more than some thousands.
local keys, args = {}, {}
for i = 2, #KEYS do keys[i - 1] = KEYS[i] end
for i = 3, #ARGV do args[i - 2] = ARGV[i] end
local done, answer = pcall(work, keys, args)
if not done then return {'work', type(answer) == 'table' and answer.err or tostring(answer)} end
if type(answer) == 'table' and answer.err then return {'work', answer.err} end
return {'done', answer}
";

/// A Lua script that runs only if its fencing token is accepted.
///
/// Write the script as the body of a Lua function. `KEYS` and `ARGV` contain the keys and arguments given to
/// [`Fenced::run`](super::Fenced::run), which returns the function's result. Always pass values as arguments;
/// never interpolate them into the script.
///
/// ```
/// # use leasehold_fence::redis::FencedScript;
/// let add = FencedScript::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
/// ```
#[derive(Debug, Clone)]
pub struct FencedScript {
    /// The whole script, including the fence check.
    text: String,
    /// The SHA-1 of `text`, for `EVALSHA`.
    sha: String,
}

impl FencedScript {
    /// Creates a script from the body of a Lua function.
    #[must_use]
    pub fn new(body: &str) -> Self {
        let text = format!("{HEAD}{body}{TAIL}");
        let sha = redis::Script::new(&text).get_hash().to_owned();
        Self { text, sha }
    }

    /// Returns whether this is the script for a single command, which is carried out completely or not at
    /// all.
    pub(super) fn is_one_command(&self) -> bool {
        std::ptr::eq(self, one_command())
    }

    /// Builds an `EVALSHA` command with `mark_key` and `keys`. The caller appends the arguments.
    ///
    /// Refuses a key that is not exactly one value, such as a list. It would shift the arguments, and the
    /// script would take another one for the fencing token.
    pub(super) fn begin(&self, mark_key: &str, keys: &[impl ToRedisArgs]) -> Result<Cmd, FencedError> {
        let mut call = redis::cmd("EVALSHA");
        call.arg(&self.sha).arg(1 + keys.len()).arg(mark_key);
        for key in keys {
            let values = key.to_redis_args();
            let [value] = &values[..] else {
                return Err(FencedError::failed(format!(
                    "a key must be one value, but has {}",
                    values.len()
                )));
            };
            call.arg(value.as_slice());
        }
        Ok(call)
    }

    /// Sends the command. If the server replies `NOSCRIPT`, retries with `EVAL` and the full text.
    pub(super) async fn send(
        &self,
        connection: &mut (impl ConnectionLike + Send),
        call: Cmd,
    ) -> Result<Value, RedisError> {
        match connection.req_packed_command(&call).await.and_then(Value::extract_error) {
            Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => {
                connection.req_packed_command(&to_eval(&self.text, &call)).await?.extract_error()
            }
            answer => answer,
        }
    }
}

/// Converts an `EVALSHA` to an `EVAL` with the full text.
fn to_eval(text: &str, evalsha: &Cmd) -> Cmd {
    let mut cmd = redis::cmd("EVAL");
    cmd.arg(text);
    // Skip the name of the command and the hash of the script.
    for arg in evalsha.args_iter().skip(2) {
        if let Arg::Simple(bytes) = arg {
            cmd.arg(bytes);
        }
    }
    cmd
}

/// Returns the script that runs the command `ARGV[1]` on one key.
pub(super) fn one_command() -> &'static FencedScript {
    static ONE: LazyLock<FencedScript> =
        LazyLock::new(|| FencedScript::new("return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"));
    &ONE
}
