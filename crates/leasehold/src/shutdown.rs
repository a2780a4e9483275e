//! Graceful shutdown on a termination signal.
//!
//! On Windows, the signals are Ctrl-C, Ctrl-Break, the closing of the console and, for a service, the
//! shutdown of the system. After the last two, Windows ends the process within about 5 s, whatever time the
//! shutdown was given.

mod platform;

use self::platform::Handlers;
use crate::{node::Node, stopped::Stopped};
use std::{io, time::Duration};

/// Waits for SIGTERM or SIGINT, then [shuts the node down](Node::shutdown) within the given time.
///
/// The call itself installs the handlers, before the future is first polled. Before the call, a signal ends
/// the process at once. So call this before the work starts, or [install](Signals::install) the handlers at
/// the start of the program. The shutdown begins only when the future is polled, so spawn the future if you
/// await something else first.
///
/// A node that is shutting down refuses new locks. If your application's request handlers take locks, wait on
/// [`Signals`] instead, drain the requests in flight, and then call [`Node::shutdown`].
///
/// Flush telemetry after this, so that the leases are released first.
///
/// # Errors
/// If the signal handlers cannot be installed. The node then continues to run.
///
/// Also fails, without waiting for a signal, if the node has [ended](Node::stopped) by itself, or if an
/// election whose handle still exists has [failed](crate::Position::Failed). The node is shut down first. The
/// process would otherwise run on and never lead. To wait for a signal alone, use [`signalled`].
///
/// # Panics
/// Outside a tokio runtime, or in a runtime without I/O.
pub fn on_signal(node: &Node, within: Duration) -> impl Future<Output = io::Result<Stopped>> + Send + use<> {
    let install_result = Signals::install();
    let node = node.clone();
    async move {
        let mut signals = install_result?;
        let failure = tokio::select! {
            () = signals.wait_to_stop(&node) => None,
            failure = node.failure() => failure,
        };
        if let Some(reason) = &failure {
            node.context().set_shutdown_trigger(reason);
        }
        let stopped = node.shutdown(within).await;
        match failure {
            Some(reason) => Err(io::Error::other(reason)),
            None => Ok(stopped),
        }
    }
}

/// Waits for SIGTERM or SIGINT. The call itself installs the handlers. If you
/// wait in a loop, [install](Signals::install) them once, before the loop.
///
/// On Windows, a second signal after this has returned ends the process. Keep a [`Signals`] to prevent that.
///
/// # Errors
/// If the signal handlers cannot be installed.
///
/// # Panics
/// Like [`on_signal`].
pub fn signalled() -> impl Future<Output = io::Result<()>> + Send + use<> {
    let install_result = Signals::install();
    async move {
        install_result?.wait().await;
        Ok(())
    }
}

/// Installed handlers for SIGTERM and SIGINT. A signal that arrives while
/// nothing waits for it is remembered. Several signals are remembered as one.
///
/// The handlers stay installed for the life of the process, even after this value is dropped. From then on,
/// such a signal has no effect on Unix. On Windows, it ends the process unless another `Signals` exists.
#[derive(Debug)]
#[must_use = "once it is dropped, the signals are ignored"]
pub struct Signals {
    handlers: Handlers,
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
        Ok(Self { handlers: Handlers::install()? })
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn wait(&mut self) {
        self.handlers.next_name().await;
    }

    /// Waits for the next signal, and records it as the cause of `node`'s shutdown, for the traces of its
    /// handoffs. The caller must still shut the node down. Cancel safe.
    pub async fn wait_to_stop(&mut self, node: &Node) {
        let name = self.handlers.next_name().await;
        node.context().set_shutdown_trigger(name);
    }
}
