//! What root keeps from the jobs of other users, and which files it trusts.

use crate::{
    launch::{Running, Store, eventually, exits, in_shell, output},
    pty::Pty,
};
use leasehold_testkit::needs;
use rustix::process::Signal;
use std::{
    fs,
    os::unix::fs::{PermissionsExt, lchown, symlink},
    process::Command,
};

const NOBODY: u32 = 65_534;

/// Prints one line about the process that runs it, after its first argument. Signals from 32 on belong to the C library.
const PROBE: &str = r#"
if (: </dev/tty) 2>/dev/null; then terminal=some; else terminal=none; fi
for fd in 0 1 2; do test -t $fd && terminal=some; done
test -e /proc/$$/fd/7 && descriptor=some
masks=$(awk '/^(SigIgn|SigBlk)/ { printf "%s", substr($2, 10) } /^Cap(Inh|Prm|Eff|Amb)/ { printf "%s", $2 }' /proc/self/status)
echo "$1: terminal $terminal, descriptor ${descriptor-none}, masks 0$(echo $masks | tr -d 0), umask $(umask), in $(pwd)." >/dev/stderr
"#;

impl Store {
    fn chmod(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }

    /// `crontab --system` in the folder of the store, after a shell has run `before` it.
    fn system(&self, before: &str, arguments: &str) -> Command {
        let crontab = self.leasehold(["crontab", "--system"].into_iter().chain(arguments.split(' ')));
        in_shell(&format!("{before} \"$0\" \"$@\""), &crontab)
    }
}

fn setpriv() -> String {
    needs::program("util-linux", "setpriv").display().to_string()
}

#[test]
#[ignore = "needs root"]
fn real_deadline_no_process_of_another_users_job_gets_anything_of_roots() {
    needs::root();
    let store = Store::new();
    fs::create_dir_all(store.path("closed/home")).unwrap();
    fs::write(store.path("probe"), PROBE).unwrap();
    for (name, mode) in [("", 0o755), ("probe", 0o644), ("closed", 0o700)] {
        store.chmod(name, mode);
    }
    let (home, probe) = (store.path("closed/home"), format!("sh {}", store.path("probe").display()));
    let text = format!(
        "HOME={}
# leasehold: job --ttl 1m --attempts 1 --on-failure '{probe} hook'
@every 1s nobody {probe} job 2>&1; false
# leasehold: checked --ttl 6s --health-cmd '{probe} health'
@every 1s nobody sleep 1000
# leasehold: manual --ttl 1m
@yearly nobody {probe} manual",
        home.display()
    );
    fs::write(store.path("crontab"), text).unwrap();
    let before = format!(
        "umask 0; trap '' USR1 ALRM; exec 7<crontab {} --inh-caps=+chown --ambient-caps=+chown --securebits=+no_setuid_fixup",
        setpriv()
    );
    let expect_nothing = |terminal: &mut Pty, process: &str| {
        terminal.expect(&format!("{process}: terminal"));
        assert_eq!(terminal.expect("."), " none, descriptor none, masks 0, umask 0022, in /", "{process}");
    };
    let mut host = Pty::start(&store.system(&before, "crontab"));
    for process in ["job", "hook", "health"] {
        expect_nothing(&mut host, process);
    }
    let mut manual = Pty::start(&store.system(&before, "crontab --run=manual"));
    expect_nothing(&mut manual, "manual");
    assert_eq!(manual.code(), Some(0));
}

#[test]
#[ignore = "needs root"]
fn the_job_of_another_user_may_open_its_streams_by_name() {
    needs::root();
    for (option, before) in [("--label-output", String::new()), ("", setpriv() + " --bounding-set=-chown")] {
        let store = Store::new();
        let job = "@every 1s nobody echo x >/dev/stderr && echo y >/dev/stdout || echo refused";
        fs::write(store.path("crontab"), format!("# leasehold: job --ttl 1m {option}\n{job}")).unwrap();
        let line = Running::start(store.system(&format!("exec {before}"), "crontab")).line();
        assert!(line.ends_with('y'), "{line}");
    }
}

#[test]
#[ignore = "needs root"]
fn many_jobs_run_at_once_under_a_low_limit_of_descriptors_and_get_that_limit() {
    needs::root();
    let store = Store::new();
    let job =
        |n| format!("# leasehold: job{n} --ttl 1m --attempts 1\n@every 1s nobody ulimit -n; sleep 1000\n");
    fs::write(store.path("crontab"), (0..12).map(job).collect::<String>()).unwrap();
    let host = Running::start(store.system("ulimit -S -n 48; exec", "crontab"));
    for _ in 0..12 {
        assert_eq!(host.line(), "48");
    }
}

#[test]
#[ignore = "needs root"]
fn a_job_that_root_could_not_start_or_end_is_refused() {
    needs::root();
    let store = Store::new();
    fs::write(store.path("crontab"), "@daily nobody true").unwrap();
    for capability in ["kill", "setuid", "setgid"] {
        let before = format!("{} --bounding-set=-{capability}", setpriv());
        let (code, _, stderr) = output(&mut store.system(&before, "crontab"));
        assert!(code == 64 && stderr.contains(&format!("CAP_{}", capability.to_uppercase())), "{stderr}");
    }
}

#[test]
#[ignore = "needs root"]
fn root_refuses_a_system_crontab_that_others_could_change() {
    needs::root();
    for (change, argument, culprit) in [
        ("chmod 664 jobs/a", "jobs", "jobs/a"),
        ("chmod 646 jobs/a", "jobs/a", "jobs/a"),
        ("chown nobody jobs/a", "jobs", "jobs/a"),
        ("chown nobody jobs/a; exec <jobs/a", "/dev/stdin", "/dev/stdin"),
        ("chown nobody real/b", "jobs", "real/b"),
        ("chown -h nobody jobs/b", "jobs", "jobs/b"),
        ("chown nobody real", "jobs", "real"),
        ("chmod 777 jobs", "jobs/a", "jobs"),
        ("chmod 1777 jobs", "jobs", "jobs"),
        ("chmod 1777 jobs", "jobs/a", ""),
        ("echo @daily root true |", "/dev/stdin /dev/null", ""),
        ("true", "jobs", ""),
    ] {
        let store = Store::new();
        let files =
            "umask 22; mkdir jobs real; echo @daily root true >jobs/a; echo >real/b; ln -s ../real/b jobs";
        let before = format!("{files}; {change}{}", if change.ends_with('|') { "" } else { ";" });
        let (code, _, stderr) = output(&mut store.system(&before, &format!("{argument} --check")));
        match culprit {
            "" => assert_eq!(code, 0, "{change}: {stderr}"),
            _ => assert!(code == 64 && stderr.contains(&format!("{culprit}`")), "{change}: {code} {stderr}"),
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_config_map_is_trusted_and_each_reload_checks_again() {
    needs::root();
    needs::namespaces(&["--mount"]);
    let store = Store::new();
    // As the kubelet lays it out: the directory is open to all, and only its mount is read-only.
    let publish = |version: &str, owner| {
        let file = store.path(&format!("map/..{version}/jobs"));
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        let job = format!("@every 1s root echo >> {}", store.path(version).display());
        fs::write(&file, format!("# leasehold: job --ttl 1m\n{job}")).unwrap();
        lchown(&file, Some(owner), None).unwrap();
        symlink(format!("..{version}"), store.path("map/..next")).unwrap();
        fs::rename(store.path("map/..next"), store.path("map/..data")).unwrap();
    };
    publish("first", 0);
    symlink("..data/jobs", store.path("map/jobs")).unwrap();
    store.chmod("map", 0o2777);
    exits(&mut store.system("", "map --check"), 64, "chmod go-w");
    let mount = r#"mount --bind map pod && mount -o remount,bind,ro pod && exec "$0" "$@""#;
    let mut host =
        Running::start(store.system(&format!("mkdir pod; exec unshare --mount sh -c '{mount}'"), "pod"));
    eventually("the job runs", || !store.lines("first").is_empty());
    publish("foreign", NOBODY);
    host.signal(Signal::HUP);
    host.expect_error("not reloaded");
    publish("second", 0);
    host.signal(Signal::HUP);
    eventually("the new job runs", || !store.lines("second").is_empty());
    assert_eq!(store.lines("foreign").len(), 0);
}
