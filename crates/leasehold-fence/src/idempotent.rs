//! Requests to a service that supports idempotency keys but no fencing tokens. Each recorded request takes
//! effect once, even if several holders send it.
//!
//! A *term* is the time for which one holder has the lease, under one token. The holders of a shared lease,
//! its *sharers*, have one term together.
//!
//! Each request is first recorded in a [`Journal`], under a fencing token. If a holder stops before it
//! receives the response, the request stays there, and the next holder sends it again, with the same [`Key`].
//!
//! **If the work has a name, use that as the key**, as in `invoice-12`. That needs no journal. A journal gives
//! each noted request a new key, and forgets finished requests. So a holder must first repeat the unfinished
//! ones, and only then find out from the service what is left to do:
//!
//! <!-- recipe: api-journal -->
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let folder = dir.path();
//! # struct Provider;
//! # impl Provider {
//! #     async fn balance(&self) -> std::io::Result<i64> { Ok(0) }
//! #     async fn pay(&self, _key: &str, _cents: i64) -> std::io::Result<()> { Ok(()) }
//! # }
//! # let provider = Provider;
//! # let term = leasehold_core::Fence::new(7)?;
//! use leasehold::fence::{Mark, file, idempotent::Journal};
//!
//! let mark = Mark::new("payments", "top-up")?;
//! // The next holder must be able to read the journal. If it may run on another host, use `object::Fenced`.
//! let storage = file::Fenced::new(folder.join("payments.json"), mark.clone())?;
//! let mut journal = Journal::<_, i64>::open(storage, mark, &term).await?;
//! for (key, cents) in journal.unfinished() {
//!     provider.pay(key.as_str(), cents).await?; // sent as the header `Idempotency-Key`
//!     journal.finish(&term, &key).await?;
//! }
//!
//! // Top the account up to 500 cents. Its balance now includes all payments of former holders.
//! let missing = 500 - provider.balance().await?;
//! if missing > 0 {
//!     let key = journal.note(&term, missing).await?;
//!     provider.pay(key.as_str(), missing).await?;
//!     journal.finish(&term, &key).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # What is guaranteed
//! * A recorded request stays in the journal, with the same key, until a holder finishes it.
//! * After the journal was opened under a higher fencing token, a former holder cannot record new requests.
//!   If it still sends an old one, its successor uses the same key.
//!
//! # What is not guaranteed
//! * Work that is noted twice takes effect twice, because it has two keys.
//! * A journal supports only one holder at a time, so it refuses the term of a shared lease. It cannot detect
//!   a shared lease if you pass a bare [`Fence`].
//! * Services forget keys, often after a day. A holder that takes over later than that would repeat the
//!   effect, so check the service first.
//! * Requests of a former holder and of its successor may reach the service in any order. Finish a request
//!   before you send one that depends on it.
//! * Some services return an error while another request with the same key is in progress. Repeat the request
//!   in that case too.

mod key;
mod storage;

pub use key::Key;
pub use storage::Storage;

use leasehold_core::{Fence, FencedError, Mark, Writer, internal::format};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

/// A durable list of the requests of type `T` whose outcome is not known yet. See the [module
/// documentation](self) for an example.
///
/// It stays small, because finished requests are removed. Each change writes the whole journal.
#[derive(Debug)]
pub struct Journal<S, T> {
    storage: S,
    mark: Mark,
    state: JournalState<T>,
}

/// The stored content of a journal.
#[derive(Debug, Serialize, Deserialize)]
struct JournalState<T> {
    /// The sequence number of the next request. Numbers are never reused, not even under another fencing
    /// token.
    next: u64,
    unfinished: Vec<Entry<T>>,
    /// Fields that a newer release has written. They are preserved.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// An unfinished request, with the fencing token and sequence number from which its key is derived.
#[derive(Debug, Serialize, Deserialize)]
struct Entry<T> {
    fence: Fence,
    sequence: u64,
    request: T,
    /// Fields that a newer release has written. They are preserved.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl<S: Storage, T: Serialize + DeserializeOwned + Clone + Send + Sync> Journal<S, T> {
    /// Opens the journal for the term of `writer`, and fences off all earlier terms.
    ///
    /// `mark` names the resource and the lease. Idempotency keys are derived from it, so every holder must
    /// pass the same one.
    ///
    /// # Errors
    /// [`FencedError`]: `Unreadable` if the storage contains something other than a journal, and `Shared` for
    /// the term of a shared lease.
    pub async fn open(storage: S, mark: Mark, writer: &impl Writer) -> Result<Self, FencedError> {
        present_exclusive(&mark, writer)?;
        let content = storage.take_over(writer).await?;
        format::check(content.as_deref().unwrap_or_default())
            .map_err(|problem| FencedError::unreadable(&mark, problem))?;

        let state = match content {
            Some(content) if !content.is_empty() => serde_json::from_slice(&content).map_err(|error| {
                FencedError::unreadable(&mark, format!("the journal cannot be read: {error}"))
            })?,
            _ => JournalState { next: 0, unfinished: Vec::new(), unknown: Map::new() },
        };
        Ok(Self { storage, mark, state })
    }

    /// Returns the recorded requests that were not finished, the oldest first, with their keys.
    #[must_use]
    pub fn unfinished(&self) -> Vec<(Key, T)> {
        let entries = self.state.unfinished.iter();
        entries.map(|entry| (entry.key(&self.mark), entry.request.clone())).collect()
    }

    /// Records a request, and returns the key to send it with. Send nothing before this has succeeded.
    ///
    /// # Errors
    /// Returns a [`FencedError`] if the writer is refused or the journal cannot be written. After `Unknown`,
    /// the request may have been stored. The next change to the journal removes it, but a holder that takes
    /// over before that change sees it as unfinished.
    pub async fn note(&mut self, writer: &impl Writer, request: T) -> Result<Key, FencedError> {
        let fence = present_exclusive(&self.mark, writer)?;
        let entry = Entry { fence, sequence: self.state.next, request, unknown: Map::new() };
        let key = entry.key(&self.mark);
        self.state.next += 1;
        self.state.unfinished.push(entry);
        let content = self.to_json();

        // The entry was added only to be serialized. Take it out until the write has succeeded: after an
        // error or a cancellation, the caller has no key with which to finish it.
        let entry = self.state.unfinished.pop();
        self.storage.replace(writer, content?).await?;
        self.state.unfinished.extend(entry);
        Ok(key)
    }

    /// Removes a request, after the service has given a final answer.
    ///
    /// # Errors
    /// Returns a [`FencedError`] if the writer is refused or the journal cannot be written. The next holder
    /// may then send the request again, which is harmless because it uses the same key.
    /// After a failed write, [`Self::unfinished`] no longer lists the request, although it may still be
    /// stored.
    pub async fn finish(&mut self, writer: &impl Writer, key: &Key) -> Result<(), FencedError> {
        present_exclusive(&self.mark, writer)?;
        self.state.unfinished.retain(|entry| entry.key(&self.mark) != *key);
        self.storage.replace(writer, self.to_json()?).await
    }

    fn to_json(&self) -> Result<Vec<u8>, FencedError> {
        serde_json::to_vec(&self.state).map_err(FencedError::failed)
    }
}

/// Returns the writer's fencing token, and refuses a shared term. Sharers have one token, so they would give
/// different requests the same key, and overwrite each other's entries.
fn present_exclusive(mark: &Mark, writer: &impl Writer) -> Result<Fence, FencedError> {
    let (fence, _) = mark.present(writer)?;
    if writer.is_shared() {
        return Err(FencedError::Shared { lease: mark.lease.clone() });
    }
    Ok(fence)
}

impl<T> Entry<T> {
    fn key(&self, mark: &Mark) -> Key {
        Key::new(mark, self.fence, self.sequence)
    }
}
