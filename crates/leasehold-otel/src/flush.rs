//! The final flush: sends the last telemetry, within a time limit and on separate threads.

use crate::{error::Undelivered, exporters::Delivery};
use leasehold_core::{BootClock, Clock};
use opentelemetry_sdk::{
    error::{OTelSdkError, OTelSdkResult},
    metrics::SdkMeterProvider,
    trace::SdkTracerProvider,
};
use std::{io, sync::mpsc, thread, time::Duration};
use tokio::runtime::{Builder, Handle, Runtime};

/// The providers to flush, and the runtime that they need.
#[derive(Debug, Default)]
pub(crate) struct Flush {
    pub(crate) traces: Option<Pipeline<SdkTracerProvider>>,
    pub(crate) metrics: Option<Pipeline<SdkMeterProvider>>,
    pub(crate) export_runtime: Option<ExportRuntime>,
    /// Flushes the log, blocking for at most the given time.
    pub(crate) log: Option<fn(Duration)>,
}

/// The provider of one signal, and the status of its exports.
#[derive(Debug)]
pub(crate) struct Pipeline<P> {
    pub(crate) provider: P,
    /// `None` if the provider sends nothing to a collector, and so needs no flush.
    pub(crate) delivery: Option<Delivery>,
}

/// The runtime for the exporters and the Prometheus endpoint. It has one thread, because both mostly wait.
/// Dropping it never blocks, so it can be dropped in an async context.
#[derive(Debug)]
pub(crate) struct ExportRuntime {
    /// Always `Some` until `drop` takes it.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl ExportRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        let runtime =
            Builder::new_multi_thread().worker_threads(1).thread_name("telemetry").enable_all().build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    pub(crate) const fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for ExportRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Flush {
    /// Shuts the providers down and then flushes the log, blocking for at most `within` in total. A shutdown
    /// that hangs is left running on its thread.
    ///
    /// If both signals fail, a timeout is reported in preference to another error.
    pub(crate) fn perform(self, within: Duration) -> Result<(), Undelivered> {
        let deadline = BootClock.now().after(within);
        let (result_tx, result_rx) = mpsc::channel();
        let mut pending = Vec::new();

        // Both shutdowns run at the same time, so that one cannot use up the time of the other.
        if let Some(Pipeline { provider, delivery: Some(delivery) }) = self.traces {
            pending.push(delivery.signal());
            spawn_shutdown(result_tx.clone(), delivery, move || provider.shutdown_with_timeout(within));
        }
        if let Some(Pipeline { provider, delivery: Some(delivery) }) = self.metrics {
            pending.push(delivery.signal());
            spawn_shutdown(result_tx, delivery, move || provider.shutdown_with_timeout(within));
        }

        let mut overall_result = Ok(());
        while !pending.is_empty() {
            let Ok((delivery, result)) = result_rx.recv_timeout(deadline.since(BootClock.now())) else {
                break;
            };
            // A failure of the last export takes precedence over the result of the shutdown.
            let failure = match (delivery.failure(), result) {
                (Some(reason), _) => Some(reason),
                (None, Ok(()) | Err(OTelSdkError::AlreadyShutdown)) => None,
                // The SDK gave up on an export that still hangs. The signal stays pending, so that it is
                // reported as a timeout below.
                (None, Err(_)) if BootClock.now() >= deadline => continue,
                (None, Err(error)) => Some(error.to_string()),
            };

            pending.retain(|signal| *signal != delivery.signal());
            if let Some(reason) = failure {
                overall_result = Err(Undelivered::Failed { signal: delivery.signal().name(), reason });
            }
        }

        drop(self.export_runtime);
        if let Some(flush_log) = self.log {
            flush_log(deadline.since(BootClock.now()));
        }

        match pending.first() {
            Some(signal) => Err(Undelivered::InTime { signal: signal.name(), within }),
            None => overall_result,
        }
    }
}

/// Runs the blocking `shutdown` on a new thread, and sends its result to `result_tx`.
fn spawn_shutdown(
    result_tx: mpsc::Sender<(Delivery, OTelSdkResult)>,
    delivery: Delivery,
    shutdown: impl FnOnce() -> OTelSdkResult + Send + 'static,
) {
    let flush = move || drop(result_tx.send((delivery, shutdown())));
    // If the thread cannot be spawned, no result arrives, and the signal is reported as undelivered.
    drop(thread::Builder::new().name("telemetry-flush".to_owned()).spawn(flush));
}
