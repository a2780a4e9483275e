//! [`Lab`]: the hosts, the router between them, and their faults.

use super::sandbox::{DIR, HOSTS_FILE, append_command, run, use_name_server};
use crate::{needs, process::Process, server::User, steps::blocking_eventually};
use leasehold_core::internal::sync::lock;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    net::{Ipv4Addr, UdpSocket},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

/// The address at which hosts reach the test's own process. Its network is reserved for examples.
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// How far the address of the first host is above the router's.
const FIRST_HOST_OFFSET: u32 = 9;
const DNS_PORT: u16 = 53;
/// How many lines of each server's log a failed test prints.
const REPORTED_LINES: usize = 25;

/// The hosts of a test, and the router between them.
///
/// Hosts are named by at most 12 lower-case letters and digits. All methods block, and panic if they fail or
/// if a host is unknown.
#[derive(Debug)]
pub struct Lab {
    hosts: Mutex<BTreeMap<String, Host>>,
    /// What each name resolves to.
    names: Mutex<BTreeMap<String, Vec<Ipv4Addr>>>,
    /// The mark of the connections that the latest [`Self::forget`] lets pass.
    last_mark: AtomicU32,
    ip_program: PathBuf,
    nft_program: PathBuf,
    nsenter_program: PathBuf,
}

#[derive(Debug)]
struct Host {
    ip: Ipv4Addr,
    is_on: bool,
    servers: Vec<Server>,
}

/// A program that starts whenever its host does.
#[derive(Debug)]
struct Server {
    command: Command,
    process: Process,
}

impl Lab {
    /// Makes this process's network namespace the router.
    pub(super) fn new() -> Self {
        let lab = Self {
            hosts: Mutex::default(),
            names: Mutex::new([("localhost".to_owned(), vec![Ipv4Addr::LOCALHOST])].into()),
            last_mark: AtomicU32::new(0),
            ip_program: needs::system_program("iproute2", "ip"),
            nft_program: needs::system_program("nftables", "nft"),
            nsenter_program: needs::system_program("util-linux", "nsenter"),
        };
        lab.run_ip("link set lo up");
        lab.run_ip(&format!("address add {ROUTER} dev lo"));
        // Without this route, the router would tell the senders that a host has no power.
        lab.run_ip("route add blackhole default");
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").expect("a setting of the lab's own network");
        lab.run_nft("add table lab; add chain lab faults { type filter hook forward priority 0; }");
        lab
    }

    /// Adds a host, whose name resolves to the address that is returned.
    pub fn add_host(&self, host: &str) -> Ipv4Addr {
        let mut hosts = lock(&self.hosts);
        let ip = Ipv4Addr::from_bits(ROUTER.to_bits() + FIRST_HOST_OFFSET + hosts.len() as u32);
        let previous = hosts.insert(host.to_owned(), Host { ip, is_on: false, servers: Vec::new() });
        drop(hosts);
        assert!(previous.is_none(), "the lab already has a host {host}");
        self.power_on(host);
        self.set_name(host, host);
        ip
    }

    /// Returns the address of a host.
    #[must_use]
    pub fn ip(&self, host: &str) -> Ipv4Addr {
        self.with_host(host, |host| host.ip)
    }

    /// Makes `name` resolve to a host, everywhere in the lab and at once.
    pub fn set_name(&self, name: &str, host: &str) {
        self.set_addresses(name, &[self.ip(host)]);
    }

    /// Makes `name` resolve to several addresses. The resolver may change their order.
    pub fn set_addresses(&self, name: &str, addresses: &[Ipv4Addr]) {
        let mut names = lock(&self.names);
        names.insert(name.to_owned(), addresses.to_vec());
        // The file is mounted, so it cannot be replaced. Lines of one length let it be overwritten without
        // truncation, in which a lookup would find nothing.
        let lines =
            names.iter().flat_map(|(name, ips)| ips.iter().map(move |ip| format!("{ip:<15} {name}\n")));
        let text: String = lines.collect();
        let mut file = fs::File::options().write(true).open(HOSTS_FILE).expect("the lab's names");
        file.write_all(text.as_bytes()).expect("room for the lab's names");
        file.set_len(text.len() as u64).expect("the lab's names");
    }

    /// Makes the lookup of any name that the lab does not know hang for 30 s, while the result is kept.
    #[must_use]
    pub fn add_silent_name_server(&self) -> UdpSocket {
        let socket = UdpSocket::bind((ROUTER, DNS_PORT)).expect("a port of the lab's own network");
        use_name_server(ROUTER);
        socket
    }

    /// Returns a command that runs `command` on a host, with its arguments, environment and directory.
    #[must_use]
    pub fn command(&self, host: &str, command: &Command) -> Command {
        self.command_as(host, None, command)
    }

    /// Starts a program on a host. Its outputs are captured, and its input is a pipe.
    #[must_use]
    pub fn spawn(&self, host: &str, command: &Command) -> Process {
        let mut command = self.command(host, command);
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Process::spawn_as_given(&mut command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }

    /// Drops all packets between two groups of hosts, until [`Self::heal`].
    pub fn partition(&self, left: &[&str], right: &[&str]) {
        self.add_rule(left, right, "drop");
    }

    /// Drops all packets between these hosts and all others that exist, until [`Self::heal`].
    pub fn isolate(&self, hosts: &[&str]) {
        let all: Vec<String> = lock(&self.hosts).keys().cloned().collect();
        let others: Vec<&str> = all.iter().map(String::as_str).filter(|host| !hosts.contains(host)).collect();
        self.partition(hosts, &others);
    }

    /// Drops the packets of the open connections between two groups of hosts, until [`Self::heal`], as a
    /// firewall does that has lost its state. New connections pass.
    pub fn forget(&self, left: &[&str], right: &[&str]) {
        // Each call has a higher mark, so it also forgets the connections that were opened since the last.
        let mark = self.last_mark.fetch_add(1, Relaxed) + 1;
        self.add_rule(left, right, &format!("tcp flags == syn ct mark set {mark}"));
        self.add_rule(left, right, &format!("ct mark < {mark} drop"));
    }

    /// Ends all partitions, and lets forgotten connections pass again. Hosts without power stay off.
    pub fn heal(&self) {
        self.run_nft("flush chain lab faults");
    }

    /// Kills all processes of a host. Its kernel lives, and closes their connections.
    pub fn crash(&self, host: &str) {
        // A process may fork before it is killed, so this repeats until none is left.
        blocking_eventually("the host's processes end", || self.signal_all(host, Signal::KILL) == 0);
    }

    /// Stops all processes of a host for good. Its kernel lives, and still accepts connections.
    pub fn freeze(&self, host: &str) {
        self.signal_all(host, Signal::STOP);
    }

    /// Sends a signal to all processes of a host, and returns their number.
    fn signal_all(&self, host: &str, signal: Signal) -> usize {
        let listed = self.run_ip(&format!("netns pids {host}"));
        for pid in listed.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
            let _ = kill_process(pid, signal);
        }
        listed.lines().count()
    }

    /// Makes a host vanish without a further packet. Its files keep all that was written.
    pub fn power_off(&self, host: &str) {
        let was_on = self.with_host(host, |host| std::mem::replace(&mut host.is_on, false));
        assert!(was_on, "{host} has no power");
        self.run_ip(&format!("link delete to-{host}"));
        self.crash(host);
        self.run_ip(&format!("netns delete {host}"));
    }

    /// Starts a host with a kernel that knows none of its earlier connections. The lab's servers on it start
    /// again, and may not be ready yet when this returns.
    pub fn power_on(&self, host: &str) {
        let was_on = self.with_host(host, |host| std::mem::replace(&mut host.is_on, true));
        assert!(!was_on, "{host} has power");
        let ip = self.ip(host);
        self.run_ip(&format!("netns add {host}"));
        self.run_ip(&format!("link add name to-{host} up type veth peer name eth0 netns {host}"));
        for step in [
            "link set lo up".to_owned(),
            "link set eth0 up".to_owned(),
            format!("address add {ip} dev eth0"),
            format!("route add default via {ROUTER} dev eth0 onlink"),
        ] {
            run(&mut self.command(host, Command::new(&self.ip_program).args(step.split(' '))));
        }
        self.run_ip(&format!("route replace {ip} dev to-{host}"));

        self.with_host(host, |host| {
            for server in &mut host.servers {
                // A server may refuse to start while the id of its predecessor exists, so that is reaped first.
                server.process.blocking_exit(crate::steps::PATIENCE);
                server.process = spawn_server(&mut server.command);
            }
        });
    }

    /// Starts a server on a host, now and after each [`Self::power_on`].
    pub(super) fn serve(&self, host: &str, user: Option<User>, command: &Command) {
        let mut command = self.command_as(host, user, command);
        let process = spawn_server(&mut command);
        self.with_host(host, |host| host.servers.push(Server { command, process }));
    }

    /// Kills the servers of a host, and does not start them again.
    pub(super) fn remove_servers(&self, host: &str) {
        self.with_host(host, |host| host.servers.clear());
    }

    /// Returns the folder for the files of a host's servers, and creates it if it is missing.
    pub(super) fn dir(host: &str) -> PathBuf {
        let dir = Path::new(DIR).join(host);
        fs::create_dir_all(&dir).expect("a folder for the host");
        dir
    }

    /// Like [`Self::command`], but as another user, if one is given.
    pub(super) fn command_as(&self, host: &str, user: Option<User>, command: &Command) -> Command {
        let mut nsenter = Command::new(&self.nsenter_program);
        nsenter.arg(format!("--net=/run/netns/{host}"));
        if let Some(User { uid, gid }) = user {
            nsenter.args([format!("--setuid={uid}"), format!("--setgid={gid}")]);
        }
        append_command(&mut nsenter, command);
        nsenter
    }

    fn with_host<T>(&self, name: &str, visit: impl FnOnce(&mut Host) -> T) -> T {
        visit(lock(&self.hosts).get_mut(name).unwrap_or_else(|| panic!("the lab has no host {name}")))
    }

    /// Applies a rule of nftables to the packets between two groups of hosts, in both directions.
    fn add_rule(&self, left: &[&str], right: &[&str], rule: &str) {
        let addresses = |hosts: &[&str]| {
            hosts.iter().map(|host| self.ip(host).to_string()).collect::<Vec<_>>().join(", ")
        };
        let directed = |from, to| {
            format!(
                "add rule lab faults ip saddr {{ {} }} ip daddr {{ {} }} {rule}",
                addresses(from),
                addresses(to)
            )
        };
        self.run_nft(&format!("{}; {}", directed(left, right), directed(right, left)));
    }

    fn run_ip(&self, words: &str) -> String {
        run(Command::new(&self.ip_program).args(words.split(' ')))
    }

    fn run_nft(&self, script: &str) {
        run(Command::new(&self.nft_program).arg(script));
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for (name, host) in lock(&self.hosts).iter() {
            for Server { process, .. } in &host.servers {
                let lines = [process.stdout().all(), process.stderr().all()].concat();
                let tail = &lines[lines.len().saturating_sub(REPORTED_LINES)..];
                eprintln!("--- a server on {name} ({}) ---\n{}", host.ip, tail.join("\n"));
            }
        }
    }
}

fn spawn_server(command: &mut Command) -> Process {
    Process::spawn(command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
}
