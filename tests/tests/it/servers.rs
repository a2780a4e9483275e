//! What becomes of leaders when the server of their store fails.

mod outages;
mod postgres;
mod redis;

use leasehold_tests::What;
use std::time::Duration;

const SHORT: Duration = Duration::from_millis(500);
const LONG: Duration = Duration::from_secs(30);

fn is_renewal(what: &What) -> bool {
    matches!(what, What::Renewed { .. })
}
