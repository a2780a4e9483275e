//! Listings that take several requests, so that no single answer grows with the store.

use super::{DriverError, Entry, Key};
use futures_util::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};

/// The usual number of entries in a page.
pub const PAGE: usize = 1_000;

/// A paginated listing. Pages are fetched lazily, and may be empty. Readers stop at the first
/// error.
pub type Pages<'a, T = Entry> = BoxStream<'a, Result<Page<T>, DriverError>>;

type Page<T> = Vec<(Key, Result<T, DriverError>)>;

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
        stream::iter(keys).chunks(PAGE).then(read)
    });
    pages.try_flatten_stream().boxed()
}
