//! The program on a server that speaks S3.

use crate::{
    launch::{block_on, on, output},
    site::Site,
};
use leasehold_testkit::s3::{Keys, S3};
use std::time::Duration;

/// A server, and the keys of a user who has the documented policy.
pub struct Bucket {
    pub s3: S3,
    pub keys: Keys,
}

impl Bucket {
    pub fn url(&self) -> String {
        format!("{}&poll=50ms", self.s3.address())
    }
}

pub fn start() -> (Site, Bucket) {
    let s3 = block_on(S3::start()).unwrap();
    let site = Site::new("s3://leasehold?endpoint=http://ADDR", s3.addr());
    let keys = s3.user(&policy()).unwrap();
    // Unsigned requests get the same rights.
    s3.ask("PUT", "?policy", &policy().replace(r#""Effect""#, r#""Principal": "*", "Effect""#)).unwrap();
    (site, Bucket { s3, keys })
}

/// The server's clock may be 30 s off.
pub fn prune_allows_for_the_inexact_clock(url: &str) {
    assert_eq!(output(&mut on(url, &["run", "recent", "--", "true"])).0, 0);
    std::thread::sleep(Duration::from_secs(3));
    let prune = ["prune", "--retired=recent", "--unused-for=1s"];
    assert_eq!(output(&mut on(url, &prune)), (0, String::new(), String::new()));
}

/// The policy of `docs/stores/s3.md`, for the bucket and the prefix of the tests.
pub fn policy() -> String {
    let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/stores/s3.md"));
    let (_, policy) = page.split_once("```json").unwrap();
    policy
        .split_once("```")
        .unwrap()
        .0
        .replace("jobs/app/leases", "leasehold/leasehold")
        .replace("jobs", "leasehold")
}

pub fn keys_come_from_the_environment_and_are_in_no_output(
    Bucket { s3, keys: Keys { id, secret } }: &Bucket,
) {
    let address = &*s3.address().replace("&sign=no", "");
    let run = |id: &str, secret: &str, address: &str| {
        let mut command = on(address, &["run", "secret", "--", "true"]);
        command.env("AWS_ACCESS_KEY_ID", id).env("AWS_SECRET_ACCESS_KEY", secret).env("RUST_LOG", "trace");
        // As in an image without certificate authorities.
        let (code, out, err) = output(command.env("SSL_CERT_FILE", "/dev/null").env_remove("SSL_CERT_DIR"));
        assert!(!out.contains(secret) && !err.contains(secret), "{out}{err}");
        (code, err)
    };
    let (code, err) = run(id, secret, address);
    assert_eq!(code, 0, "{err}");
    for (id, secret, address, why) in [
        (id.as_str(), "canary", address, "SignatureDoesNotMatch"),
        ("nobody", secret.as_str(), address, "InvalidAccessKeyId"),
        (id.as_str(), secret.as_str(), &*address.replace("/leasehold?", "/other?"), "needs permission"),
    ] {
        let (code, err) = run(id, secret, address);
        assert!(code != 0 && err.contains("denied access") && err.contains(why), "{code} {err}");
    }
}
