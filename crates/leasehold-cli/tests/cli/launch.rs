//! Starts the program, on a SQLite file unless a test names another store.

use leasehold_sqlite::SqliteStore;
use leasehold_testkit::{
    process::{Lines, Process},
    steps::{self, PATIENCE, blocking_poll},
};
use rustix::process::{Pid, Signal};
use std::{
    cell::RefCell,
    ffi::OsStr,
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, ExitStatus, Stdio},
    sync::LazyLock,
};
use tempfile::TempDir;
use tokio::{net::TcpSocket, runtime::Runtime};

pub use steps::blocking_eventually as eventually;

/// Runs a future on a runtime that lasts as long as the process, so that servers and proxies go on working.
pub fn block_on<F: Future>(future: F) -> F::Output {
    static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
    RUNTIME.block_on(future)
}

/// An address that refuses connections. Its port stays bound, so that no server can take it.
pub fn closed_port() -> SocketAddr {
    static SOCKET: LazyLock<TcpSocket> = LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    SOCKET.local_addr().unwrap()
}

/// A program that starts with no signal ignored. The background jobs of a script ignore INT and QUIT, and hand that down
/// to the tests they run; the wrapper would rightly keep to it.
pub fn program(name: &str) -> Command {
    let ignored = fs::read_to_string("/proc/self/status").is_ok_and(|status| {
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
        // Ours are 1 to 31, and 13 is SIGPIPE, which every Rust program ignores and resets for its children.
        u64::from_str_radix(mask.trim(), 16).unwrap() & 0x7fff_ffff & !(1 << 12) != 0
    });
    if !ignored {
        return Command::new(name);
    }
    let mut command = Command::new("env");
    command.arg("--default-signal").arg(name);
    command
}

/// The program, without the caller's `LEASEHOLD_` variables.
pub fn leasehold() -> Command {
    let mut command = program(env!("CARGO_BIN_EXE_leasehold"));
    for (name, _) in
        std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"LEASEHOLD_"))
    {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

/// The program on the store at `url`. A verb that holds a lease gets a ttl of [`steps::TTL`], unless `args` name one.
pub fn on<S: AsRef<OsStr>>(url: &str, args: &[S]) -> Command {
    let mut args: Vec<&OsStr> = args.iter().map(AsRef::as_ref).collect();
    let words: Vec<_> = args.iter().filter_map(|arg| arg.to_str()).take_while(|word| *word != "--").collect();
    let ttl = format!("--ttl={}s", steps::TTL.as_secs());
    if !words.iter().any(|word| word.starts_with("--ttl")) {
        match words[..] {
            ["run" | "elect" | "cron" | "slot", ..] => args.insert(1, ttl.as_ref()),
            ["schedule", "run", ..] => args.insert(2, ttl.as_ref()),
            _ => {}
        }
    }
    let mut command = leasehold();
    // In the environment, so that a test of the arguments finds only its own.
    command.env("LEASEHOLD_STORE", url).args(args);
    command
}

/// A lease, as `status --json` shows it.
#[track_caller]
pub fn status(url: &str, lease: &str) -> serde_json::Value {
    let stdout = succeeds(&mut on(url, &["status", lease, "--json"]));
    serde_json::from_str(&stdout).unwrap()
}

/// A store of a test's own, and the program on it.
pub struct Store {
    dir: TempDir,
}

/// The lease of most tests.
pub const JOB: &str = "job";

/// Returns the token of a lease's term with this number, from 1, on a [`Store::counting`].
pub const fn nth_token(number: u64) -> u64 {
    5_000_000_000_000 + number
}

/// Replaces `#1` to `#9` by the [`nth_token`].
pub fn with_tokens(text: &str) -> String {
    (1..=9).fold(text.to_owned(), |text, n| text.replace(&format!("#{n}"), &nth_token(n).to_string()))
}

impl Store {
    pub fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    /// A store whose floor is ahead of the clock, so that a token shows how many terms its lease has had.
    pub fn counting() -> Self {
        let store = Self::new();
        drop(block_on(SqliteStore::open(&store.url())).unwrap());
        let floor = format!(
            r#"INSERT INTO entry (collection, name, item, value)
               VALUES ('fence', 'leasehold', 'forgotten-names', '{{"v":1,"floor":{}}}'); COMMIT"#,
            nth_token(0)
        );
        store.lock().execute_batch(&floor).unwrap();
        store
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// With a long `busy_timeout`, because a process may stall while it has locked the file.
    pub fn url(&self) -> String {
        format!("sqlite:{}?busy_timeout=30s", self.path("leases.db").display())
    }

    /// The program, in the folder of the store.
    pub fn leasehold<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = on(&self.url(), &Vec::from_iter(args));
        command.current_dir(&self.dir);
        command
    }

    /// The same, with arguments that are separated by blanks.
    pub fn command(&self, line: &str) -> Command {
        self.leasehold(line.split(' '))
    }

    /// Runs a line that must succeed. Returns stdout.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        succeeds(&mut self.command(line))
    }

    /// A `run` that holds [`JOB`] until it is ended.
    #[track_caller]
    pub fn holder(&self, options: &[&str]) -> Running {
        Running::until(self.run(options, "echo held; exec sleep 100"), "held")
    }

    /// `run` around a shell script.
    pub fn run(&self, options: &[&str], script: &str) -> Command {
        self.with_script(&["run", JOB], options, script)
    }

    /// `elect` around a shell script.
    pub fn elect(&self, options: &[&str], script: &str) -> Command {
        self.with_script(&["elect", JOB], options, script)
    }

    pub fn with_script(&self, verb: &[&str], options: &[&str], script: &str) -> Command {
        self.leasehold([verb, options, &["--", "sh", "-c", script]].concat())
    }

    /// The lines of a file, none if there is no file yet.
    pub fn lines(&self, name: &str) -> Vec<String> {
        let text = fs::read_to_string(self.path(name)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// The events that `--events` has written to a file.
    pub fn events(&self, name: &str) -> Vec<serde_json::Value> {
        json_lines(&fs::read_to_string(self.path(name)).unwrap())
    }

    /// The status of [`JOB`].
    #[track_caller]
    pub fn status(&self) -> serde_json::Value {
        status(&self.url(), JOB)
    }

    /// Waits until so many replicas wait for [`JOB`].
    #[track_caller]
    pub fn wait_for_candidates(&self, count: usize) {
        eventually("they are in line", || {
            self.status()["candidates"].as_array().map(Vec::len) == Some(count)
        });
    }

    /// Ends the ttl of [`JOB`] now.
    pub fn expire(&self) {
        block_on(async { steps::expire(SqliteStore::open(&self.url()).await.unwrap().driver(), JOB).await });
    }

    /// Keeps every other process from writing to the store until it is dropped.
    pub fn lock(&self) -> rusqlite::Connection {
        let locked = rusqlite::Connection::open(self.path("leases.db")).unwrap();
        locked.busy_timeout(PATIENCE).unwrap();
        locked.execute_batch("BEGIN IMMEDIATE").unwrap();
        locked
    }

    /// Stops a wrapper, but not its command or its guard. Never within a write, which would block all other processes.
    pub fn pause(&self, wrapper: &Running) {
        let _locked = self.lock();
        wrapper.wait_until_idle();
        wrapper.signal(Signal::STOP);
        eventually("the wrapper stops", || state(wrapper.pid()) == Some('T'));
    }

    /// Waits until a message is in the inbox of a paused replica.
    pub fn wait_for_message_to(&self, replica: &str) {
        let entries = rusqlite::Connection::open(self.path("leases.db")).unwrap();
        let exists = "SELECT count(*) > 0 FROM entry WHERE collection = 'message' AND name = ?1";
        eventually("a message is sent", || entries.query_row(exists, [replica], |row| row.get(0)).unwrap());
    }
}

/// A running program, with a position in each of its outputs. Dropping it kills the program and all that it started.
pub struct Running {
    process: Process,
    stdout: RefCell<Lines>,
    stderr: Lines,
    /// The guard is killed too, so it cannot remove the wrapper's temporary files.
    _temporary: TempDir,
}

impl Running {
    pub fn start(mut command: Command) -> Self {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Self::start_as_given(command)
    }

    /// Starts it, and expects its first line.
    #[track_caller]
    pub fn until(command: Command, line: &str) -> Self {
        let running = Self::start(command);
        running.expect_line(line);
        running
    }

    /// With an input that stays open until [`close_stdin`](Self::close_stdin).
    pub fn with_input(mut command: Command) -> Self {
        command.stdin(Stdio::piped());
        Self::start(command)
    }

    /// With the streams that the command has.
    pub fn start_as_given(mut command: Command) -> Self {
        let temporary = tempfile::tempdir().unwrap();
        if !command.get_envs().any(|(name, _)| name == "TMPDIR") {
            command.env("TMPDIR", temporary.path());
        }
        // Not in a group of its own: `setsid` would fork.
        let process = Process::spawn_as_given(&mut command).unwrap();
        Self { stdout: process.stdout().into(), stderr: process.stderr(), process, _temporary: temporary }
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.process.id().cast_signed()).unwrap()
    }

    /// The next line of its standard output.
    #[track_caller]
    pub fn line(&self) -> String {
        let line = self.stdout.borrow_mut().blocking_find(PATIENCE, |_| true);
        let Some(line) = line else { panic!("no line came; {}", self.process.report()) };
        line
    }

    #[track_caller]
    pub fn expect_line(&self, expected: &str) {
        assert_eq!(self.line(), expected, "{}", self.process.report());
    }

    /// A line that is a process id.
    #[track_caller]
    pub fn pid_line(&self) -> Pid {
        Pid::from_raw(self.line().parse().unwrap()).unwrap()
    }

    /// Waits for the next line of its standard error that contains `text`.
    #[track_caller]
    pub fn expect_error(&mut self, text: &str) {
        let line = self.stderr.blocking_find(PATIENCE, |line| line.contains(text));
        assert!(line.is_some(), "{text:?} never came; {}", self.process.report());
    }

    /// Waits for the next renewal after this call. It needs the options [`RENEWALS`].
    #[track_caller]
    pub fn expect_renewal(&mut self) {
        let count = || self.stderr.text().matches(r#""event":"renewed""#).count();
        let before = count();
        let renewed = steps::blocking_poll_within(steps::TTL, || (count() > before).then_some(()));
        assert!(renewed.is_some(), "no renewal came; {}", self.process.report());
    }

    pub fn close_stdin(&mut self) {
        self.process.close_input();
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Sends TERM, and expects the status 0.
    #[track_caller]
    pub fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.code(), 0, "{}", self.process.report());
    }

    /// Waits until it has a handler for TERM. Before that, the signal would kill it.
    pub fn wait_until_it_handles_signals(&self) {
        leasehold_testkit::needs::linux();
        eventually("it handles signals", || {
            let status = fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
            u64::from_str_radix(caught.trim(), 16).unwrap() & (1 << 14) != 0
        });
    }

    /// Waits until its main thread sleeps. By then, a guard knows of a command that is already running.
    pub fn wait_until_idle(&self) {
        eventually("it is idle", || state(self.pid()) == Some('S'));
    }

    /// Waits for the wrapper's guard.
    pub fn guard(&self) -> Pid {
        leasehold_testkit::needs::linux();
        let parent = format!("PPid:\t{}\n", self.process.id());
        blocking_poll("there is a guard", || {
            fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
                let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
                let read = |file| fs::read_to_string(entry.path().join(file)).ok();
                (read("cmdline")?.starts_with("leasehold-guard") && read("status")?.contains(&parent))
                    .then_some(pid)
            })
        })
    }

    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        self.process.blocking_exit(PATIENCE)
    }

    #[track_caller]
    pub fn code(&mut self) -> i32 {
        let status = self.wait();
        let Some(code) = status.code() else { panic!("{status}; {}", self.process.report()) };
        // A failed test shows this, which names the cause of an unexpected status.
        eprintln!("{status}; {}", self.process.report());
        code
    }

    /// All of its standard output, once every process has closed it.
    #[track_caller]
    pub fn stdout(&self) -> String {
        self.stdout.borrow().blocking_to_end(PATIENCE).expect("stdout is closed")
    }

    /// The same for its standard error.
    #[track_caller]
    pub fn stderr(&self) -> String {
        self.stderr.blocking_to_end(PATIENCE).expect("stderr is closed")
    }
}

/// The options with which a wrapper reports each renewal on its standard error.
pub const RENEWALS: [&str; 2] = ["--events=-", "--log=debug"];

/// The state letter of a process; `None` if there is none. A zombie (`Z`) does nothing any more.
pub fn state(pid: Pid) -> Option<char> {
    leasehold_testkit::needs::linux();
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    stat[stat.rfind(')')? + 1..].trim_start().chars().next()
}

pub fn runs(pid: Pid) -> bool {
    !matches!(state(pid), None | Some('Z' | 'X'))
}

/// Runs to its end: status, stdout, stderr.
pub fn output(command: &mut Command) -> (i32, String, String) {
    let out = command.output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (out.status.code().unwrap(), text(out.stdout), text(out.stderr))
}

/// Runs to its end, which must be the status 0. Returns stdout.
#[track_caller]
pub fn succeeds(command: &mut Command) -> String {
    let (code, stdout, stderr) = output(command);
    assert_eq!(code, 0, "{:?}: {stdout}{stderr}", command.get_args());
    stdout
}

/// Runs to its end, which must be this status, with `cause` on stderr and nothing on stdout. Returns stderr.
#[track_caller]
pub fn exits(command: &mut Command, status: i32, cause: &str) -> String {
    let (code, out, said) = output(command);
    assert!(code == status && out.is_empty() && said.contains(cause), "{command:?}: {code} {out}{said}");
    said
}

pub fn json_lines(text: &str) -> Vec<serde_json::Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// The command inside of a shell script, which finds it as `"$0" "$@"`.
pub fn in_shell(script: &str, command: &Command) -> Command {
    let mut shell = program("sh");
    // The shell has ordinary signals already, and what it then ignores shall stay ignored.
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    shell.args(["-c", script]).args(words.skip_while(|word| *word == "env" || *word == "--default-signal"));
    with_env_of(&mut shell, command);
    shell
}

/// Gives one command the environment and the folder that were set for another.
pub fn with_env_of(command: &mut Command, other: &Command) {
    if let Some(dir) = other.get_current_dir() {
        command.current_dir(dir);
    }
    for (name, value) in other.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
}

/// A command line for a shell, quoted.
pub fn line(command: &Command) -> String {
    let quoted = |word: &OsStr| format!("'{}'", word.to_str().unwrap().replace('\'', r"'\''"));
    let words: Vec<_> =
        std::iter::once(command.get_program()).chain(command.get_args()).map(quoted).collect();
    words.join(" ")
}
