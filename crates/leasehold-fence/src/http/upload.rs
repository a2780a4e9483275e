//! Fails the unfinished body of a request when a higher fencing token waits. Otherwise a paused client would
//! block its successor.

use ::http::Request;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, combinators::UnsyncBoxBody};
use leasehold_core::{BoxFuture, Fence, Stale};
use std::{
    any::Any,
    error::Error,
    future::pending,
    mem::take,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
};
use tokio::sync::watch;

type BoxError = Box<dyn Error + Send + Sync>;

/// Makes the body of an admitted request fail when its client stalls while a higher fencing token waits.
///
/// There is no grace period: once a higher token waits, the first read that has to wait for data fails with
/// [`Stale`].
///
/// [`FenceLayer`](super::FenceLayer) does this automatically for axum and tonic bodies. It cannot replace
/// a body of another type, such as hyper's `Incoming`. There, call this between the layer and the handler:
/// `ServiceBuilder::new().layer(fence).map_request(interruptible)`.
pub fn interruptible<B>(request: Request<B>) -> Request<UnsyncBoxBody<B::Data, BoxError>>
where
    B: Body<Error: Into<BoxError>> + Send + 'static,
{
    let upload = request.extensions().get::<Upload>().cloned();
    request.map(|body| match upload {
        Some(upload) => upload.wrap(Box::pin(body)).boxed_unsync(),
        None => body.map_err(Into::into).boxed_unsync(),
    })
}

/// The interruption state of one request, shared between the layer and the request body.
#[derive(Clone)]
pub(super) struct Upload {
    /// The request's fencing token.
    presented: Fence,
    /// The highest token that the resource has accepted.
    highest: watch::Receiver<Fence>,
    /// Set when the body fails, so that the layer can answer with a refusal.
    interruption: Arc<OnceLock<Stale>>,
}

impl Upload {
    /// Makes the request's body interruptible. For an unknown type of body, it leaves an extension for
    /// [`interruptible`].
    pub(super) fn attach<B: 'static>(
        request: &mut Request<B>,
        presented: Fence,
        highest: watch::Receiver<Fence>,
    ) -> Self {
        let upload = Self { presented, highest, interruption: Arc::default() };
        // The inner service takes the same type of body, so only types that can contain another body are
        // replaced.
        let body: &mut dyn Any = request.body_mut();
        if let Some(body) = body.downcast_mut::<axum_core::body::Body>() {
            *body = axum_core::body::Body::new(upload.wrap(take(body)));
        } else if let Some(body) = body.downcast_mut::<tonic::body::Body>() {
            *body = tonic::body::Body::new(upload.wrap(take(body)));
        } else {
            request.extensions_mut().insert(upload.clone());
        }
        upload
    }

    /// Returns why the body was interrupted, if it was.
    pub(super) fn interruption(&self) -> Option<Stale> {
        self.interruption.get().copied()
    }

    fn wrap<B>(&self, body: B) -> Interruptible<B> {
        Interruptible { body, upload: self.clone(), higher_fence: None }
    }

    /// Waits until a higher token is accepted, and records that as the interruption.
    async fn wait_for_higher_fence(mut self) -> Stale {
        let presented = self.presented;
        let result = self.highest.wait_for(|highest| *highest > presented).await.map(|highest| *highest);
        // A closed channel means that this request no longer blocks others, so it is never interrupted.
        let Ok(highest) = result else { return pending().await };
        *self.interruption.get_or_init(|| Stale { presented, highest })
    }
}

/// A request body that fails if it has to wait for data while a higher token waits.
struct Interruptible<B> {
    body: B,
    upload: Upload,
    /// Resolves when a higher fencing token waits. It is created when the body first has to wait.
    higher_fence: Option<BoxFuture<'static, Stale>>,
}

impl<B: Body<Error: Into<BoxError>> + Unpin> Body for Interruptible<B> {
    type Data = B::Data;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        let Self { body, upload, higher_fence } = self.get_mut();
        if let Some(stale) = upload.interruption() {
            return Poll::Ready(Some(Err(stale.into())));
        }
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }

        // The body has to wait for the client, which is allowed only until a higher token arrives.
        let wait = higher_fence.get_or_insert_with(|| Box::pin(upload.clone().wait_for_higher_fence()));
        let stale = ready!(wait.as_mut().poll(cx));
        Poll::Ready(Some(Err(stale.into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
