//! An orderly end when the process gets a signal.

use crate::{node::Node, stopped::Stopped};
use std::{io, time::Duration};

/// Waits for SIGTERM or SIGINT, then [shuts the node down](Node::shutdown) within the given time.
///
/// The call itself installs the handlers, before the future is first polled. Before the call, a signal ends the
/// process at once. So call this before the work starts, or [install](Signals::install) the handlers at the start of
/// the program.
///
/// The shutdown refuses new holds. So if request handlers take locks, do not run this beside your server. Stop the
/// server by [`Signals`], wait for its end, and then call [`Node::shutdown`].
///
/// Flush telemetry after this, so that the leases are released first.
///
/// # Errors
/// If the signal handlers cannot be installed. The node then continues to run.
///
/// Also without a signal, if the node has [ended](Node::stopped) by itself, or if an election whose handle still exists
/// has [failed](crate::Position::Failed). The node is shut down first. The process would otherwise run on and never
/// lead. To wait for a signal alone, use [`signalled`].
///
/// # Panics
/// Outside a tokio runtime, or in a runtime without I/O.
pub fn on_signal(node: &Node, within: Duration) -> impl Future<Output = io::Result<Stopped>> + Send + use<> {
    let (signals, node) = (Signals::install(), node.clone());
    async move {
        let mut signals = signals?;
        let failure = tokio::select! {
            () = signals.wait_to_stop(&node) => None,
            failure = node.failure() => failure,
        };
        if let Some(why) = &failure {
            node.context().set_shutdown_trigger(why);
        }
        let stopped = node.shutdown(within).await;
        failure.map_or(Ok(stopped), |why| Err(io::Error::other(why)))
    }
}

/// Waits for SIGTERM or SIGINT (on systems other than Unix: for Ctrl-C). The call itself installs the handlers. If you
/// wait in a loop, [install](Signals::install) them once, before the loop.
///
/// # Errors
/// If the signal handlers cannot be installed.
///
/// # Panics
/// Like [`on_signal`].
pub fn signalled() -> impl Future<Output = io::Result<()>> + Send + use<> {
    let signals = Signals::install();
    async move {
        signals?.wait().await;
        Ok(())
    }
}

/// Installed handlers for SIGTERM and SIGINT (on systems other than Unix: for Ctrl-C). A signal that arrives while
/// nothing waits for it is remembered. Several signals are remembered as one.
///
/// The handlers stay installed for the life of the process, even after this value is dropped. From then on, such a
/// signal has no effect.
#[derive(Debug)]
#[must_use = "once it is dropped, the signals are ignored"]
pub struct Signals {
    #[cfg(unix)]
    term: tokio::signal::unix::Signal,
    #[cfg(unix)]
    int: tokio::signal::unix::Signal,
    #[cfg(not(unix))]
    ctrl_c: tokio::signal::windows::CtrlC,
}

impl Signals {
    /// Installs the handlers.
    ///
    /// # Errors
    /// If the operating system refuses.
    ///
    /// # Panics
    /// Like [`on_signal`].
    pub fn install() -> io::Result<Self> {
        #[cfg(unix)]
        {
            use tokio::signal::unix::{SignalKind, signal};
            Ok(Self { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
        }
        #[cfg(not(unix))]
        Ok(Self { ctrl_c: tokio::signal::windows::ctrl_c()? })
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn wait(&mut self) {
        self.next_name().await;
    }

    /// Like [`wait`](Self::wait), if you then shut `node` down: the traces of its handoffs will name the signal. Cancel safe.
    pub async fn wait_to_stop(&mut self, node: &Node) {
        let name = self.next_name().await;
        node.context().set_shutdown_trigger(name);
    }

    async fn next_name(&mut self) -> &'static str {
        #[cfg(unix)]
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
        }
        #[cfg(not(unix))]
        {
            let _ = self.ctrl_c.recv().await;
            "Ctrl-C"
        }
    }
}
