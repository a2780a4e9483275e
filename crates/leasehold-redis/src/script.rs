//! The Lua scripts, and [`Request`]: a script call or a plain command that is ready to be sent.

mod batch;

pub(crate) use batch::Combined;

use crate::names::slot;
use redis::{Arg, Cmd, RedisWrite, ToRedisArgs};
use std::{io::Write, sync::LazyLock, time::Duration};

/// A Lua script whose text never changes. All values are passed as `KEYS` and `ARGV`.
#[derive(Debug)]
pub(crate) struct Script {
    text: String,
    hash: String,
    /// The script's position in the Lua table of [`BATCH`], counted from 1; `None` if it is never batched.
    batch_index: Option<u8>,
    access: Access,
}

/// What a script may do to entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// Joins `entry.lua` and the named files of the folder `scripts`.
macro_rules! source {
    ($($file:literal),+) => {
        concat!(include_str!("scripts/entry.lua"), $(include_str!(concat!("scripts/", $file, ".lua"))),+)
    };
}

/// Defines a script from its files. It names only the helpers that it uses, because each process that meets
/// `NOSCRIPT` sends the text, and the scripts of waiters are first needed in a peak.
macro_rules! script {
    ($name:ident, [$($file:literal),+], $batch_index:expr, $access:expr) => {
        pub(crate) static $name: LazyLock<Script> =
            LazyLock::new(|| Script::new(source!($($file),+), $batch_index, $access));
    };
}
// Compares and swaps permanent entries, which are Redis strings.
script!(SWAP, ["session", "full", "layout_1", "run", "swap"], Some(1), Access::Write);
// Compares and swaps expiring entries, which are fields of one Redis hash.
script!(FIELD, ["full", "field"], Some(2), Access::Write);
script!(GET, ["session", "layout_1", "get"], Some(3), Access::Read);
script!(LIST, ["list"], Some(4), Access::Read);
// A renewal never waits for a batch.
script!(EXTEND, ["session", "full", "extend"], None, Access::Write);
// Moves a lease or a fence mark (the highest accepted fencing token) from the old key layout to the current
// one, unless it has changed since it was read.
script!(MIGRATE, ["layout_1", "migrate"], None, Access::Write);
script!(HEAD, ["line", "head"], None, Access::Read);
script!(WAKE, ["line", "wake"], None, Access::Write);

/// The script that runs a batch. It contains the batchable scripts as functions, whose order must match their
/// `batch_index`.
static BATCH: LazyLock<Script> = LazyLock::new(|| {
    let text = concat!(
        // `protect` saves Lua's own `pcall` before `entry.lua` shadows that name with `redis.pcall`.
        // `batch.lua` uses it so that an error in one call does not abort the others.
        //
        // The 2 must equal the `batch_index` of `FIELD`. `batch.lua` rereads the clock before each call of
        // that script, because fields are ordered by their creation time.
        "local protect, FIELD = pcall, 2\n",
        source!("session", "full", "layout_1", "run", "together"),
        "local scripts = {function(KEYS, ARGV)\n",
        include_str!("scripts/swap.lua"),
        "end, function(KEYS, ARGV)\n",
        include_str!("scripts/field.lua"),
        "end, function(KEYS, ARGV)\n",
        include_str!("scripts/get.lua"),
        "end, function(KEYS, ARGV)\n",
        include_str!("scripts/list.lua"),
        "end}\n",
        include_str!("scripts/batch.lua"),
    );
    Script::new(text, None, Access::Write)
});

/// A script that reads its second key. The first key only selects the server to which a proxy routes it.
pub(crate) const READ_SECOND_KEY: &str = "return redis.call('GET', KEYS[2])";

/// The maximum number of *words* (keys plus arguments) of a call in a batch. A larger call gains little
/// there, and would delay the others.
const MAX_BATCHED_WORDS: usize = 16;
/// The largest total size of those keys and arguments.
const MAX_BATCHED_BYTES: usize = 4_096;
/// The words of a script call before its first key: `EVALSHA`, the hash, and the number of keys.
const SCRIPT_HEADER_WORDS: usize = 3;
/// The most bytes that those words have.
const SCRIPT_HEADER_BYTES: usize = 52;

impl Script {
    /// Drops indentation and comment lines, because each process that meets `NOSCRIPT` sends the text. So
    /// `source` must have no string or comment that spans lines.
    fn new(source: &str, batch_index: Option<u8>, access: Access) -> Self {
        let lines = source.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--"));
        let text = lines.collect::<Vec<_>>().join("\n");
        Self { hash: redis::Script::new(&text).get_hash().to_owned(), text, batch_index, access }
    }

    /// Starts a call of the script, to which the caller adds the arguments. In a Cluster, all keys must have
    /// the same hash tag, and the call is routed by the first one. A key that is `None` is left out.
    pub(crate) fn call(&'static self, keys: &[impl ToRedisArgs]) -> Request {
        let key_count = keys.iter().map(ToRedisArgs::num_of_args).sum();
        // Preallocate enough for a typical call on one lease.
        let mut request = self.start(key_count, MAX_BATCHED_WORDS, 640);
        for key in keys {
            request.arg(key);
        }
        request
    }

    /// Starts a call that has no keys yet, with room for `word_count` words of `size` bytes in all.
    fn start(&'static self, key_count: usize, word_count: usize, size: usize) -> Request {
        let mut cmd = Cmd::with_capacity(SCRIPT_HEADER_WORDS + word_count, SCRIPT_HEADER_BYTES + size);
        cmd.arg("EVALSHA").arg(&self.hash).arg(key_count);
        let may_write = self.access == Access::Write;
        Request {
            cmd,
            script: Some(self),
            key_count,
            shared_key_count: 0,
            deletes: false,
            may_write,
            doubt_after: None,
            slot: None,
        }
    }
}

/// A script call or plain command, which the client may send more than once.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) cmd: Cmd,
    script: Option<&'static Script>,
    /// The number of the script's keys.
    key_count: usize,
    /// How many of them, the last ones, a swap shares with the swaps that are like it.
    pub(crate) shared_key_count: usize,
    /// Whether the request deletes an entry. Such requests go last in a batch: once a script has deleted a
    /// key, Redis lets its later writes exceed the memory limit.
    pub(crate) deletes: bool,
    /// Whether the request is a script that may change an entry.
    pub(crate) may_write: bool,
    /// How long to wait for an answer before the client suspects that the connection is dead. Set for lease
    /// renewals.
    pub(crate) doubt_after: Option<Duration>,
    /// In a Cluster, the slot whose server gets a command that has no key.
    pub(crate) slot: Option<u16>,
}

impl From<&mut Cmd> for Request {
    /// Takes a command that was built with `redis::cmd(…).arg(…)`, and leaves an empty one in its place.
    fn from(cmd: &mut Cmd) -> Self {
        Self {
            cmd: std::mem::take(cmd),
            script: None,
            key_count: 0,
            shared_key_count: 0,
            deletes: false,
            may_write: false,
            doubt_after: None,
            slot: None,
        }
    }
}

impl Request {
    /// Directs a command without a key to the server that has `key`.
    pub(crate) fn at_server_of(self, key: &str) -> Self {
        Self { slot: Some(slot(key.as_bytes())), ..self }
    }

    pub(crate) fn arg(&mut self, arg: impl ToRedisArgs) -> &mut Self {
        self.cmd.arg(arg);
        self
    }

    /// Appends one argument that consists of `parts`.
    pub(crate) fn joined_arg(&mut self, parts: &[&[u8]]) -> &mut Self {
        let mut writer = self.cmd.writer_for_next_arg();
        for part in parts {
            // A write to memory cannot fail.
            let _ = writer.write_all(part);
        }
        drop(writer);
        self
    }

    /// Returns the command with the script's text instead of its hash, for a server that has not loaded the
    /// script.
    pub(crate) fn with_text(&self) -> Cmd {
        let Some(script) = self.script else { return self.cmd.clone() };
        let mut cmd = redis::cmd("EVAL");
        cmd.arg(&script.text);
        cmd.arg(self.key_count);
        for word in self.words() {
            cmd.arg(word);
        }
        cmd
    }

    /// Returns the same request, [with the script's text](Self::with_text).
    pub(crate) fn in_full(&self) -> Self {
        Self { cmd: self.with_text(), ..*self }
    }

    /// Returns the keys of a script, and then its arguments.
    fn words(&self) -> impl Iterator<Item = &[u8]> {
        self.cmd.args_iter().skip(SCRIPT_HEADER_WORDS).filter_map(|arg| match arg {
            Arg::Simple(bytes) => Some(bytes),
            _ => None,
        })
    }

    /// Whether the request may be [combined](Combined) with others.
    pub(crate) fn fits_a_batch(&self) -> bool {
        self.script.is_some_and(|script| script.batch_index.is_some())
            && self.words().count() <= MAX_BATCHED_WORDS
            && self.words().map(<[u8]>::len).sum::<usize>() <= MAX_BATCHED_BYTES
    }

    /// Whether the request calls a [`Script`].
    pub(crate) const fn is_script(&self) -> bool {
        self.script.is_some()
    }

    /// Returns the hash of the script that the request calls.
    pub(crate) fn script_hash(&self) -> Option<&'static str> {
        self.script.map(|script| script.hash.as_str())
    }

    /// Returns the first key, by which a Cluster finds its server.
    pub(crate) fn first_key(&self) -> &[u8] {
        // In a plain command, the key follows the command's name.
        let position = if self.is_script() { SCRIPT_HEADER_WORDS } else { 1 };
        match self.cmd.args_iter().nth(position) {
            Some(Arg::Simple(key)) => key,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lua reports an unknown name only when it reaches it, which may take a full server.
    #[test]
    fn a_script_has_exactly_the_helpers_that_it_uses() {
        let helpers: [(&str, &[&str]); 5] = [
            ("local function distrust(", &["distrust"]),
            ("local function is_orphaned(", &["NONE", "is_orphaned", "shown"]),
            ("local function is_full(", &["is_full", "was_full"]),
            ("local function is_layout_1(", &["TOMBSTONE", "is_layout_1"]),
            ("local function line_up(", &["LABEL", "place_of", "first_places", "line_up"]),
        ];
        let scripts = [
            (&SWAP, include_str!("scripts/swap.lua")),
            (&FIELD, include_str!("scripts/field.lua")),
            (&GET, include_str!("scripts/get.lua")),
            (&LIST, include_str!("scripts/list.lua")),
            (&EXTEND, include_str!("scripts/extend.lua")),
            (&MIGRATE, include_str!("scripts/migrate.lua")),
            (&HEAD, include_str!("scripts/head.lua")),
            (&WAKE, include_str!("scripts/wake.lua")),
            (
                &BATCH,
                concat!(
                    include_str!("scripts/together.lua"),
                    include_str!("scripts/swap.lua"),
                    include_str!("scripts/field.lua"),
                    include_str!("scripts/get.lua"),
                    include_str!("scripts/list.lua"),
                    include_str!("scripts/batch.lua")
                ),
            ),
        ];
        for (script, body) in scripts {
            for (definition, names) in helpers {
                let is_used = names.iter().any(|name| body.contains(name));
                assert_eq!(script.text.contains(definition), is_used, "{definition} in\n{}", script.text);
            }
        }
    }
}
