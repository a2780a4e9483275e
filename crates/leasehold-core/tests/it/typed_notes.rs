//! Typed notes: what is read, what is refused, and that what is refused is kept.

use crate::common::fence;
use leasehold_core::{EncodeError, Note, NoteFault, internal::note::MAX_NOTE_BYTES};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Progress {
    part: u32,
    names: Vec<String>,
}

fn progress() -> Progress {
    Progress { part: 3, names: vec!["ä \" \\ \u{1f980}".to_owned(), String::new()] }
}

#[test]
fn a_value_comes_back_as_it_was_left_and_another_version_is_told_and_kept() {
    let note = Note::encode(fence(7), 2, &progress()).unwrap();
    assert_eq!((note.from(), note.version()), (fence(7), Some(2)));
    assert_eq!(note.decode::<Progress>(2).unwrap(), progress());
    let error = note.decode::<Progress>(1).unwrap_err();
    assert_eq!(error.fault, NoteFault::Version { found: 2, wanted: 1 });
    assert_eq!(error.note, note, "nothing of it is lost");
    assert_eq!(
        error.to_string(),
        format!(
            "the note left under fence 7 ({} bytes) cannot be read: it has schema version 2, but version 1 was requested",
            note.bytes().len()
        )
    );
}

/// JSON of a program's own is no typed note, however alike: a list of two numbers fits a struct of two
/// fields.
#[test]
fn plain_bytes_and_damage_are_told_and_kept() {
    let whole = Note::encode(fence(7), 2, &progress()).unwrap();
    let cut = &whole.bytes()[..whole.bytes().len() - 1];
    let plain: [&[u8]; 6] =
        [b"", b"done up to part 3", b"[2, 5]", br#"{"version":2,"body":5}"#, b"\xff\xfe", cut];
    for bytes in plain {
        let note = Note::new(fence(7), bytes).unwrap();
        assert_eq!(note.version(), None, "{bytes:?}");
        let error = note.decode::<u32>(2).unwrap_err();
        assert_eq!((error.fault, error.note.bytes()), (NoteFault::Untyped, bytes));
    }
}

#[test]
fn a_value_of_another_type_is_told_without_being_shown() {
    let note = Note::encode(fence(7), 2, "a secret of the worker").unwrap();
    let error = note.decode::<Progress>(2).unwrap_err();
    assert!(matches!(error.fault, NoteFault::Body { version: 2, line: 1, .. }), "{error:?}");
    for text in [error.to_string(), format!("{error:?}")] {
        assert!(!text.contains("secret"), "{text}");
    }
}

#[test]
fn what_is_too_large_or_no_json_is_refused() {
    let overhead = Note::encode(fence(7), 1, "").unwrap().bytes().len();
    let largest = "x".repeat(MAX_NOTE_BYTES - overhead);
    assert_eq!(Note::encode(fence(7), 1, &largest).unwrap().decode::<String>(1).unwrap(), largest);
    let error = Note::encode(fence(7), 1, &format!("{largest}x")).unwrap_err();
    assert!(matches!(error, EncodeError::TooLarge(error) if error.size == MAX_NOTE_BYTES + 1), "{error:?}");

    let keys_are_lists = BTreeMap::from([([1, 2], "x")]);
    let error = Note::encode(fence(7), 1, &keys_are_lists).unwrap_err();
    assert!(matches!(error, EncodeError::Shape(_)), "{error:?}");
}

#[test]
fn a_value_that_would_come_back_changed_is_refused() {
    let error = Note::encode(fence(7), 1, &Some(f64::INFINITY)).unwrap_err();
    assert!(matches!(error, EncodeError::Shape(_)), "{error:?}");
}

#[test]
fn a_value_that_does_not_fit_says_where_and_why() {
    let note = Note::encode(fence(7), 2, &BTreeMap::from([("part", "secret")])).unwrap();
    let error = note.decode::<Progress>(2).unwrap_err().to_string();
    assert!(error.ends_with("at `body.part`: invalid type: string, expected u32"), "{error}");
}
