//! The HTTP server of the feed, and its client.

use super::{
    event::Event,
    feed::{self, Feed},
    gate::{self, Commit, Gate},
    report::{Report, report},
};
use axum::{
    Router,
    body::Bytes,
    http::{Request, header::CONTENT_TYPE},
    routing::{get, post},
};
use http_body_util::BodyExt;
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use leasehold::{BoxError, Fence, Term, store::Stale};
use leasehold_examples_common::{clock::Stamp, hold::Hold, process::say};
use std::{io, net::SocketAddr, sync::Arc};
use tokio::net::TcpListener;

/// Serves the feed on a free port of the loopback interface until the runtime ends.
///
/// # Errors
/// When no port can be bound.
pub async fn serve(feed: Feed, gate: Gate) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let addr = listener.local_addr()?;
    let app = Router::new()
        .route("/events", get(feed::events).with_state(feed))
        .route("/offset", post(gate::commit).with_state(gate));
    tokio::spawn(async move { axum::serve(listener, app).await });
    Ok(addr)
}

/// The feed, as a replica sees it.
#[derive(Debug, Clone)]
pub struct Upstream {
    addr: SocketAddr,
    http: Client<HttpConnector, String>,
    hold: Arc<Hold>,
}

impl Upstream {
    /// The server at `addr`. A commit stands still at `hold` on demand.
    #[must_use]
    pub fn new(addr: SocketAddr, hold: Arc<Hold>) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self { addr, http: Client::builder(TokioExecutor::new()).build(connector), hold }
    }

    /// Waits for the events after `offset`, and returns at least one.
    ///
    /// # Errors
    /// If the feed cannot be reached.
    pub async fn read_after(&self, offset: u64) -> Result<Vec<Event>, BoxError> {
        let request = Request::get(format!("http://{}/events?after={offset}", self.addr));
        Ok(serde_json::from_slice(&self.send(request.body(String::new())?).await?)?)
    }

    /// Shuts out earlier terms, and returns the committed offset.
    ///
    /// # Errors
    /// If the feed cannot be reached, or the term is over.
    pub async fn resume(&self, term: &Term) -> Result<u64, BoxError> {
        // The time is read before the check, so it lies within the term even if this process stalls here.
        let at = Stamp::now();
        let (fence, predecessor) = (term.check()?.fence(), term.predecessor().end_reason().to_string());
        say(&(at, Report::Leading { fence, predecessor }));
        let offset = self.post(term, None).await?;
        report(Report::Resumed { fence, from: offset + 1 });
        Ok(offset)
    }

    /// Commits an offset under the fence of `term`.
    ///
    /// # Errors
    /// If the feed cannot be reached, or the term is over.
    pub async fn commit(&self, term: &Term, offset: u64) -> Result<(), BoxError> {
        let fence = term.check()?.fence();
        let (upstream, term) = (self.clone(), term.clone());
        // This task outlives the term on purpose: like bytes that are under way, it cannot be called back.
        let sending = tokio::spawn(async move {
            upstream.hold.pass(|| report(Report::InHand { fence, seq: offset }));
            upstream.post(&term, Some(offset)).await
        });
        sending.await?.map(drop)
    }

    async fn post(&self, term: &Term, offset: Option<u64>) -> Result<u64, BoxError> {
        let commit = Commit { from: term.replica().to_string(), fence: term.fence(), offset };
        let request =
            Request::post(format!("http://{}/offset", self.addr)).header(CONTENT_TYPE, "application/json");
        let answer = self.send(request.body(serde_json::to_string(&commit)?)?).await?;
        serde_json::from_slice::<Result<u64, Fence>>(&answer)?.map_err(|highest| {
            term.outranked(Stale { presented: commit.fence, highest });
            format!("the feed has met fence {highest}").into()
        })
    }

    async fn send(&self, request: Request<String>) -> Result<Bytes, BoxError> {
        let response = self.http.request(request).await?;
        if !response.status().is_success() {
            return Err(format!("the feed has answered {}", response.status()).into());
        }
        Ok(response.into_body().collect().await?.to_bytes())
    }
}
