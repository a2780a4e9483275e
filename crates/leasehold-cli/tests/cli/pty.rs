//! A pseudo-terminal for tests.

use crate::launch::{Running, program, state};
use leasehold_testkit::{
    process::Process,
    steps::{PATIENCE, blocking_poll_within},
};
use rustix::{
    fs::{Mode, OFlags},
    process::{Pid, geteuid},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
    termios::{LocalModes, tcgetattr, tcgetpgrp},
};
use std::{
    fs::File,
    io::Write,
    os::fd::OwnedFd,
    process::{Command, Stdio},
};

/// The user's side of a terminal, with a session of programs at the other.
pub struct Pty {
    session: Running,
    keyboard: File,
    /// A `cat` that copies the terminal's output.
    screen: Process,
    /// How many bytes of that output were matched by [`expect`](Self::expect).
    position: usize,
    /// Keeps the terminal alive between two programs, and lets us look at its modes.
    line: OwnedFd,
}

impl Pty {
    /// Starts a command as the leader of a new session with a terminal of its own.
    pub fn start(command: &Command) -> Self {
        // setsid(1) makes its standard input the controlling terminal, which needs unsafe code to do here.
        Self::start_through(&["setsid", "--ctty"], command)
    }

    /// Like [`start`](Self::start), in a PID namespace whose shell has a session from outside, as after `docker exec`.
    pub fn start_in_a_container(command: &Command) -> Self {
        let mut through = vec!["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
        if !geteuid().is_root() {
            through.extend(["--user", "--map-root-user"]);
        }
        through.extend(["sh", "-c", "setsid --ctty --wait \"$@\"; exit $?", "sh"]);
        Self::start_through(&through, command)
    }

    fn start_through(through: &[&str], command: &Command) -> Self {
        leasehold_testkit::needs::linux();
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY;
        #[cfg(target_os = "linux")]
        let flags = flags | OpenptFlags::CLOEXEC;
        let person = openpt(flags).unwrap();
        grantpt(&person).unwrap();
        unlockpt(&person).unwrap();
        let name = ptsname(&person, Vec::new()).unwrap();
        let open = || {
            rustix::fs::open(&*name, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).unwrap()
        };
        let mut session = program(through[0]);
        crate::launch::with_env_of(&mut session, command);
        session.args(&through[1..]).arg(command.get_program()).args(command.get_args());
        session.env("PS1", "$ ").env_remove("ENV").stdin(open()).stdout(open()).stderr(open());
        let (line, session) = (open(), Running::start_as_given(session));
        let mut cat = Command::new("cat");
        cat.stdin(person.try_clone().unwrap()).stdout(Stdio::piped()).stderr(Stdio::null());
        let screen = Process::spawn_as_given(&mut cat).unwrap();
        Self { session, keyboard: person.into(), screen, position: 0, line }
    }

    pub fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Closes the window: the kernel sends HUP to the leader of the session.
    pub fn hang_up(&mut self) {
        self.screen.kill();
        self.keyboard = File::open("/dev/null").unwrap();
    }

    /// Waits for text on the screen, after the previous match. Returns what is between the two.
    #[track_caller]
    pub fn expect(&mut self, text: &str) -> String {
        let mut skipped = None;
        self.eventually(text, || {
            let screen = self.screen.stdout().text();
            skipped = screen[self.position..].split_once(text).map(|(before, _)| before.to_owned());
            skipped.is_some()
        });
        let skipped = skipped.unwrap();
        self.position += skipped.len() + text.len();
        skipped
    }

    /// Waits for a condition. A failure shows the screen and the processes of the session.
    #[track_caller]
    pub fn eventually(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let held = blocking_poll_within(PATIENCE, || holds().then_some(()));
        assert!(held.is_some(), "never: {what:?}\n{}\n{}", self.screen.report(), self.processes());
    }

    /// The leader of the foreground process group.
    pub fn foreground(&self) -> Pid {
        tcgetpgrp(&self.keyboard).unwrap()
    }

    /// Waits until this command, or else any, has the terminal and waits for input.
    ///
    /// The kernel discards a Ctrl-Z that is pressed while a stopped command is being given the terminal, because CONT
    /// follows.
    #[track_caller]
    pub fn waits_for_a_key(&self, command: Option<Pid>) {
        self.eventually("the command reads from the terminal", || {
            tcgetpgrp(&self.keyboard)
                .is_ok_and(|group| command.is_none_or(|it| it == group) && state(group) == Some('S'))
        });
    }

    /// The programs of the session: number, name, state, parent, group, session, terminal, foreground group.
    fn processes(&self) -> String {
        let session = format!(" {} ", self.session.pid().as_raw_pid());
        let stats = std::fs::read_dir("/proc").unwrap().filter_map(|entry| {
            let stat = std::fs::read_to_string(entry.ok()?.path().join("stat")).ok()?;
            stat.contains(&session).then(|| stat.split(' ').take(8).collect::<Vec<_>>().join(" "))
        });
        stats.collect::<Vec<_>>().join("\n")
    }

    pub fn echoes(&self) -> bool {
        tcgetattr(&self.line).unwrap().local_modes.contains(LocalModes::ECHO)
    }

    /// The exit status of the program at the other side, once it has ended.
    #[track_caller]
    pub fn code(&mut self) -> Option<i32> {
        self.session.wait().code()
    }
}
