//! Passwords with special characters.

use crate::launch::{closed_port, leasehold, output};

/// What looks like a host may be the rest of a password.
#[test]
fn no_part_of_an_address_that_cannot_be_understood_is_quoted() {
    for scheme in ["postgres", "redis", "rediss", "redis+sentinel", "etcd"] {
        let url = format!("{scheme}://app:Tr0ub4dor@3horse@{}/app", closed_port());
        for store in [&["--store", &url][..], &[]] {
            let mut command = leasehold();
            command.args(store).args(["run", "job", "--try", "--", "true"]).env("LEASEHOLD_STORE", &url);
            let (code, out, err) = output(&mut command);
            assert!(code != 0 && out.is_empty(), "{code} {err}");
            assert!(!err.contains("horse") && !err.contains("Tr0ub4dor"), "{err}");
        }
    }
}
