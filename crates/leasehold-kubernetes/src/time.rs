//! Learns the API server's time from the `Date` header of each response.

use futures_util::future::BoxFuture;
use http::{Response, header::DATE};
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use leasehold_core::{BootClock, Clock, driver::ServerClock};
use std::{error::Error, sync::Arc, time::Duration};
use tower::util::MapFutureLayer;

type ResponseFuture<B> = BoxFuture<'static, Result<Response<B>, Box<dyn Error + Send + Sync>>>;

/// Returns a layer around the client that reads the time from each response.
pub(crate) fn clock_layer<B: 'static>(
    clock: Arc<ServerClock>,
) -> MapFutureLayer<impl Fn(ResponseFuture<B>) -> ResponseFuture<B> + Clone> {
    MapFutureLayer::new(move |future: ResponseFuture<B>| -> ResponseFuture<B> {
        let clock = clock.clone();
        let sent_at = BootClock.now();
        Box::pin(async move {
            let result = future.await;
            if let Ok(response) = &result
                && let Some(time) = server_time(response)
            {
                clock.learn_seconds(time, sent_at);
            }
            result
        })
    })
}

/// Parses the `Date` header into the time since 1970.
fn server_time<T>(response: &Response<T>) -> Option<Duration> {
    let date = response.headers().get(DATE)?.to_str().ok()?;
    let time = DateTimeParser::new().parse_timestamp(date).ok()?;
    Some(Duration::from_secs(time.as_second().try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_date_header() {
        let response = Response::builder().header(DATE, "Sun, 06 Nov 1994 08:49:37 GMT").body(()).unwrap();
        assert_eq!(server_time(&response), Some(Duration::from_secs(784_111_777)));
        assert_eq!(server_time(&Response::new(())), None);
    }
}
