//! A store's password is shown nowhere.

use crate::launch::{JOB, Running, Store, closed_port, in_shell, on, output};

/// The arguments of a process can be read by every user of the host.
#[test]
fn a_password_leaves_the_process_title_and_reaches_the_command() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    let dir = store.path("a:hunter2@b");
    std::fs::create_dir(&dir).unwrap();
    let url = format!("sqlite:///{}/leases.db", dir.display());
    // Any store will do whose URL looks as if it held a password.
    let script = "tr '\\0' ' ' < /proc/$PPID/cmdline; echo; echo $LEASEHOLD_STORE";
    for place in [&["run", "--store", &url, JOB][..], &["--store", &url, "run", JOB]] {
        let mut running = Running::start(store.with_script(place, &[], script));
        let title = running.line();
        assert!(title.contains(" run ") && title.contains("LEASEHOLD_STORE"), "{title}");
        assert!(!title.split(" -- ").next().unwrap().contains("hunter2"), "{title}");
        running.expect_line(&url);
        assert_eq!(running.code(), 0);
    }
}

#[test]
fn no_error_of_a_store_shows_its_password() {
    for (url, expected) in [
        ("redis://user:hunter2@CLOSED/0", 69),
        ("redis+sentinel://user:hunter2@CLOSED/m?sentinel_password=hunter2", 69),
        ("redis://user:hunter2@CLOSED/hunter2", 64),
        ("etcd://user:hunter2@CLOSED", 69),
        ("etcd://user:hunter2@CLOSED/hunter2", 64),
        ("zookeeper://user:hunter2@CLOSED", 69),
        ("zookeeper://user:hunter2@CLOSED/a//hunter2", 64),
        ("consul://:hunter2@CLOSED", 69),
        ("consul://:hunter2@CLOSED/a//hunter2", 64),
        ("s3://key:hunter2@bucket", 64),
        ("s3://bucket?secret=hunter2", 64),
        ("kubernetes://user:hunter2@CLOSED", 64),
        ("nosuch://user:hunter2@host/db?password=hunter2", 64),
    ] {
        let url = url.replace("CLOSED", &closed_port().to_string());
        let verbs = [&["run", JOB, "--", "true"][..], &["status", "--log=trace"], &["doctor"]];
        for (args, mut running) in verbs.map(|args| (args, Running::start(on(&url, args)))) {
            let (code, stdout, stderr) = (running.code(), running.stdout(), running.stderr());
            assert_eq!(code, expected, "{args:?} {url}: {stderr}");
            assert!(!(stdout + &stderr).contains("hunter2"), "{args:?} {url}");
        }
    }
}

#[test]
fn no_other_user_can_read_a_note() {
    let store = Store::new();
    assert_eq!(output(&mut store.run(&[], "echo secret >$LEASEHOLD_NOTE_OUT")).0, 0);
    let run = store.run(&[], "stat -c %a $LEASEHOLD_NOTE_IN ${LEASEHOLD_NOTE_OUT%/*}");
    assert_eq!(output(&mut in_shell("umask 0; exec \"$0\" \"$@\"", &run)).1, "600\n700\n");
}

#[test]
fn a_name_that_only_looks_secret_has_a_status() {
    let store = Store::new();
    for name in ["report?key=eu", "https://api/x?token=1", "redis-cache?key=1"] {
        let (code, stdout, stderr) = output(&mut store.leasehold(["status", name]));
        assert!(code == 0 && stdout.contains(name), "{name}: {code} {stderr}");
    }
}

const ADDRESS: &str = "redis://app:hunter2@db";

#[test]
fn no_verb_shows_or_stores_an_address_that_stands_in_the_wrong_place() {
    let store = Store::new();
    std::fs::write(store.path("tab"), "@daily true").unwrap();
    std::fs::write(
        store.path("bad"),
        "# leasehold: A\n@daily x\nA 1 1 1 1 x\nCRON_TZ=A\n# leasehold: --ttl A\n@daily x"
            .replace('A', ADDRESS),
    )
    .unwrap();
    for line in [
        "run A -- true",
        "run job --replica A -- true",
        "run job --events A -- true",
        "run job --ttl A -- true",
        "elect A --shards 2 -- true",
        "cron A --every 1s -- true",
        "cron job --schedule A -- true",
        "cron job --schedule @daily --tz A -- true",
        "slot A --at 2026-03-01T02:00Z -- true",
        "crontab A",
        "crontab tab --prefix A",
        "crontab bad --check --json",
        "schedule next A",
        "schedule next A --tz UTC",
        "schedule history A",
        "schedule remove A --json",
        "schedule run A -- true",
        "pause A --reason x",
        "resume A",
        "status A",
        "watch A",
        "handoff A --json",
        "handoff job --to A",
        "release A --force --reason x",
        "prune --retired A",
        "fence check A 1 --lease job",
        "fence check disk 1 --lease A",
        "doctor --print-sql --role A",
        "man A",
        "A",
    ] {
        let words = line.split(' ').map(|word| if word == "A" { ADDRESS } else { word });
        let (code, out, err) = output(store.leasehold(words).current_dir(store.path("")));
        assert!(code == 64 && !(out.clone() + &err).contains("hunter2"), "{line}: {code} {out}{err}");
    }
    assert_eq!(output(&mut store.leasehold(["status", "host=db password=hunter2"])).0, 64);
    assert!(output(&mut store.leasehold(["status", ADDRESS])).2.contains("--store"));
    let (code, _, err) = output(&mut store.leasehold(["run", JOB, "--", ADDRESS]));
    assert!(code == 127 && !err.contains("hunter2"), "{code} {err}");
    assert_eq!(output(&mut store.with_script(&["slot", JOB], &["--at=2026-03-01T02:00Z"], "true")).0, 0);
    assert_eq!(output(&mut store.leasehold(["pause", JOB, "--reason", &format!("moved to {ADDRESS}")])).0, 0);
    assert!(output(&mut store.leasehold(["status"])).1.contains("moved to redis://app:***@db"));
    for file in std::fs::read_dir(store.path("")).unwrap().flatten().filter(|file| file.file_name() != "bad")
    {
        let bytes = std::fs::read(file.path()).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains("hunter2"), "{file:?}");
    }
}

/// Releases up to 0.1.3 stored such names.
#[test]
fn a_stored_name_with_a_password_is_shown_masked_and_can_be_removed() {
    const MASKED: &str = "redis://app:***@db";
    for typed in [ADDRESS, MASKED] {
        let store = Store::new();
        assert_eq!(output(&mut store.with_script(&["slot", JOB], &["--at=2026-03-01T02:00Z"], "true")).0, 0);
        Running::start(store.run(&["--replica=me", "--ttl=1h"], "kill -KILL $PPID")).wait();
        let rename = "UPDATE entry SET name = ?1, value = replace(value, '\"me\"', '\"' || ?1 || '\"') WHERE name = 'job'";
        assert!(
            rusqlite::Connection::open(store.path("leases.db")).unwrap().execute(rename, [ADDRESS]).unwrap()
                >= 2
        );

        let watch = Running::start(store.leasehold(["watch", typed, "--json"]));
        let event: serde_json::Value = serde_json::from_str(&watch.line()).unwrap();
        assert_eq!([&event["lease"], &event["replica"]], [MASKED; 2]);
        for (words, says) in [
            (&["status"][..], "held"),
            (&["status", typed, "--json"], "\"schedule\""),
            (&["release", typed, "--force", "--reason=x", "--events=-"], "was ended"),
            (&["schedule", "remove", typed, "--json"], "removed"),
            (&["prune", "--retired", typed], "\n"),
        ] {
            let (code, out, err) = output(&mut store.leasehold(words));
            assert!(code == 0 && out.contains(MASKED) && out.contains(says), "{words:?}: {code} {out}{err}");
            assert!(!(out + &err).contains("hunter2"), "{words:?}");
        }
        assert_eq!(output(&mut store.leasehold(["status"])).1, "");
    }
}
