//! Writes that a test can pause between their read and their write.

use super::Resource;
use leasehold_core::{FencedError, Mark, Writer};
use tokio::{runtime::Handle, sync::watch, task::block_in_place};

/// A [`Resource`] whose number can be read and written back under one fence check.
pub trait Counter: Resource {
    /// Reads the number, waits at `halfway`, and writes the number plus one. If the read and the write are
    /// a single request, wait before sending it.
    ///
    /// Do not drop `halfway` while the write can still take effect. The suite treats its drop as the end of
    /// the write.
    fn increment(
        &self,
        mark: &Mark,
        writer: &dyn Writer,
        halfway: Halfway,
    ) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Revokes the lock or session that gives the paused writer exclusive access.
    ///
    /// The default does nothing. That is enough if the resource relies only on the writer's term, because the
    /// suite ends the term itself.
    fn lose_guard(&self, _mark: &Mark) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// The point at which a test pauses a write.
#[derive(Debug, Clone)]
pub struct Halfway {
    reached: watch::Sender<()>,
    resumed: watch::Receiver<bool>,
}

impl Halfway {
    /// Signals that the write has reached this point, and waits until the test resumes it.
    pub async fn wait(&self) {
        self.reached.send_replace(());
        // An error means that the test has dropped its `Control`, which also resumes the write.
        let _ = self.resumed.clone().wait_for(|resumed| *resumed).await;
    }

    /// Like [`wait`](Self::wait), for code that blocks its thread.
    pub fn block(&self) {
        block_in_place(|| Handle::current().block_on(self.wait()));
    }
}

/// The test's side of a [`Halfway`]. Once it is dropped, the write does not wait.
pub(super) struct Control {
    reached: watch::Receiver<()>,
    resumed: watch::Sender<bool>,
}

impl Control {
    pub(super) fn new() -> (Self, Halfway) {
        let (reached_tx, reached_rx) = watch::channel(());
        let (resumed_tx, resumed_rx) = watch::channel(false);
        let control = Self { reached: reached_rx, resumed: resumed_tx };
        let halfway = Halfway { reached: reached_tx, resumed: resumed_rx };
        (control, halfway)
    }

    pub(super) async fn wait_until_halfway(&mut self) {
        self.reached.changed().await.expect("the write gets halfway");
    }

    /// Resumes the write, and waits until every clone of its [`Halfway`] is dropped. After that, the write
    /// can have no more effect.
    pub(super) async fn finish(self) {
        self.resumed.send_replace(true);
        self.resumed.closed().await;
    }
}
