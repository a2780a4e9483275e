//! Listings that take several requests, so that no single answer grows with the store.
//!
//! A page has about 1,000 names. Each request has the store's timeout, and the listing as a whole has none.
//! To list all leases with their candidates, the stores need these requests:
//!
//! * SQLite, PostgreSQL and Kubernetes read the pages, and all candidates once. etcd also asks for the
//!   remaining time of each held lease.
//! * Redis reads all names, and then 250 leases or lists of candidates in a request. In a Cluster, it
//!   pipelines one request for each.
//! * ZooKeeper reads all names, then 32 leases in a request, and the candidates of each lease that has any.
//! * Consul reads all names, then up to 2,000 leases in a request, and all candidates once.
//! * S3 reads all names, and then each object, 64 at once, because its listings have no contents.

use super::{DriverError, Entry, Key};
use futures_util::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};
use std::time::Duration;
use tokio::time::Instant;

/// The usual number of entries in a page.
pub const PAGE: usize = 1_000;
/// The first and smallest page of a [`paced`] listing.
const MIN_PAGE: usize = 32;
/// The pages of a [`paced`] listing grow while they take no longer than this.
const PAGE_TIME: Duration = Duration::from_millis(200);

tokio::task_local! {
    /// A task-local, because [`Driver::pages`](super::Driver::pages) can get no further parameter.
    static PAGE_SIZE: usize;
}

/// A paginated listing. Pages are fetched lazily, and may be empty. Readers stop at the first
/// error.
pub type Pages<'a, T = Entry> = BoxStream<'a, Result<Page<T>, DriverError>>;

type Page<T> = Vec<(Key, Result<T, DriverError>)>;

/// Returns how many entries the page that is read now should have. It is at most [`PAGE`].
#[must_use]
pub fn page_size() -> usize {
    PAGE_SIZE.try_with(|size| *size).unwrap_or(PAGE)
}

/// Adapts the size of the pages to the speed of the store, for a listing in the background. On a narrow link,
/// a full page would time out, and hold up the renewals behind it.
pub(crate) fn paced(pages: Pages<'_>) -> Pages<'_> {
    let pages = stream::unfold((pages, MIN_PAGE, Duration::MAX), |(mut pages, size, quickest)| async move {
        let started_at = Instant::now();
        let page = PAGE_SIZE.scope(size, pages.next()).await?;
        let elapsed = started_at.elapsed();
        let quickest = quickest.min(elapsed);
        // At a store that is only far away, a page takes about the same time whatever its size.
        let next_size = if elapsed <= PAGE_TIME.max(quickest * 5 / 4) { size * 2 } else { size / 2 };
        Some((page, (pages, next_size.clamp(MIN_PAGE, PAGE), quickest)))
    });
    pages.boxed()
}

/// Creates the stream of pages for a store that lists with a cursor. `first` is the initial cursor. `read`
/// returns the page at a cursor, and the next cursor, which is `None` after the last page.
pub fn pages_by_cursor<'a, C, T, F>(first: C, read: impl Fn(C) -> F + Send + 'a) -> Pages<'a, T>
where
    C: Send + 'a,
    F: Future<Output = Result<(Page<T>, Option<C>), DriverError>> + Send + 'a,
{
    let pages = stream::try_unfold(Some(first), move |cursor| {
        let request = cursor.map(&read);
        async move {
            let Some(request) = request else { return Ok(None) };
            request.await.map(Some)
        }
    });
    pages.boxed()
}

/// Creates the stream of pages for a store that lists its keys first. `read` is given up to [`PAGE`] keys at
/// a time, sorted and deduplicated.
pub fn pages_by_keys<'a, T, F>(
    keys: impl Future<Output = Result<Vec<Key>, DriverError>> + Send + 'a,
    read: impl Fn(Vec<Key>) -> F + Send + 'a,
) -> Pages<'a, T>
where
    F: Future<Output = Result<Page<T>, DriverError>> + Send + 'a,
{
    let pages = keys.map_ok(|mut keys| {
        keys.sort_unstable();
        keys.dedup();
        let mut keys = keys.into_iter();
        let chunks = std::iter::from_fn(move || {
            let chunk: Vec<_> = keys.by_ref().take(page_size()).collect();
            (!chunk.is_empty()).then_some(chunk)
        });
        stream::iter(chunks).then(read)
    });
    pages.try_flatten_stream().boxed()
}
