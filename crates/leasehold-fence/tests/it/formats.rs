//! Marks and journals that the library of a release has written, and those that a later version may write.

use crate::fence;
use leasehold_core::{FencedError, Mark};
use leasehold_fence::{file, idempotent::Journal, object};
use object_store::{ObjectStoreExt, memory::InMemory};
use std::{fs, sync::Arc};

const MARK: &str = include_str!("../../testdata/393a635/journal.fence");
const JOURNAL: &str = include_str!("../../testdata/393a635/journal");
/// The beginning of each record: as it was written, and with a later field.
const BEGINNINGS: [&str; 2] = ["{", "{\"later\": 1,"];

fn mark() -> Mark {
    Mark::new("payments", "feed").unwrap()
}

fn assert_too_new(error: &FencedError) {
    assert!(
        matches!(error, FencedError::Failed(_)) && error.to_string().contains("upgrade this program"),
        "{error}"
    );
}

#[tokio::test]
async fn a_file_mark_and_a_journal_open_and_keep_later_fields() {
    let dir = tempfile::tempdir().unwrap();
    let paths = ["journal.fence", "journal"].map(|name| dir.path().join(name));
    let open = async |beginnings: [&str; 2], number| {
        fs::write(&paths[0], MARK.replace('{', beginnings[0])).unwrap();
        fs::write(&paths[1], JOURNAL.replace('{', beginnings[1])).unwrap();
        Journal::<_, String>::open(file::Fenced::new(&paths[1], mark()).unwrap(), mark(), &fence(number))
            .await
    };
    for beginning in BEGINNINGS {
        assert!(matches!(open([beginning; 2], 6).await, Err(FencedError::Stale(_))));
        let mut journal = open([beginning; 2], 8).await.unwrap();
        let (key, request) = journal.unfinished().remove(0);
        assert_eq!((key.as_str(), &*request), (include_str!("../../testdata/393a635/key"), "invoice 12"));
        journal.note(&fence(8), "invoice 13".into()).await.unwrap();
    }
    assert_eq!(
        paths.each_ref().map(|path| fs::read_to_string(path).unwrap().matches("later").count()),
        [1, 2]
    );
    assert_too_new(&open(["{\"v\":2,", "{"], 8).await.unwrap_err());
    assert_too_new(&open(["{", "{\"v\":2,"], 8).await.unwrap_err());
}

#[test]
fn an_append_that_a_later_version_has_begun_is_completed() {
    let dir = tempfile::tempdir().unwrap();
    let line = MARK.replace('{', r#"{"appending":{"at":0,"bytes":3,"later":1},"#);
    fs::write(dir.path().join("log.fence"), format!("{line}abc")).unwrap();
    assert_eq!(file::Fenced::new(dir.path().join("log"), mark()).unwrap().read().unwrap(), b"abc");
    assert_eq!(fs::read_to_string(dir.path().join("log.fence")).unwrap(), line);
}

#[tokio::test]
async fn an_object_opens_and_keeps_later_fields() {
    let store = Arc::new(InMemory::new());
    let fenced = object::Fenced::open(store.clone(), "o", mark()).await.unwrap();
    let stored = |beginning| include_str!("../../testdata/393a635/object").replace('{', beginning).into();
    for beginning in BEGINNINGS {
        store.put(&"o".into(), stored(beginning)).await.unwrap();
        assert!(matches!(fenced.put(&fence(6), "late").await, Err(FencedError::Stale(_))));
        assert_eq!(fenced.get().await.unwrap().unwrap(), "content");
        fenced.put(&fence(8), "new").await.unwrap();
    }
    assert!(store.get(&"o".into()).await.unwrap().bytes().await.unwrap().ends_with(b"\"later\":1}\nnew"));
    store.put(&"o".into(), stored("{\"v\":2,")).await.unwrap();
    assert_too_new(&fenced.put(&fence(8), "new").await.unwrap_err());
}
