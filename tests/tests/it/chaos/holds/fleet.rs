//! The holders, and the faults that they suffer.

use super::{
    history::{Hold, HoldHistory, Release},
    roles::{COMMAND, HOLDER, SETTINGS, Settings, WAITING_CALLERS},
};
use crate::chaos::trouble::Trouble;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    process::{Process, Signal},
    steps::PATIENCE,
};
use leasehold_tests::{History, Site};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    thread,
    time::Duration,
};

const HOLDERS: usize = 4;
const PROGRAMS: [Program; 3] = [
    Program { is_shared: true, name: 0 },
    Program { is_shared: false, name: 0 },
    Program { is_shared: true, name: 1 },
];
const PROCESSES: usize = PROGRAMS.len() + HOLDERS;
/// It is raised to the store's minimum. Some holders ask for more.
const TTL: Duration = Duration::from_secs(1);
/// Each look parses all that the running processes have printed.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `leasehold run` of the last release.
struct Program {
    is_shared: bool,
    /// The index of its lease in [`Settings::names`].
    name: usize,
}

pub(super) struct Fleet<'a> {
    site: &'a Site,
    ttl: Duration,
    /// Every other holder reaches the store through this proxy.
    proxy: Proxy,
    dice: StdRng,
    /// The [`PROGRAMS`] come first.
    running: Vec<Process>,
    started: usize,
    /// The holds of processes that have ended.
    past: Vec<Hold>,
    forced: BTreeSet<(String, u64)>,
    troubles: BTreeMap<Trouble, usize>,
}

impl<'a> Fleet<'a> {
    pub(super) fn start(site: &'a Site, seed: u64) -> Self {
        let mut fleet = Self {
            site,
            ttl: site.capabilities().min_ttl.max(TTL),
            proxy: site.proxy(),
            dice: StdRng::seed_from_u64(seed),
            running: Vec::new(),
            started: 0,
            past: Vec::new(),
            forced: BTreeSet::new(),
            troubles: BTreeMap::new(),
        };
        fleet.running = (0..PROCESSES).map(|at| fleet.spawn(at)).collect();
        fleet.wait_until_all_are_served();
        fleet
    }

    fn spawn(&mut self, at: usize) -> Process {
        self.started += 1;
        let site = self.site;
        let program = PROGRAMS.get(at);
        let settings = Settings {
            store: if at.is_multiple_of(2) { site.address().into() } else { site.address_via(&self.proxy) },
            replica: format!("r{}", self.started),
            release: if program.is_some() { Release::Last } else { Release::This },
            names: [site.lease(), format!("{}-other", site.lease())],
            ttl: if self.dice.random_bool(0.3) { self.ttl * 3 / 2 } else { self.ttl },
            seed: self.dice.random(),
        };
        let mut command = program.map_or_else(|| Process::role(HOLDER), |program| repeat(program, &settings));
        Process::spawn(command.env(SETTINGS, serde_json::to_string(&settings).unwrap())).unwrap()
    }

    /// Injects one fault, and waits until the work goes on.
    pub(super) fn meet_trouble(&mut self) {
        let trouble = Trouble::any(self.site, &mut self.dice);
        // The command of a paused program runs on for a moment, so programs are only killed.
        let first = if trouble == Trouble::Kill { 0 } else { PROGRAMS.len() };
        let anyone = self.dice.random_range(first..PROCESSES);
        let is_running = |hold: &Hold| hold.until > History::now();
        let busy = (PROGRAMS.len()..PROCESSES).find(|at| holds_of(&self.running[*at]).iter().any(is_running));
        let at = if self.dice.random_bool(0.7) { busy.unwrap_or(anyone) } else { anyone };
        let a_while = self.ttl.mul_f64(self.dice.random_range(0.2..2.5));
        match trouble {
            Trouble::Kill => self.replace(at, Process::kill),
            Trouble::Terminate => self.replace(at, |process| process.signal(Signal::TERM)),
            Trouble::Pause => {
                self.running[at].pause();
                thread::sleep(a_while);
                self.running[at].resume();
            }
            // A hold has no successor.
            Trouble::HandOver => return,
            Trouble::Force => {
                self.forced.extend(self.site.force().map(|(_, fence)| (self.site.lease(), fence)));
            }
            Trouble::Cut => {
                self.proxy.blackhole(Direction::Both);
                thread::sleep(a_while);
                self.proxy.reset();
                self.proxy.heal();
            }
            Trouble::Restart => self.site.restart_server(),
        }
        *self.troubles.entry(trouble).or_default() += 1;
        self.wait_for_holds("the work goes on", |holds| holds.len() >= 8);
    }

    fn replace(&mut self, at: usize, end: fn(&Process)) {
        let process = self.running.remove(at);
        self.retire(process, end);
        let next = self.spawn(at);
        self.running.insert(at, next);
    }

    fn retire(&mut self, mut process: Process, end: fn(&Process)) {
        end(&process);
        process.blocking_exit(PATIENCE);
        assert!(!process.printed().1.contains("panicked"), "{}", process.report());
        self.past.extend(holds_of(&process));
    }

    /// Waits until the holds that begin from now on, and finish, are enough. Tries and crowds do not count.
    fn wait_for_holds(&self, what: &str, are_enough: impl Fn(&[Hold]) -> bool) {
        let since = History::now();
        while Duration::from_nanos(History::now() - since) < PATIENCE {
            thread::sleep(POLL_INTERVAL);
            let mut holds: Vec<_> = self.running.iter().flat_map(holds_of).collect();
            holds.retain(|hold| {
                hold.began > since && hold.is_finished && !hold.only_tries && !hold.is_in_crowd
            });
            if are_enough(&holds) {
                return;
            }
        }
        let reports: Vec<_> = self.running.iter().map(Process::report).collect();
        panic!("I30: never: {what}\n{}", reports.join("\n"));
    }

    /// No caller is deadlocked or starved.
    fn wait_until_all_are_served(&self) {
        self.wait_for_holds("every caller is served", |holds| {
            let callers: BTreeSet<_> = holds.iter().map(|hold| &hold.caller).collect();
            callers.len() == HOLDERS * WAITING_CALLERS + PROGRAMS.len()
        });
    }

    pub(super) fn history(&self) -> HoldHistory {
        let holds = self.past.iter().cloned().chain(self.running.iter().flat_map(holds_of)).collect();
        HoldHistory { holds, forced: self.forced.clone() }
    }

    /// Ends all processes, and checks that they leave nothing in the store for good.
    pub(super) fn finish(mut self) -> HoldHistory {
        self.wait_until_all_are_served();
        while let Some(process) = self.running.pop() {
            self.retire(process, Process::kill);
        }
        self.site.wait_until_vacant();
        self.site.wait_until_nobody_is_in_line();
        eprintln!("{:?}", self.troubles);
        self.history()
    }
}

/// A shell that calls the program again and again.
fn repeat(program: &Program, settings: &Settings) -> Command {
    let Some(path) = std::env::var_os("LEASEHOLD_RELEASED") else {
        eprintln!("\nunmet need: the program of a release; run `cargo xtask chaos` in a full git clone");
        panic!("LEASEHOLD_RELEASED is not set");
    };
    let role = Process::role(COMMAND);
    let ttl = format!("{}ms", settings.ttl.as_millis());
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"while :; do "$@"; sleep 1; done"#, "released"]).arg(path);
    shell.args(["run", &settings.names[program.name], "--ttl", &ttl]);
    if program.is_shared {
        shell.arg("--shared");
    }
    // The program does not pass on the variable that names the role.
    shell.args(["--", "env"]);
    for (name, value) in role.get_envs() {
        shell.arg(format!("{}={}", name.display(), value.unwrap().display()));
    }
    shell.arg(role.get_program()).args(role.get_args());
    shell.env("LEASEHOLD_STORE", &settings.store);
    shell
}

/// The last report of each hold. The other lines are those of the test harness.
fn holds_of(process: &Process) -> Vec<Hold> {
    let (output, _) = process.printed();
    let reports = output.lines().filter_map(|line| serde_json::from_str::<Hold>(line).ok());
    let last: BTreeMap<_, _> = reports.map(|hold| ((hold.began, hold.caller.clone()), hold)).collect();
    last.into_values().collect()
}
