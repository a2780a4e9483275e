//! The program on a server that speaks S3.

use crate::{anywhere, launch::output};
use leasehold_testkit::s3::{Keys, S3};
use std::process::Command;
use tokio::runtime::Runtime;

/// A server, and what keeps it.
fn host() -> (S3, Runtime) {
    let runtime = Runtime::new().unwrap();
    (runtime.block_on(S3::start()).unwrap(), runtime)
}

#[test]
#[ignore = "needs MinIO"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let (server, _runtime) = host();
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&format!(
        "{}&poll=50ms",
        server.address()
    ));
}

/// The policy of `docs/semantics/bucket.md`, for the bucket and the prefix of the tests.
pub fn policy() -> String {
    let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/semantics/bucket.md"));
    let (_, policy) = page.split_once("```json").unwrap();
    policy
        .split_once("```")
        .unwrap()
        .0
        .replace("jobs/app/leases", "leasehold/leasehold")
        .replace("jobs", "leasehold")
}

#[test]
#[ignore = "needs MinIO"]
fn keys_come_from_the_environment_and_are_in_no_output() {
    let (server, _runtime) = host();
    let Keys { id, secret } = server.user(&policy()).unwrap();
    let address = server.address().replace("&sign=no", "");
    let run = |id: &str, secret: &str, address: &str| {
        let mut command: Command = anywhere::on(address, &["run", "job", "--", "true"]);
        command.env("AWS_ACCESS_KEY_ID", id).env("AWS_SECRET_ACCESS_KEY", secret).env("RUST_LOG", "trace");
        // As in an image without certificate authorities.
        let (code, out, err) = output(command.env("SSL_CERT_FILE", "/dev/null").env_remove("SSL_CERT_DIR"));
        assert!(!out.contains(secret) && !err.contains(secret), "{out}{err}");
        (code, err)
    };
    let (code, err) = run(&id, &secret, &address);
    assert_eq!(code, 0, "{err}");
    for (id, secret, address, why) in [
        (&*id, "canary", &*address, "SignatureDoesNotMatch"),
        ("nobody", &*secret, &*address, "InvalidAccessKeyId"),
        (&*id, &*secret, &*address.replace("/leasehold?", "/other?"), "needs permission"),
    ] {
        let (code, err) = run(id, secret, address);
        assert!(code != 0 && err.contains("denied access") && err.contains(why), "{code} {err}");
    }
}
