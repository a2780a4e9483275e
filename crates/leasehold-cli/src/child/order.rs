//! [`Order`]: a cloneable description of a command, with its environment, streams and user.

use super::{
    Account, Capture, Tail,
    output::{Destination, Relay},
};
use crate::systemd;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, Seek, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

/// Environment variables that many commands share.
pub type Variables = Arc<BTreeMap<Arc<str>, Arc<str>>>;

/// A cloneable builder for a child process, similar to [`Command`]. It holds the program, arguments,
/// environment, standard streams and user.
#[derive(Debug, Clone)]
pub struct Order {
    program: OsString,
    arguments: Vec<OsString>,
    /// The variables that leasehold sets. They override `shared_env`.
    env: Vec<(&'static str, OsString)>,
    removed_env: Vec<&'static str>,
    /// The variables of a crontab, which its jobs share.
    shared_env: Option<Variables>,
    /// The text that the command reads instead of our standard input.
    input: Option<Arc<str>>,
    /// Whether the command inherits our `LEASEHOLD_…` variables, which describe an outer lease.
    inherits_lease_env: bool,
    /// Whether the command's standard input and output are the null device.
    is_detached: bool,
    /// Whether the command gets a session of its own, even if it runs as the current user.
    wants_own_session: bool,
    /// Whether the command's standard output goes to our standard error.
    output_to_stderr: bool,
    /// A temporary directory that the guard removes if this process is killed.
    scratch: Option<PathBuf>,
    user: Option<Arc<Account>>,
    capture: Capture,
}

impl Order {
    /// Creates a command from a program and its arguments. The program is looked up in `PATH` unless it
    /// contains a slash.
    #[must_use]
    pub const fn new(program: OsString, arguments: Vec<OsString>) -> Self {
        Self {
            program,
            arguments,
            env: Vec::new(),
            removed_env: Vec::new(),
            shared_env: None,
            input: None,
            inherits_lease_env: false,
            is_detached: false,
            wants_own_session: false,
            output_to_stderr: false,
            scratch: None,
            user: None,
            capture: Capture { label: None, tail: None },
        }
    }

    /// Creates a command from the words of a command line, of which the first is the program. Returns `None`
    /// if there are no words.
    pub fn of_words(words: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut words = words.into_iter();
        Some(Self::new(words.next()?, words.collect()))
    }

    /// Sets an environment variable for the command, overriding any inherited value.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.env.push((name, value.into()));
        self
    }

    /// Keeps the command from inheriting a variable.
    pub(crate) fn without_env(mut self, name: &'static str) -> Self {
        self.removed_env.push(name);
        self
    }

    /// Adds shared environment variables. Values set by [`with`](Self::with) take precedence.
    #[must_use]
    pub fn with_variables(mut self, variables: Variables) -> Self {
        self.shared_env = Some(variables);
        self
    }

    /// Gives the command this text as its whole standard input.
    #[must_use]
    pub fn with_input(mut self, input: &str) -> Self {
        self.input = Some(input.into());
        self
    }

    pub(crate) const fn send_output_to_stderr(&mut self) {
        self.output_to_stderr = true;
    }

    /// Runs the command as this user, in the user's home directory, as cron does. If that is not the current
    /// user, only `PATH`, `LANG` and `TZ` are inherited.
    ///
    /// If the home directory is missing, the command starts in `/`. `None` keeps this process's user and
    /// working directory.
    #[must_use]
    pub fn with_user(mut self, user: Option<Arc<Account>>) -> Self {
        self.user = user;
        self
    }

    pub(crate) fn with_capture(mut self, capture: Capture) -> Self {
        self.capture = capture;
        self
    }

    /// Replaces the program and arguments with those of `other`.
    ///
    /// Standard input becomes empty, and the tail of standard error is no longer captured. The environment,
    /// the user and the output prefix are unchanged.
    #[must_use]
    pub fn with_command_of(mut self, other: Self) -> Self {
        self.program = other.program;
        self.arguments = other.arguments;
        self.capture.tail = None;
        self.with_input("")
    }

    /// Returns a hash of the program, arguments, shared variables, input and user name, so that hosts can
    /// compare commands without storing their text. `CRON_TZ` is left out, because it belongs to the
    /// schedule.
    pub(crate) fn digest(&self) -> String {
        let words = std::iter::once(&self.program).chain(&self.arguments);
        let words: Vec<_> = words.map(|word| word.as_encoded_bytes()).collect();
        let variables: Vec<_> = self.shared_variables().filter(|(name, _)| *name != "CRON_TZ").collect();
        let input = self.input.as_deref();
        let user = self.user.as_ref().map(|user| &user.name);
        let text = serde_json::json!([words, variables, input, user]).to_string();
        Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Returns the buffer with the end of the command's standard error, if that is captured.
    pub(crate) const fn stderr_tail(&self) -> Option<&Tail> {
        self.capture.tail.as_ref()
    }

    /// Returns the user that the command runs as, unless that is the current user.
    pub(crate) fn other_user(&self) -> Option<&Arc<Account>> {
        self.user.as_ref().filter(|user| !user.is_current())
    }

    /// Returns the user's home directory, which the crontab's `HOME` overrides. `None` if no user is set.
    pub(super) fn home(&self) -> Option<&Path> {
        let user = self.user.as_ref()?;
        let home_override = self.shared_env.as_ref().and_then(|shared| shared.get("HOME"));
        Some(home_override.map_or(user.home.as_path(), |home| Path::new(&**home)))
    }

    /// Sets up the standard streams of `command`. If its output must go through pipes, starts the thread that
    /// reads them, and returns that thread's handle.
    pub(super) fn connect_streams(&self, command: &mut Command) -> io::Result<Option<Relay>> {
        match self.input.as_deref() {
            // Our standard input is inherited, but never by another user.
            None if self.other_user().is_none() => {}
            None | Some("") => _ = command.stdin(Stdio::null()),
            Some(input) => {
                // A file, because a pipe would have to be fed while the command runs.
                let mut file = memory_file()?;
                file.write_all(input.as_bytes())?;
                file.rewind()?;
                command.stdin(file);
            }
        }

        let stdout = if self.is_detached {
            Destination::Null
        } else if self.output_to_stderr {
            Destination::Stderr
        } else {
            Destination::Stdout
        };
        Relay::start(&self.capture, stdout, self.other_user().map(|user| &**user), command)
    }

    /// Lets the command inherit this process's `LEASEHOLD_…` variables, which are removed by default. Use
    /// this if the command runs under the same lease as this process.
    #[must_use]
    pub const fn inheriting(mut self) -> Self {
        self.inherits_lease_env = true;
        self
    }

    /// Detaches the command: its standard input and output are `/dev/null`, and it has its own session.
    ///
    /// This is meant for health checks, which run while the main command is using this process's streams.
    #[must_use]
    pub const fn apart(mut self) -> Self {
        self.is_detached = true;
        self.in_own_session()
    }

    /// Gives the command a session of its own, in which it has no terminal and no job control.
    pub(crate) const fn in_own_session(mut self) -> Self {
        self.wants_own_session = true;
        self
    }

    /// Returns whether the command has its own session. That of another user always has.
    pub(super) fn has_own_session(&self) -> bool {
        self.wants_own_session || self.other_user().is_some()
    }

    /// Makes the [`Guard`](super::Guard) process remove `directory` if this process is killed.
    #[must_use]
    pub fn with_scratch(mut self, directory: &Path) -> Self {
        self.scratch = Some(directory.to_owned());
        self
    }

    pub(super) fn scratch(&self) -> Option<&Path> {
        self.scratch.as_deref()
    }

    /// Returns the program.
    #[must_use]
    pub fn program(&self) -> &OsStr {
        &self.program
    }

    /// Builds the [`Command`] with its arguments, working directory, environment and simple redirections.
    /// [`Self::connect_streams`] completes the setup of its streams.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments);
        if self.output_to_stderr {
            command.stdout(io::stderr());
        }
        if self.is_detached {
            command.stdin(Stdio::null()).stdout(Stdio::null());
        }
        if let Some(user) = &self.user
            && let Some(home) = self.home()
        {
            // Another user enters its home after the fork, with its own rights.
            command.current_dir(if user.is_current() && home.is_dir() { home } else { Path::new("/") });
        }
        self.filter_inherited_variables(&mut command);
        self.set_variables(&mut command);
        command
    }

    /// Removes the variables of this process that the command must not inherit.
    fn filter_inherited_variables(&self, command: &mut Command) {
        for name in &self.removed_env {
            command.env_remove(name);
        }
        // The command must not mistake an outer lease's variables for its own.
        for (name, _) in env::vars_os() {
            if !self.inherits_lease_env && name.as_encoded_bytes().starts_with(b"LEASEHOLD_") {
                command.env_remove(name);
            }
        }
        systemd::hide_reserved_socket(command);
        if self.other_user().is_some() {
            // Our environment may contain credentials, so another user gets only these variables.
            command.env_clear();
            for name in ["PATH", "LANG", "TZ"] {
                if let Some(value) = env::var_os(name) {
                    command.env(name, value);
                }
            }
        }
    }

    /// Sets the variables of the crontab, of the user and of leasehold. The later ones take precedence.
    fn set_variables(&self, command: &mut Command) {
        command.envs(self.shared_variables());
        if let Some(user) = &self.user
            && let Some(home) = self.home()
        {
            command.env("HOME", home).env("LOGNAME", &user.name).env("USER", &user.name);
        }
        for (name, value) in &self.env {
            command.env(name, value);
        }
    }

    fn shared_variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.shared_env.iter().flat_map(|shared| shared.iter()).map(|(name, value)| (&**name, &**value))
    }
}

/// Creates an anonymous file. On Linux it needs no writable file system.
fn memory_file() -> io::Result<File> {
    #[cfg(target_os = "linux")]
    if let Ok(file) = rustix::fs::memfd_create("leasehold-input", rustix::fs::MemfdFlags::CLOEXEC) {
        return Ok(file.into());
    }
    tempfile::tempfile().map_err(|error| {
        io::Error::other(format!("no file can be made in {}: {error}", env::temp_dir().display()))
    })
}
