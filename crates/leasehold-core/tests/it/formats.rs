//! Records that the library of a release has written, and those that a later version may write.

use leasehold_core::{
    Admit, Fence, FenceChecks, LeaseName, LeaseStore, MemoryStore, Messages, Note, ReplicaId, ResourceName,
    Roster, StoreErrorKind, WorkEnd,
    driver::{Collection, Condition, Content, Driver, DriverError, Key, Liveness, Swap},
    internal::{
        check_layout,
        handoff::{MessageKind, request, wire},
        lease::Lease,
    },
    schedule::{Author, Ledger, Slot, SlotOutcome},
};
use serde_json::Value;
use std::time::Duration;

/// Lines of `collection|group|item|value`.
const ENTRIES: &str = include_str!("../../testdata/393a635/entries.txt");
const DOCUMENT: &[u8] = include_bytes!("../../testdata/393a635/document.json");
const TTL: Duration = Duration::from_secs(30);

fn value(collection: &str) -> &'static str {
    ENTRIES.lines().find(|line| line.starts_with(collection)).unwrap().rsplit('|').next().unwrap()
}

async fn put(store: &MemoryStore, key: Key, value: &str) {
    let swap = Swap::put(key, Condition::Always, value, Some(TTL));
    store.driver().compare_and_swap(&[swap]).await.remove(0).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_entries_of_a_release_mean_what_they_meant() {
    let store = MemoryStore::default();
    for line in ENTRIES.lines() {
        let parts: Vec<_> = line.split('|').collect();
        let collection = Collection::ALL.into_iter().find(|collection| collection.as_str() == parts[0]);
        put(&store, Key::new(collection.unwrap(), parts[1], parts[2]), parts[3]).await;
    }
    let (name, disk) = (LeaseName::new("feed").unwrap(), ResourceName::new("disk").unwrap());
    let record = store.inspect(&name).await.unwrap();
    let claim = record.claim().unwrap();
    assert_eq!(
        (claim.replica.as_str(), claim.fence.get(), record.predecessor.work()),
        ("b", 8, WorkEnd::Failed)
    );
    assert_eq!(store.candidates(&name).await.unwrap()[0].priority, -2);
    assert!(matches!(store.admit(&disk, &name, Fence::new(7).unwrap()).await, Admit::Stale(_)));

    let mut inbox = store.inbox(&claim.replica).await.unwrap();
    let mut next = async || inbox.next().await.unwrap();
    assert_eq!(wire::decode(&next().await).unwrap().kind, MessageKind::Propose { stay: TTL });
    assert_eq!(&*request::decode(&next().await).unwrap().reason, "deploy");
    assert_eq!(request::decode_news(&next().await).unwrap().why.as_deref(), Some("busy"));
    assert_eq!(*next().await.body, [0, 255]);

    let gate = tokio::time::timeout(TTL / 2, store.hold_gate(&disk, &name, claim.fence)).await;
    assert!(gate.is_err(), "the gate is closed");
}

/// That release refuses fields that it does not know.
#[test]
fn records_are_written_as_the_release_wrote_them() {
    assert_eq!(serde_json::to_string(&Lease::from_text(value("lease")).unwrap()).unwrap(), value("lease"));
    assert_eq!(
        serde_json::to_string(&Ledger::from_text(value("schedule")).unwrap()).unwrap(),
        value("schedule")
    );
    assert_eq!(Content::from_json(DOCUMENT).unwrap().to_json(), DOCUMENT);
    let note = Note::new(Fence::FIRST, *include_bytes!("../../testdata/393a635/note.json")).unwrap();
    assert_eq!(note.decode::<[u8; 2]>(3).unwrap(), [1, 2]);
    assert_eq!(Note::encode(Fence::FIRST, 3, &[1, 2]).unwrap(), note);
}

/// Gives each of these parts a field `later`, whose value is the path of the part.
fn grown(collection: &str, parts: &[&str]) -> String {
    let mut record: Value = serde_json::from_str(value(collection)).unwrap();
    for part in parts {
        record.pointer_mut(part).unwrap()["later"] = (*part).into();
    }
    record.to_string()
}

#[test]
fn an_unknown_field_stays_for_as_long_as_its_part() {
    let text = grown("lease", &["", "/owner/holder", "/predecessor/handed-off"]);
    let lease = Lease::from_text(&text).unwrap();
    assert_eq!(*lease.to_text(), text);
    assert_eq!(lease.settled(Liveness::Expired).to_text().matches("later").count(), 1);

    let mut ledger =
        Ledger::from_text(&grown("schedule", &["", "/definition", "/runs/0", "/paused", "/past/0"])).unwrap();
    let (replica, fence) = (ReplicaId::new("a").unwrap(), Fence::new(7).unwrap());
    ledger.finish(&Author { replica, fence, lane: 0, now: Slot::from_unix(122) }, SlotOutcome::Done);
    let written: Value = serde_json::from_str(&ledger.to_text()).unwrap();
    let later = |part| written.pointer(part).unwrap()["later"].as_str();
    let expected = [Some(""), Some("/definition"), Some("/paused"), None, Some("/past/0")];
    assert_eq!(["", "/definition", "/paused", "/past/0", "/past/1"].map(later), expected);
}

#[tokio::test]
async fn a_later_format_or_layout_is_not_called_damaged() {
    let later = r#"{"fence":"of another type","v":2}"#;
    for problem in [
        Lease::from_text(later).err(),
        Ledger::from_text(later).err(),
        Content::from_json(later.as_bytes()).err(),
    ] {
        let error = DriverError::corrupt("key", problem.unwrap());
        assert!(matches!(error.kind(), StoreErrorKind::NewerFormat { found: 2, known: 1, .. }), "{error:?}");
    }
    let store = MemoryStore::default();
    put(&store, Key::new(Collection::Lease, "feed", ""), later).await;
    assert_eq!(
        store.diagnose().await.unwrap().iter().map(|found| found.code).collect::<Vec<_>>(),
        ["newer-leases", "process-only"]
    );

    for (text, refusal) in
        [("7", None), (r#"{"layout":2}"#, Some(StoreErrorKind::NewerSchema { found: 2, known: 1 }))]
    {
        put(&store, Key::new(Collection::FenceMark, "leasehold", "layout"), text).await;
        assert_eq!(
            check_layout(store.driver().clone()).await.err().map(|error| error.kind().clone()),
            refusal
        );
    }
}
