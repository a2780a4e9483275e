//! Scans the shell command of a job, to warn of common mistakes and to make the shell exit with the job's own
//! status.
//!
//! This is not a full parser. Where it is unsure, it neither warns nor inserts `exec`.

use crate::child::{Variables, display_program};
use rustix::fs::{Access, access};
use std::{
    env,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

/// Reserved words and built-in commands of every POSIX shell.
const BUILTINS: &str = "\
    . : [ alias bg break case cd chdir command continue do done echo elif else esac eval exec exit export \
    false fc fg fi for getopts hash if jobs kill local printf pwd read readonly return set shift test then \
    times trap true type ulimit umask unalias unset until wait while";
/// Reserved words and built-in commands of bash that dash lacks.
const BASH_BUILTINS: &str = "\
    [[ bind builtin caller compgen coproc declare dirs disown enable function help history let logout \
    mapfile popd pushd readarray select shopt source suspend time typeset";
/// Commands that often precede the real program. They define no traps or functions, so the shell can still be
/// replaced by `exec` after them.
const SETUP_COMMANDS: [&str; 6] = ["cd", "test", "[", "sleep", "export", "umask"];

/// A trap that makes the shell wait for its current command when both receive TERM.
///
/// If that command succeeds, the shell runs the rest of the line. Otherwise it exits with the command's
/// status. Simpler traps would misreport the result:
///
/// - A plain `exit` would report success although the rest of the line never ran.
/// - A trap that does nothing would let `a; b` hide that `a` was interrupted.
const SIGTERM_TRAP: &str = "trap '_status=$?; [ $_status = 0 ] || exit $_status' TERM; ";

/// The shell of a job, with the variables of its crontab.
pub(super) struct Shell<'a> {
    variables: &'a Variables,
}

impl<'a> Shell<'a> {
    pub(super) const fn new(variables: &'a Variables) -> Self {
        Self { variables }
    }

    pub(super) fn program(&self) -> &'a str {
        self.variables.get("SHELL").filter(|shell| !shell.is_empty()).map_or("/bin/sh", |shell| shell)
    }

    fn is_one_of(&self, names: &[&str]) -> bool {
        self.program().rsplit('/').next().is_some_and(|name| names.contains(&name))
    }

    pub(super) fn is_posix(&self) -> bool {
        self.is_one_of(&["sh", "dash", "ash", "bash", "ksh", "mksh", "zsh"])
    }

    /// Returns whether the shell's built-in commands are known, and no startup file can define more.
    fn is_predictable(&self) -> bool {
        self.is_one_of(&["sh", "dash", "ash"])
            || (self.is_one_of(&["bash"]) && self.env_var("BASH_ENV").is_none())
    }

    fn is_dash(&self) -> bool {
        fs::canonicalize(self.program()).is_ok_and(|path| path.ends_with("dash"))
    }

    fn env_var(&self, name: &str) -> Option<OsString> {
        self.variables.get(name).map(|value| (**value).into()).or_else(|| env::var_os(name))
    }

    /// Returns whether a word names a built-in command or an executable file on this host.
    pub(super) fn can_run(&self, word: &str) -> bool {
        let is_executable = |path: PathBuf| path.is_file() && access(&path, Access::EXEC_OK).is_ok();
        if word.contains('/') {
            return is_executable(word.into());
        }
        let path =
            self.env_var("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin".into());
        contains_word(BUILTINS, word)
            || (contains_word(BASH_BUILTINS, word) && !self.is_dash())
            || env::split_paths(&path).any(|directory| is_executable(directory.join(word)))
    }

    /// Returns the script to pass to `-c`, adapted so that a signalled job reports its own exit status rather
    /// than the shell's.
    ///
    /// The last program is run with `exec` where that is safe. Otherwise a POSIX shell gets the
    /// [`SIGTERM_TRAP`] trap, and any other shell gets the command unchanged.
    pub(super) fn script(&self, command: &Command<'_>) -> String {
        let text = command.text;
        match command.exec_position() {
            Some(at) if self.is_predictable() => format!("{}exec {}", &text[..at], &text[at..]),
            _ if self.is_posix() => format!("{SIGTERM_TRAP}{text}"),
            _ => text.to_owned(),
        }
    }

    /// Returns a warning if the command is unlikely to work as intended. `input` is what followed a `%`, if
    /// the line has one.
    pub(super) fn find_mistake(&self, command: &Command<'_>, input: Option<&str>) -> Option<String> {
        if !self.is_posix() {
            return None;
        }
        let text = if input.is_some_and(|input| command.is_truncated_by_percent(input)) {
            r"a % ends the command here, and the rest becomes its input: write \% for a plain %"
        } else if command.is_unclosed {
            "a quote or a bracket of the command is not closed"
        } else if command.ends_in_backslash {
            r"a \ does not continue a line of a crontab: write the command on one line"
        } else if command.ends_in_ampersand && !command.text.contains("setsid") {
            "the command is put in the background, where it is ended at once, and counts as done: remove \
             the final &"
        } else if command.redirects_stdout_and_stderr && self.is_dash() {
            "this shell reads &> as &, so the command is ended at once: write > FILE 2>&1, or set \
             SHELL=/bin/bash"
        } else if command.fails_if_test_is_false() {
            "if the test before && is false, the job counts as failed: write `if TEST; then COMMAND; fi`"
        } else {
            return self.missing_program(command).or_else(|| missing_directory(command));
        };
        Some(text.to_owned())
    }

    /// Returns a warning if the first program certainly cannot be run on this host.
    fn missing_program(&self, command: &Command<'_>) -> Option<String> {
        let program = command.program()?;
        if !self.is_predictable() {
            return None;
        }
        // A relative path depends on where leasehold is started.
        if (program.contains('/') && Path::new(program).is_relative()) || self.can_run(program) {
            return None;
        }
        let remedy = match program {
            _ if contains_word(BASH_BUILTINS, program) => "it needs SHELL=/bin/bash",
            _ if Path::new(program).is_absolute() => "check its path and its mode",
            _ => "write its path, or set PATH; if it is a user, add --system",
        };
        Some(format!(
            "{} is not found or cannot be executed on this host: {remedy}",
            display_program(program.as_ref())
        ))
    }
}

/// Returns a warning if the output is redirected into a directory that does not exist.
fn missing_directory(command: &Command<'_>) -> Option<String> {
    // Skip `/dev`, where shells emulate paths such as `/dev/tcp/HOST/PORT`.
    let file = command.first_output().filter(|file| file.is_absolute() && !file.starts_with("/dev"))?;
    let directory = file.parent().filter(|directory| matches!(directory.try_exists(), Ok(false)))?;
    Some(format!(
        "the directory {} does not exist on this host, so the output cannot be redirected: create it",
        display_program(directory.as_os_str())
    ))
}

fn contains_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// Returns whether the shell takes `word` literally, without any expansion.
fn is_literal(word: &str) -> bool {
    ["[", "[["].contains(&word)
        || (!word.starts_with('-') && word.chars().all(|c| c.is_alphanumeric() || "_-./+,:@".contains(c)))
}

/// The first word of a simple command.
#[derive(Clone, Copy)]
struct Program<'a> {
    /// The byte offset of the word in the command line.
    offset: usize,
    word: &'a str,
}

/// The structure of a command line, outside of quotes and brackets.
#[derive(Default)]
pub(super) struct Command<'a> {
    text: &'a str,
    /// The simple commands, in order.
    programs: Vec<Program<'a>>,
    /// Whether it has a pipe, a background job or a `case`.
    is_compound: bool,
    /// Whether a quote or a bracket is still open at the end.
    is_unclosed: bool,
    ends_in_backslash: bool,
    ends_in_ampersand: bool,
    /// Whether it has `&>`.
    redirects_stdout_and_stderr: bool,
    /// The text after a `#`.
    pub(super) comment: Option<&'a str>,
}

impl<'a> Command<'a> {
    /// Splits `text` into simple commands, and records the syntax that the checks need. It accepts any text.
    pub(super) fn scan(text: &'a str) -> Self {
        let mut command = Self { text, ..Self::default() };
        let bytes = text.as_bytes();
        let mut at = 0;
        let mut expects_program = true;
        while at < bytes.len() {
            let length = match bytes[at..] {
                [b' ' | b'\t', ..] => 1,
                [b'#', ..] => {
                    command.comment = Some(&text[at + 1..]);
                    break;
                }
                [b'&', b'&', ..] | [b'|', b'|', ..] => {
                    expects_program = true;
                    2
                }
                [operator @ (b';' | b'&' | b'|' | b')'), ..] if !bytes[at..].starts_with(b"&>") => {
                    expects_program = true;
                    command.is_compound |= operator != b';';
                    command.ends_in_ampersand = operator == b'&';
                    1
                }
                _ => {
                    let end = command.end_of_word(at);
                    if expects_program {
                        expects_program = false;
                        command.programs.push(Program { offset: at, word: &text[at..end] });
                    }
                    command.ends_in_ampersand = false;
                    end - at
                }
            };
            at += length;
        }
        command
    }

    /// Finds the end of the word at `start`. A word includes quoted and bracketed text, and redirection
    /// operators. Also records any unclosed quote, trailing backslash or `&>` in `self`.
    fn end_of_word(&mut self, start: usize) -> usize {
        /// Stands for the end of `$'…'`, in which a backslash escapes.
        const ESCAPING_QUOTE: u8 = b'$';
        let bytes = self.text.as_bytes();
        let mut at = start;
        // A stack of the characters that close the open quotes and brackets. The order of the arms below
        // matters: an empty arm for a kind of quote disables all later syntax inside that quote.
        let mut closers = Vec::new();
        while at < bytes.len() {
            let mut length = 1;
            match (closers.last().copied(), &bytes[at..]) {
                // In single quotes, only the closing quote is special.
                (Some(b'\'' | ESCAPING_QUOTE), [b'\'', ..]) => _ = closers.pop(),
                (Some(b'\''), _) => {}
                // A backslash escapes the next character.
                (_, [b'\\']) => self.ends_in_backslash = true,
                (_, [b'\\', ..]) => length = 2,
                (Some(ESCAPING_QUOTE), _) => {}
                // The innermost quote or bracket closes.
                (Some(end), [next, ..]) if end == *next => _ = closers.pop(),
                (Some(b'`'), _) => {}
                // Substitutions open even inside double quotes.
                (_, [b'`', ..]) => closers.push(b'`'),
                (_, [b'$', bracket @ (b'(' | b'{'), ..]) => {
                    closers.push(if *bracket == b'(' { b')' } else { b'}' });
                    length = 2;
                }
                (Some(b'"' | b'}'), _) => {}
                // Other quotes and subshells open only outside of them.
                (_, [b'$', b'\'', ..]) => {
                    closers.push(ESCAPING_QUOTE);
                    length = 2;
                }
                (_, [quote @ (b'\'' | b'"'), ..]) => closers.push(*quote),
                (_, [b'(', ..]) => closers.push(b')'),
                // At the top level, a redirection continues the word, and a separator ends it.
                (None, [b'&', b'>', ..]) => self.redirects_stdout_and_stderr = true,
                (None, [b'>' | b'<', b'&' | b'|', ..]) => length = 2,
                (None, [b' ' | b'\t' | b';' | b'&' | b'|' | b')', ..]) => break,
                _ => {}
            }
            at += length;
        }
        self.is_unclosed = !closers.is_empty();
        at
    }

    /// Returns the first word, if it is certain to be run as a command.
    pub(super) fn program(&self) -> Option<&'a str> {
        let &Program { offset, word } = self.programs.first()?;
        // `name () { … }` defines a function.
        let is_function = self.text[offset + word.len()..].trim_start().starts_with("()");
        (is_literal(word) && !is_function).then_some(word)
    }

    /// Returns the file to which the first program's output is redirected, provided that only literal words
    /// precede the `>`. Later redirections are ignored, because an earlier command may create their
    /// directory.
    fn first_output(&self) -> Option<&'a Path> {
        let (before, after) = self.text.split_once('>')?;
        let file = after.trim_start_matches('>').split_ascii_whitespace().next()?;
        let is_plain = |word: &str| word.split(['-', '=']).all(is_literal) && word != "[[";
        (before.split_ascii_whitespace().all(is_plain) && is_literal(file)).then(|| Path::new(file))
    }

    /// Returns the byte offset at which to insert `exec`, so that the last program replaces the shell.
    /// Returns `None` if that could change what the line does.
    fn exec_position(&self) -> Option<usize> {
        let (&Program { offset, word: last }, earlier) = self.programs.split_last()?;
        let is_program =
            is_literal(last) && !contains_word(BUILTINS, last) && !contains_word(BASH_BUILTINS, last);
        // As the leader of its group, `setsid` would fork and return at once.
        let needs_shell = self.is_compound
            || self.redirects_stdout_and_stderr
            || self.text.contains("setsid")
            || self.text.contains("()")
            || earlier.iter().any(|program| !SETUP_COMMANDS.contains(&program.word));
        (is_program && !needs_shell).then_some(offset)
    }

    /// Returns whether the line begins with a test whose failure makes the whole line fail, as in `test -x
    /// job && job`.
    fn fails_if_test_is_false(&self) -> bool {
        let is_test = |&Program { offset, word }: &Program<'_>| {
            contains_word("test [ [[", word) || self.text[offset..].starts_with("command -v ")
        };
        // A later command cannot hide the failure if it follows `&&` or a pipe, or if it is only a keyword of
        // a compound command.
        let is_chained = |&Program { offset, word }: &Program<'_>| {
            let before = self.text[..offset].trim_end();
            (before.ends_with(['&', '|']) && !before.ends_with("||"))
                || contains_word("then else fi do done }", word)
        };
        let ends_setup = |program: &Program<'_>| is_test(program) || !SETUP_COMMANDS.contains(&program.word);
        let Some(index) = self.programs.iter().position(ends_setup) else { return false };
        let rest = &self.programs[index + 1..];
        is_test(&self.programs[index]) && !rest.is_empty() && rest.iter().all(is_chained)
    }

    /// Returns whether the `%` before `input` was meant as a character: in a quote, a format of `date`, or a
    /// URL.
    fn is_truncated_by_percent(&self, input: &str) -> bool {
        let last_word = self.text.rsplit([' ', '\t']).next().unwrap_or_default();
        let is_encoded = input.as_bytes().get(..2).is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit));
        self.comment.is_none()
            && (self.is_unclosed || last_word == "+" || (last_word.contains("://") && is_encoded))
    }
}
