//! Requests to a service that knows idempotency keys, by holders that are killed or come too late.

use crate::fence;
use axum::{Router, extract::State, http::HeaderMap, routing::post};
use leasehold_core::{FencedError, Mark};
use leasehold_fence::{
    file,
    idempotent::{Journal, Storage},
};
use leasehold_testkit::process::{Process, is_role};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

const WITHIN: Duration = Duration::from_secs(60);

async fn open(dir: &Path, number: u64) -> Result<Journal<file::Fenced, String>, FencedError> {
    Journal::open(file::Fenced::new(dir.join("journal"), mark())?, mark(), &fence(number)).await
}

/// The requests that had an effect, by their keys.
type Effects = Arc<Mutex<BTreeMap<String, String>>>;

async fn pay(State(effects): State<Effects>, headers: HeaderMap, body: String) {
    let key = headers["idempotency-key"].to_str().unwrap().to_owned();
    let first = effects.lock().unwrap().entry(key).or_insert_with(|| body.clone()).clone();
    assert_eq!(first, body, "a key belongs to one request");
}

#[tokio::test]
#[ignore = "the part of a holder that is killed, or comes too late"]
async fn role_of_payer() {
    if !is_role("idempotent::role_of_payer") {
        return;
    }
    let [dir, url, number] = ["DIR", "URL", "FENCE"].map(|name| std::env::var(name).unwrap());
    let (number, client) = (number.parse().unwrap(), reqwest::Client::new());
    let send = async |key: &str, invoice: String| {
        client.post(&url).header("idempotency-key", key).body(invoice).send().await.unwrap();
    };
    let pays = async {
        let mut journal = open(Path::new(&dir), number).await?;
        for (key, invoice) in journal.unfinished() {
            send(key.as_str(), invoice).await;
            journal.finish(&fence(number), &key).await?;
        }
        println!("leads");
        for next in 0.. {
            let invoice = format!("{number}/{next}");
            let key = journal.note(&fence(number), invoice.clone()).await?;
            println!("noted {invoice}.");
            send(key.as_str(), invoice).await;
            journal.finish(&fence(number), &key).await?;
        }
        Ok::<_, FencedError>(())
    };
    assert!(matches!(pays.await, Err(FencedError::Stale(_))));
}

// I1
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_has_its_effect_once_though_holders_are_killed_or_late() {
    let (dir, effects) = (tempfile::tempdir().unwrap(), Effects::default());
    let app = Router::new().route("/", post(pay)).with_state(effects.clone());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, app).await.unwrap() });

    let mut late = Vec::new();
    let mut noted = BTreeSet::new();
    for number in 1..=20 {
        let mut command = Process::role("idempotent::role_of_payer");
        let command = command.env("DIR", dir.path()).env("URL", &url).env("FENCE", number.to_string());
        let mut holder = Process::spawn(command).unwrap();
        holder.line("leads", WITHIN).await;
        let line = holder.line(&format!("{number}/{}.", rand::random_range(0..5)), WITHIN).await;
        noted.insert(line.trim_start_matches("noted ").trim_end_matches('.').to_owned());
        if rand::random() {
            holder.kill();
        } else {
            // It goes on beside its successor, until it is refused.
            late.push(holder);
        }
    }
    let mut journal = open(dir.path(), 21).await.unwrap();
    for mut holder in late {
        assert!(holder.exit(WITHIN).await.success(), "{:?}", holder.printed());
    }
    let client = reqwest::Client::new();
    for (key, invoice) in journal.unfinished() {
        client.post(&url).header("idempotency-key", key.as_str()).body(invoice).send().await.unwrap();
        journal.finish(&fence(21), &key).await.unwrap();
    }
    assert!(open(dir.path(), 22).await.unwrap().unfinished().is_empty());
    let effects = effects.lock().unwrap();
    let paid: BTreeSet<_> = effects.values().cloned().collect();
    assert_eq!(paid.len(), effects.len(), "none was paid under two keys");
    assert!(noted.is_subset(&paid), "all that was noted was paid");
}

#[tokio::test]
async fn a_journal_that_cannot_be_read_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("journal"), "an invoice").unwrap();
    let refused = open(dir.path(), 1).await.unwrap_err();
    assert!(matches!(refused, FencedError::Unreadable { .. }), "{refused}");
}

/// The payment after it was sent under its key, so it must be found again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_note_that_was_given_up_cannot_replace_a_later_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = open(dir.path(), 1).await.unwrap();
    let lock = std::fs::File::open(dir.path().join("journal.lock")).unwrap();
    for round in 0..10 {
        lock.lock().unwrap();
        let holder = fence(1);
        let given_up = journal.note(&holder, "given up".to_owned());
        assert!(tokio::time::timeout(Duration::from_millis(20), given_up).await.is_err());
        let (note, unlock) = (journal.note(&holder, format!("{round}")), async { lock.unlock().unwrap() });
        let (key, ()) = tokio::join!(note, unlock);
        let key = key.unwrap();
        // Behind whatever was still on its way.
        let found = open(dir.path(), 1).await.unwrap().unfinished();
        assert!(found.iter().any(|(one, _)| *one == key), "{round}: {found:?}");
    }
}

fn mark() -> Mark {
    Mark::new("payments", "invoice-run").unwrap()
}

// I1
async fn assert_taken_over(storage: impl Storage + Clone) {
    let open =
        async |number| Journal::<_, String>::open(storage.clone(), mark(), &fence(number)).await.unwrap();
    let mut old = open(1).await;
    let key = old.note(&fence(1), "invoice".to_owned()).await.unwrap();
    let mut new = open(2).await;
    assert_eq!(new.unfinished(), [(key.clone(), "invoice".to_owned())]);
    assert!(matches!(old.note(&fence(1), "late".to_owned()).await, Err(FencedError::Stale(_))));
    new.finish(&fence(2), &key).await.unwrap();
    assert_ne!(new.note(&fence(2), "another".to_owned()).await.unwrap(), key);
}

#[tokio::test]
async fn a_journal_in_a_file_or_an_object_passes_to_the_next_holder() {
    let dir = tempfile::tempdir().unwrap();
    let file = file::Fenced::new(dir.path().join("journal"), mark()).unwrap();
    let store = Arc::new(object_store::memory::InMemory::new());
    let object = leasehold_fence::object::Fenced::open(store, "journal", mark()).await.unwrap();
    leasehold_testkit::run_cases!(assert_taken_over(file), assert_taken_over(object));
}

#[tokio::test]
async fn a_sharer_can_neither_open_nor_change_a_journal() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = open(dir.path(), 1).await.unwrap();
    let key = journal.note(&fence(1), "first".into()).await.unwrap();
    let node = leasehold::Node::connect("memory:").await.unwrap();
    let shared = node.lease(mark().lease).shared().hold_scoped(async |term| {
        let file = file::Fenced::new(dir.path().join("journal"), mark())?;
        Ok::<_, FencedError>([
            Journal::<_, String>::open(file, mark(), &term).await.err(),
            journal.note(&term.check()?, "second".into()).await.err(),
            journal.finish(term.grant(), &key).await.err(),
        ])
    });
    for refusal in Box::pin(shared).await.unwrap().output.unwrap() {
        assert!(matches!(refusal, Some(FencedError::Shared { .. })), "{refusal:?}");
    }
    assert_eq!(open(dir.path(), 2).await.unwrap().unfinished(), [(key, "first".to_owned())]);
}
