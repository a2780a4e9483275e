//! The verbs that need more than a lease.

use super::Site;
use crate::launch::{Running, eventually, output};
use rustix::process::Signal;

pub(super) fn services_that_share_a_replica_id_hand_over(site: &Site) {
    let start = |name, host| {
        let mut command = site.command(&format!("elect {name} --ttl=180s --replica={host} -- sh -c"));
        command.arg("echo leads; exec sleep 300");
        Running::start(command)
    };
    let names = ["feed", "mail", "sync"];
    let leaders = names.map(|name| start(name, "h1"));
    leaders.iter().for_each(|leader| leader.expect_line("leads"));
    let successors = names.map(|name| start(name, "h2"));
    for ((name, leader), successor) in names.iter().zip(&leaders).zip(&successors) {
        eventually("h2 waits", || {
            site.json(&format!("status {name} --json"))[0]["candidates"][0]["replica"] == "h2"
        });
        let (code, out, err) = output(&mut site.command(&format!("handoff {name} --to=h2")));
        // With 79, both replicas have done their part, but h2 has stalled for longer than the lease was reserved.
        assert!(code == 0 || (code == 79 && out.contains("h2 is ready")), "{code} {out}{err}");
        // Then h1 may have won it back.
        leader.signal(Signal::TERM);
        successor.expect_line("leads");
    }
}

pub(super) fn the_rights_suffice_for_the_other_verbs(site: &Site) {
    assert!(!Running::start(site.command("watch")).line().is_empty());
    site.ok("run exports --limit=2 -- true");
    assert_eq!(site.json("status exports --json")[0]["semaphore"], "exports");
    let _group = Running::until(site.command("elect g --shards=1 --ttl=180s -- echo leads"), "leads");
    assert_eq!(site.ok("prune --retired=g/"), "", "a running group keeps its layout");
    assert_eq!(site.json("status g --json")[0]["count"], 1);
    site.ok("release order-held --force --reason=test");
    site.ok("pause order-nightly --reason=test");
    assert!(site.ok("status order-nightly").contains("paused"));
    site.ok("resume order-nightly");
    let (code, out, err) = output(&mut site.command("prune --unused-for=1h"));
    let counts = matches!(site.store.capabilities().kind, "sqlite" | "etcd");
    assert_eq!((code, &*out), (if counts { 64 } else { 0 }, ""), "{err}");
}
