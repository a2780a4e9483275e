use leasehold::{BoxError, feed::{Handler, Record}};
use leasehold_fence::{redis::Entry, sqlx::Transaction};
// The example goes here.
