//! Client middleware that adds a term's fencing token to each request, and fails requests once the term has
//! ended.
//!
//! A *term* is the time for which one holder has a lease, under one fencing token. To *present* a token is to
//! send it with a write.

use super::{HIGHEST, LEASE, OUTCOME, TOKEN, fence_headers};
use crate::deadline::within;
use ::http::{HeaderMap, Request, StatusCode};
use leasehold_core::{BoxFuture, FencedError, LeaseName, Lost, Stale, Writer};
use std::{
    error::Error,
    task::{Context, Poll},
    time::Duration,
};
use tower_layer::Layer;
use tower_service::Service;

type BoxError = Box<dyn Error + Send + Sync>;

/// Adds the token of a writer to each request, and limits the request to the time for which the writer's
/// lease can be trusted.
///
/// Errors are those of the client, or [`FencedError`]: `Lost` or `OtherLease` if nothing was sent, `Unknown`
/// if no response arrived in time. The body of a response has no time limit.
#[derive(Debug, Clone)]
pub struct PresentLayer<W> {
    lease: LeaseName,
    writer: W,
}

/// A client that sends a token with each request.
#[derive(Debug, Clone)]
pub struct Present<W, S> {
    layer: PresentLayer<W>,
    inner: S,
}

/// Returns the headers for a request, and its timeout, if that is known. For clients without `tower` layers,
/// such as `reqwest`.
///
/// `lease` is the lease that the service expects. If `writer` holds a different one, the headers name the
/// writer's lease (or none, if its name is unknown), so the service refuses the request.
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// let node = leasehold::Node::connect("memory:").await?;
/// let guard = node.lease("price-feed").acquire().await?;
/// let term = guard.term();
///
/// let (headers, timeout) = leasehold_fence::http::headers(term.name(), term)?;
/// assert_eq!(headers["fence-lease"], "price-feed");
/// assert_eq!(headers["fence-token"], "1");
/// assert!(timeout.is_some());
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`Lost`] if the term is over: do not send the request.
pub fn headers(lease: &LeaseName, writer: &impl Writer) -> Result<(HeaderMap, Option<Duration>), Lost> {
    let (fence, trusted_for) = writer.present()?;
    let mut headers = HeaderMap::with_capacity(2);
    let lease = writer.issuer().unwrap_or(lease);
    fence_headers::write(&mut headers, lease, fence);
    if !writer.is_of(lease) {
        // The token is from another lease, whose name the writer does not know. Send it without a lease, so
        // that the service refuses it.
        headers.remove(LEASE);
    }
    Ok((headers, trusted_for))
}

/// Returns the refusal if the service refused the token as stale. A later term has then written: call
/// `Term::outranked`.
#[must_use]
pub fn stale(status: StatusCode, headers: &HeaderMap) -> Option<Stale> {
    let fence = |name| headers.get(name).and_then(|value| fence_headers::parse_token(value).ok());
    let presented = fence(TOKEN)?;
    let highest = fence(HIGHEST)?;
    // Only invalid requests are excluded. Requiring 409 would miss refusals in gRPC, whose status is 200.
    let is_stale = presented < highest && status != StatusCode::BAD_REQUEST;
    if is_stale { Some(Stale { presented, highest }) } else { None }
}

/// Returns whether the service stopped the handler of this request, which may have been carried out in part.
/// Such a response has the header `Fence-Outcome: unknown`, and may also be [`stale`]. Services of release
/// 0.1.3 do not send it.
#[must_use]
pub fn is_unknown(headers: &HeaderMap) -> bool {
    headers.contains_key(OUTCOME)
}

impl<W: Writer> PresentLayer<W> {
    /// Sends the tokens of `writer`, which holds `lease`. For a term:
    /// `PresentLayer::new(term.name().clone(), term.grant().clone())`.
    #[must_use]
    pub const fn new(lease: LeaseName, writer: W) -> Self {
        Self { lease, writer }
    }
}

impl<W: Clone, S> Layer<S> for PresentLayer<W> {
    type Service = Present<W, S>;
    fn layer(&self, inner: S) -> Present<W, S> {
        Present { layer: self.clone(), inner }
    }
}

impl<W, S, B> Service<Request<B>> for Present<W, S>
where
    W: Writer,
    S: Service<Request<B>>,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    S::Response: 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<S::Response, BoxError>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        if !self.layer.writer.is_of(&self.layer.lease) {
            let expected = self.layer.lease.clone();
            return Box::pin(async { Err(FencedError::OtherLease { expected }.into()) });
        }

        let (token_headers, trusted_for) = match headers(&self.layer.lease, &self.layer.writer) {
            Ok(parts) => parts,
            Err(lost) => return Box::pin(async { Err(FencedError::Lost(lost).into()) }),
        };

        request.headers_mut().extend(token_headers);
        let response = self.inner.call(request);
        Box::pin(async move { within(trusted_for, async { response.await.map_err(Into::into) }).await })
    }
}
