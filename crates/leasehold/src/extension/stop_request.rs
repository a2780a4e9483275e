//! Lets the waits of our own crates give way to a planned stop.

use crate::Term;
use std::future::pending;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// Whether a term is asked to stop. Unlike [`Term::is_quiescing`], it works for actors too, and does not count as the worker having
/// seen the request, or its withdrawal. It does not keep the term in memory.
#[derive(Debug, Clone)]
pub struct StopRequest(watch::Receiver<Option<Instant>>);

impl StopRequest {
    /// That of a term.
    #[must_use]
    pub fn of(term: &Term) -> Self {
        Self(term.work.quiesce.halfway().subscribe())
    }

    /// Whether the term is asked to stop now. A handoff that is called off ends that.
    #[must_use]
    pub fn is_made(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits until half of the time to stop is over. A wait that ends then has had its chance, and leaves the worker time to end.
    pub async fn halfway(&self) {
        let mut request = self.0.clone();
        loop {
            let halfway = *request.borrow_and_update();
            let reached = async {
                match halfway {
                    Some(at) if at > Instant::now() => sleep_until(at).await,
                    Some(_) => {}
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = reached => return,
                changed = request.changed() => {
                    if changed.is_err() {
                        return pending().await;
                    }
                }
            }
        }
    }
}
