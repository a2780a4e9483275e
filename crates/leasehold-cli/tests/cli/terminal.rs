//! The wrapper at a terminal, with and without a shell above it.

use crate::{
    launch::{Running, Store, eventually, in_shell, line, program, runs, state, with_env_of, with_tokens},
    pty::Pty,
};
use rustix::process::{Pid, Signal, kill_process};
use std::process::Command;

/// An interactive shell, in which the command line of `of` is typed.
fn typed(of: &Command) -> Pty {
    let mut shell = program("sh");
    shell.arg("-i");
    with_env_of(&mut shell, of);
    let mut pty = Pty::start(&shell);
    pty.expect("$ ");
    pty.press(&format!("{}\n", line(of)));
    pty
}

fn pid(text: &str) -> Pid {
    Pid::from_raw(text.trim().parse().unwrap()).unwrap()
}

/// Prints its process id between brackets, then reads a line.
const ASKS: &str = "echo \"[$$]\"; read word; echo \"read <$word>\"";

fn bracketed(pty: &mut Pty) -> Pid {
    pty.expect("[");
    pid(&pty.expect("]"))
}

#[test]
fn the_command_of_an_election_has_the_terminal_when_it_asks() {
    let store = Store::new();
    let mut pty = Pty::start(&store.elect(&[], &format!("{ASKS}; exec sleep 100")));
    bracketed(&mut pty);
    pty.press("hello\n");
    pty.expect("read <hello>");
    // From then on Ctrl-C goes to the command, and still ends the election.
    pty.press("\x03");
    assert_eq!(pty.code(), Some(0));
}

#[test]
fn ctrl_c_reaches_the_command_once_and_the_second_kills_it() {
    let store = Store::new();
    let script = "n=0; trap 'n=$((n+1)); echo int $n' INT; trap 'echo total $n' USR1; echo \"[$$]\"
                  while :; do sleep 0.02; done";
    let mut pty = Pty::start(&store.run(&[], script));
    let command = bracketed(&mut pty);
    pty.press("\x03");
    pty.expect("int 1");
    kill_process(command, Signal::USR1).unwrap();
    pty.expect("total 1");
    pty.press("\x03");
    assert_eq!(pty.code(), Some(128 + 9));
}

/// After two seconds, a waiter names the holder. The holder itself prints nothing.
#[test]
fn the_holder_is_not_told_that_it_waits_for_itself() {
    let store = Store::new();
    let mut pty = Pty::start(&store.run(&[], "echo begins; sleep 2.5; echo ends"));
    pty.expect("begins");
    assert_eq!(pty.expect("ends").trim(), "");
}

#[test]
fn a_script_has_its_terminal_back_with_its_modes_after_each_wrapper() {
    let store = Store::new();
    // Its wrapper kills it, because the lease is lost.
    let release = line(&store.command("release job --force --reason=test"));
    let killed = store.run(&[], &format!("stty -echo; trap '' TERM; {release} >/dev/null; exec sleep 100"));
    let script = format!(
        "{}; {}; \"$0\" \"$@\"; read word; echo \"script <$word>\"",
        line(&store.run(&[], "exit 0")),
        line(&killed),
    );
    let mut pty = Pty::start(&in_shell(&script, &store.command("run n -- no-such-command-anywhere")));
    pty.expect("no-such-command-anywhere: No such file");
    assert!(pty.echoes());
    pty.press("mine\n");
    pty.expect("script <mine>");
}

/// Ctrl-Z stops these processes and gives the shell back, and `fg` continues them.
#[track_caller]
fn stop_and_continue(pty: &mut Pty, processes: &[Pid]) {
    let is_stopped = |process: &Pid| state(*process) == Some('T');
    pty.press("\x1a");
    pty.eventually("all stop", || processes.iter().all(is_stopped));
    pty.press("echo at the $((1+1))nd prompt\n");
    pty.expect("at the 2nd prompt");
    pty.press("fg\n");
    pty.eventually("all go on", || !processes.iter().any(is_stopped));
}

#[test]
fn ctrl_z_gives_the_shell_back_and_fg_goes_on() {
    let store = Store::new();
    for wrapper in [store.run(&[], ASKS), store.elect(&[], &format!("{ASKS}; kill $PPID; exec sleep 100"))] {
        let mut pty = typed(&wrapper);
        // The shell echoes the line, brackets included; what follows it is the command's.
        pty.expect("read <$word>");
        let command = bracketed(&mut pty);
        pty.waits_for_a_key(Some(command));
        stop_and_continue(&mut pty, &[parent(command), command]);
        pty.press("later\n");
        pty.expect("read <later>");
        pty.press("echo at the $((2+1))rd prompt\n");
        pty.expect("at the 3rd prompt");
    }
}

#[test]
fn ctrl_z_stops_a_wrapper_that_waits_only_below_a_shell_and_it_goes_on_waiting() {
    for has_shell in [true, false] {
        let store = Store::counting();
        let mut holder = store.holder(&["--replica=holder"]);
        let wrapper = store.run(&[], "echo \"[$LEASEHOLD_FENCE]\"");
        let mut pty = if has_shell { typed(&wrapper) } else { Pty::start(&wrapper) };
        pty.expect("waiting for lease job, which replica holder holds");
        let wrapper = pty.foreground();
        if has_shell {
            // It may have been stopped within a write, which would block the release, so it goes on first.
            stop_and_continue(&mut pty, &[wrapper]);
        } else {
            pty.press("\x1a");
            pty.expect("^Z");
        }
        holder.signal(Signal::TERM);
        holder.wait();
        pty.expect(&with_tokens("[#2]"));
    }
}

/// A stopped wrapper does not renew. When it is continued, its command must not run on under a lease that another holds by
/// now.
pub fn a_command_whose_lease_was_lost_in_its_stop_is_not_continued(timing: &[&str]) {
    let store = Store::new();
    let ticks = store.path("ticks");
    let mut wrapper = store.run(timing, "echo \"[$$]\"; while :; do echo tick >> \"$0\"; done");
    wrapper.arg(&ticks);
    let mut pty = typed(&wrapper);
    pty.expect("ticks");
    let command = bracketed(&mut pty);
    eventually("it works", || ticks.exists());
    // A wrapper that is stopped within a write would block the next one.
    let locked = store.lock();
    pty.press("\x1a");
    eventually("the command stops", || state(command) == Some('T') && state(parent(command)) == Some('T'));
    drop(locked);
    let mut next = Running::until(store.run(&[], "echo $LEASEHOLD_PREDECESSOR"), "expired");
    assert_eq!(next.code(), 0);
    let before = std::fs::read(&ticks).unwrap().len();
    pty.press("fg\n");
    eventually("the command ends", || !runs(command));
    assert_eq!(std::fs::read(&ticks).unwrap().len(), before);
    pty.expect("lease job was lost");
    pty.press("echo \"code <$?>\"\n");
    pty.expect("code <76>");
}

/// Ctrl-Z reaches the election, because its command does not take the terminal. The command is mostly between vfork and
/// exec, where a shell cannot stop.
#[test]
fn ctrl_z_stops_an_election_whatever_its_command_is_doing() {
    let store = Store::new();
    let election =
        store.elect(&[], "echo \"[$$]\"; until [ -e go ]; do /bin/true; done; echo over; exec sleep 100");
    let mut pty = typed(&election);
    pty.expect("sleep 100");
    let command = bracketed(&mut pty);
    for _ in 0..20 {
        stop_and_continue(&mut pty, &[parent(command), command]);
    }
    std::fs::write(store.path("go"), "").unwrap();
    pty.expect("over\r");
}

/// The command is [`ASKS`]. In a container, its process id means nothing here.
fn ctrl_z_is_ignored(mut pty: Pty, is_pid_known: bool) {
    let command = bracketed(&mut pty);
    pty.waits_for_a_key(is_pid_known.then_some(command));
    pty.press("\x1a");
    pty.expect("^Z");
    pty.press("hello\n");
    pty.expect("read <hello>");
    assert_eq!(pty.code(), Some(0));
}

#[test]
fn without_a_shell_above_it_ctrl_z_stops_nobody_for_ever() {
    ctrl_z_is_ignored(Pty::start(&Store::new().run(&[], ASKS)), true);
}

#[test]
#[ignore = "needs namespaces"]
fn a_shell_in_a_session_from_outside_of_a_container_gives_no_job_control() {
    leasehold_testkit::needs::namespaces(&["--pid", "--fork", "--mount-proc"]);
    let store = Store::new();
    ctrl_z_is_ignored(Pty::start_in_a_container(&store.run(&[], ASKS)), false);
}

#[test]
#[ignore = "needs namespaces"]
fn a_terminal_of_a_group_outside_the_container_is_not_given_to_the_command() {
    leasehold_testkit::needs::namespaces(&["--pid", "--fork", "--mount-proc"]);
    let store = Store::new();
    let script = "unshare $(test \"$(id -u)\" = 0 || echo -Ur) --pid --fork --kill-child --mount-proc \"$0\" \"$@\"; exit $?";
    let mut pty = Pty::start(&in_shell(script, &store.run(&[], "echo \"[$$]\"; exit 7")));
    bracketed(&mut pty);
    assert_eq!(pty.code(), Some(7));
}

/// Ctrl-Z reaches an election, not its command, which asks for the terminal later.
#[test]
fn without_a_shell_above_it_ctrl_z_stops_no_election_for_ever() {
    let store = Store::new();
    let asks_late = "echo \"[$$]\"; until [ -e go ]; do /bin/true; done
                     read word; echo \"read <$word>\"; exec sleep 100";
    let mut pty = Pty::start(&store.elect(&[], asks_late));
    bracketed(&mut pty);
    for _ in 0..20 {
        pty.press("\x1a");
        pty.expect("^Z");
    }
    std::fs::write(store.path("go"), "").unwrap();
    pty.press("hello\n");
    pty.expect("read <hello>");
}

#[test]
fn a_pager_at_the_other_end_of_a_pipe_keeps_the_terminal() {
    let store = Store::new();
    // The reader stands for a pager: in the wrapper's group, and reading from the terminal.
    let script = "\"$0\" \"$@\" | { read page; read key </dev/tty; echo \"$page <$key>\"; kill 0; }";
    let mut pty = Pty::start(&in_shell(script, &store.run(&[], "echo page; exec sleep 100")));
    pty.press("q\n");
    pty.expect("page <q>");
}

fn parent(of: Pid) -> Pid {
    leasehold_testkit::needs::linux();
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", of.as_raw_pid())).unwrap();
    pid(stat[stat.rfind(')').unwrap() + 1..].split_ascii_whitespace().nth(1).unwrap())
}

/// The shell has given the terminal to the group of its job, and both are killed.
#[test]
fn the_jobs_of_an_interactive_shell_end_with_the_lease_and_the_terminal_comes_back() {
    let store = Store::new();
    let script = "\"$0\" \"$@\"; echo \"code <$?>\"; read word; echo \"script <$word>\"";
    let mut pty = Pty::start(&in_shell(script, &store.command("run job -- sh -i")));
    pty.expect("$ ");
    pty.press("sh -c 'echo $$ > pid; exec sleep 100'\n");
    pty.eventually("the job runs", || !store.lines("pid").is_empty());
    let job = pid(&store.lines("pid")[0]);
    assert_eq!(pty.foreground(), job);
    store.ok("release job --force --reason=test");
    pty.expect("code <76>");
    assert!(!runs(job));
    pty.press("mine\n");
    pty.expect("script <mine>");
}
