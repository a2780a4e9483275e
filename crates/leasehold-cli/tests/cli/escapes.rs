//! Names and reasons are shown as text, and cannot act on a terminal.

use crate::launch::{Running, Store, output};
use serde_json::Value;

const NAME: &str = "né\u{202e}e";
const REASON: &str = "a\u{1b}[31m\u{9b}\u{7f}\u{2066}\r\nFAKE";

#[track_caller]
fn check(text: &str) {
    let is_raw = text.contains(['\u{202e}', '\u{1b}', '\u{9b}', '\u{7f}', '\u{2066}', '\r'])
        || text.contains("\nFAKE");
    assert!(!is_raw && text.contains("202e"), "{text:?}");
}

#[test]
fn control_characters_are_escaped_in_every_output_and_json_keeps_its_values() {
    for format in ["--log-format=text", "--log-format=json"] {
        let store = Store::new();
        let options = ["--replica", NAME, "--log=debug", format, "--events=events"];
        let mut holder =
            Running::until(store.with_script(&["run", NAME], &options, "echo up; exec sleep 100"), "up");
        let watch = Running::start(store.leasehold(["watch", NAME]));
        check(&watch.line());
        let shown = |args: &[&str]| {
            let (_, out, said) = output(&mut store.leasehold(args));
            check(&format!("{out}{said}"));
            out
        };
        shown(&["handoff", NAME, "--reason", REASON]);
        shown(&["release", NAME, "--force", "--reason", REASON]);
        let forced = watch.line();
        assert!(forced.ends_with(r"a\u001b[31m\u009b\u007f\u2066\u000d\nFAKE"), "{forced:?}");
        assert_eq!(holder.code(), 76);
        check(&holder.stderr());
        check(&std::fs::read_to_string(store.path("events")).unwrap());
        let lease: Value = serde_json::from_str(&shown(&["status", "--json"])).unwrap();
        assert_eq!((&lease["lease"], &lease["predecessor"]["reason"]), (&NAME.into(), &REASON.into()));
        let now = jiff::Timestamp::now().strftime("%FT%H:%MZ").to_string();
        assert_eq!(output(&mut store.leasehold(["slot", "nightly", "--at", &now, "--", "true"])).0, 0);
        assert_eq!(output(&mut store.leasehold(["pause", "nightly", "--reason", REASON])).0, 0);
        assert_eq!(shown(&["status"]).matches(r"\nFAKE").count(), 2);
        shown(&[NAME]);
    }
}
