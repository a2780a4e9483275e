//! Conformance cases for names (rule 12): a store compares them exactly, and gives no character a special
//! meaning.
//!
//! The rules are listed in [`leasehold_core::store`], and bugs of other projects such as B52 in
//! `docs/contributing/cases.md`.

use super::subject::{Subject, expect_held};
use crate::fixtures::won;
use leasehold_core::Claim;

/// Names that a store might mistake for a path, a pattern, a hash tag, SQL, or each other (cases B52 and
/// B54).
const ODD_NAMES: &[&str] = &[
    " ",
    "/",
    "//a",
    "a/",
    "a",
    "/a",
    "../x",
    "file:///v",
    "é",
    "e\u{301}",
    "🦀",
    "%2F",
    "{tag}x",
    "{a}b",
    "a{b",
    "a{}b",
    "}{",
    "*",
    "?",
    "[a]",
    "%",
    "_",
    "\\",
    "SELECT;",
    "'; DROP TABLE leases; --",
    "\"",
    "`",
    "$1",
    ":name",
    "NULL",
    "null",
    "0",
    "1e3",
    "A",
    "a ",
    " a",
    "x",
    "x/",
    "x//",
    "x:l",
    "x:f",
    "ı",
    "I",
    "ß",
    "ss",
    "K",
    "\u{212a}",
    "\u{200b}",
    "\u{feff}a",
    "\u{202e}a",
    "\u{10ffff}",
    "CON",
    ".",
    "..",
    "~",
    "a\\0",
];

pub(super) async fn rule_12_odd_names_are_distinct_leases(s: Subject) {
    // A name has at most 200 bytes. Two that differ only in the last byte catch a store that truncates keys.
    let long = "x".repeat(200);
    let long_with_different_suffix = format!("{}y", "x".repeat(199));
    let long_non_ascii = "🦀".repeat(s.max_non_ascii_name_bytes / "🦀".len());
    let names: Vec<&str> =
        ODD_NAMES.iter().copied().chain([&*long, &*long_with_different_suffix, &*long_non_ascii]).collect();
    assert_distinct_leases(&s, &names).await;
}

/// The first two names have the same CRC-32, and the last two the same `hashtext` on PostgreSQL 15 (case
/// B53).
pub(super) async fn rule_12_names_that_collide_in_weak_hashes_are_distinct(s: Subject) {
    assert_distinct_leases(&s, &["plumless", "buckeroo", "lease-55891", "lease-149086"]).await;
}

/// The replica `dev` must not be mistaken for a holder whose id merely starts with `dev` (case B59).
pub(super) async fn rule_12_replicas_are_compared_exactly(s: Subject) {
    for holder in ["dev", "dev-server", "dev_", "Dev", "dev ", "'", "%"] {
        let granted = s.win("feed", holder).await;
        assert_eq!(granted.claim.replica.as_str(), holder);
        let reported_holder = expect_held(s.other.acquire(&s.request("feed", "dev")).await).by;
        assert_eq!(reported_holder.as_str(), holder);
        s.release(&granted.claim).await;
    }
}

pub(super) async fn rule_12_prefixes_hold_no_wildcards(s: Subject) {
    let names = ["a%b", "a_b", "aXb", "a*b", "A%b", "a\\%b", "é", "éa", "b"];
    for name in names {
        let _ = s.win(name, "a").await;
    }
    let prefixes = ["", "a", "a%", "a_", "a*", "a?", "a\\", "A", "é", "%", "*", "zz", "[ab]", "'"];
    for prefix in prefixes {
        let mut expected: Vec<_> = names.into_iter().filter(|name| name.starts_with(prefix)).collect();
        expected.sort_unstable();
        assert_eq!(list_names(&s, prefix).await, expected, "prefix {prefix:?}");
    }
}

/// Holds all these leases at once, and asserts that they are independent.
async fn assert_distinct_leases(s: &Subject, names: &[&str]) {
    let mut claims: Vec<Claim> = Vec::new();
    for name in names {
        let granted = s.win(name, "a").await;
        assert_eq!(granted.claim.name.as_str(), *name);
        claims.push(granted.claim);
    }
    let mut expected: Vec<_> = names.iter().map(ToString::to_string).collect();
    expected.sort_unstable();
    assert_eq!(list_names(s, "").await, expected, "every name comes back as it was given");
    // Each release frees its own lease and no other.
    for (n, claim) in claims.iter().enumerate() {
        s.release(claim).await;
        let next = won(s.other.acquire(&s.request(claim.name.as_str(), "b")).await);
        assert!(next.claim.fence > claim.fence);
        if let Some(still_held) = claims.get(n + 1) {
            assert_eq!(s.record(still_held.name.as_str()).await.claim(), Some(still_held));
        }
    }
}

async fn list_names(s: &Subject, prefix: &str) -> Vec<String> {
    let records = s.store.list(prefix).await.expect("list");
    records.into_iter().map(|record| record.expect("a readable record").name.to_string()).collect()
}
