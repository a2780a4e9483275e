//! Nodes of two releases learn from each other's attempts whether a roster entry still has callers.

mod program;

/// Returns the first halves of the ids, which name the queue and the waiter.
fn waiters(recording: &str, kind: &str) -> Vec<u64> {
    let ids = recording.lines().filter_map(|line| line.strip_prefix(kind));
    ids.map(|id| u64::from_str_radix(&id[..16], 16).unwrap()).collect()
}

#[test]
fn attempts_name_a_shared_entry_as_those_of_a_release_did() {
    for recording in [include_str!("../stored/6c79537/turns.txt"), &program::record()] {
        let mut entries = waiters(recording, "entry ");
        let attempts = waiters(recording, "attempt ");
        assert_eq!(attempts.len(), program::CALLERS);
        assert!(entries.len() < attempts.len(), "no entry is shared");
        for attempt in attempts {
            let is_earlier_turn = entries.contains(&(attempt ^ 0xffff_ffff));
            assert!(
                is_earlier_turn || entries.contains(&attempt),
                "{attempt:016x} has no entry:\n{recording}"
            );
            entries.retain(|entry| *entry != attempt);
        }
        assert!(entries.is_empty(), "these had no last turn: {entries:x?}");
    }
}
