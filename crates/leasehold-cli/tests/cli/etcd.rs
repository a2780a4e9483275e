//! The program on an etcd server.

use crate::{
    launch::{on, output},
    site::SECRET,
};
use leasehold_testkit::etcd::EtcdServer;

pub fn log_out(server: &EtcdServer) {
    server.ctl(&["user", "delete", "app"]);
    server.ctl(&["user", "add", &format!("app:{SECRET}")]);
    server.ctl(&["user", "grant-role", "app", "app"]);
}

/// A ttl that is too short is refused with the minimum, and fields that etcd does not know are left out.
pub fn the_limits_of_etcd_are_reported(url: &str) {
    let (code, _, err) = output(&mut on(url, &["run", "limits", "--ttl=1s", "--", "true"]));
    assert!(code != 0 && err.contains("2s"), "{code} {err}");
    let inner = format!("'{}' status limits --json", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(&mut on(url, &["run", "limits", "--", "sh", "-c", &inner]));
    assert!(code == 0 && out.contains("\"held\"") && !out.contains("since"), "{out} {err}");
    let (code, _, err) = output(&mut on(url, &["run", "limits", "--crash-witness", "--", "true"]));
    assert!(code != 0 && err.contains("witness"), "{code} {err}");
}
