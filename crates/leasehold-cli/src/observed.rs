//! The traces and metrics of the program. Without `--otlp`, `--metrics` or an OTLP endpoint in the
//! environment, no provider and no thread is started.

use crate::{
    child::{self, ChildStatus},
    cli::{Common, Verb},
    exit::Exit,
    say,
};
use leasehold::{NodeBuilder, Term};
use leasehold_core::TraceContext;
use leasehold_otel::{
    LEADER_CHANGE, Setup, Telemetry, context_of,
    opentelemetry::{
        Context, ContextGuard, KeyValue,
        trace::{Link, Span, SpanContext, Status, TraceContextExt, Tracer},
    },
    opentelemetry_sdk::trace::SdkTracer,
    trace_of,
};
use rustix::process::Signal;
use std::{
    env,
    ffi::OsStr,
    time::{Duration, SystemTime},
};

/// How long the end of the program may wait for a collector. Leases are released by then.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Setting any of these variables starts telemetry.
const ENDPOINT_ENV_VARS: [&str; 3] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
];

/// A handle to this process's trace and metrics exporters. It does nothing if telemetry is disabled.
#[derive(Debug)]
pub struct Observed(Option<Telemetry>);

impl Observed {
    /// Starts telemetry, if it is configured. It prints any error itself.
    ///
    /// # Errors
    /// [`Exit::Usage`] if the configuration is invalid or an exporter cannot start.
    pub fn begin(common: &Common) -> Result<Self, Exit> {
        let otlp = common.otlp.as_deref().filter(|url| !url.is_empty());
        let is_set = |name| env::var(name).is_ok_and(|value| !value.trim().is_empty());
        let setup = if let Some(url) = otlp {
            Setup::from_env("leasehold").map(|setup| setup.endpoint(url))
        } else if ENDPOINT_ENV_VARS.into_iter().any(is_set) {
            Setup::from_env("leasehold").map(Setup::without_default_collector)
        } else if common.metrics.is_some() {
            Ok(Telemetry::builder("leasehold"))
        } else {
            return Ok(Self::none());
        };
        let result = setup.and_then(|setup| match common.metrics {
            Some(address) => setup.prometheus(address).start(),
            None => setup.start(),
        });
        result.map(|telemetry| Self(Some(telemetry))).map_err(|error| {
            say::note(&error);
            Exit::Usage
        })
    }

    /// Warns if the metrics endpoint was enabled by environment variables instead of `--metrics`. The command
    /// inherits those variables, and may try to bind the same port.
    ///
    /// The endpoint is still served, because the command may not need the port, and probes may rely on it.
    pub(crate) fn warn_of_shared_port(&self, common: &Common) {
        if common.metrics.is_none()
            && let Some(address) = self.telemetry().and_then(Telemetry::metrics_address)
        {
            tracing::warn!(
                "leasehold listens on {address} because of OTEL_METRICS_EXPORTER, so its command cannot; \
                 to leave that port to the command, pass --metrics with another address, such as \
                 127.0.0.1:0; to keep it, pass --metrics {address}"
            );
        }
    }

    /// Returns an instance that exports nothing.
    #[must_use]
    pub const fn none() -> Self {
        Self(None)
    }

    /// Returns the telemetry, for building the `tracing` subscriber.
    pub(crate) const fn telemetry(&self) -> Option<&Telemetry> {
        self.0.as_ref()
    }

    /// Exports the events and measurements of a node.
    pub(crate) fn observe(&self, node: NodeBuilder) -> NodeBuilder {
        match self.telemetry() {
            Some(telemetry) => telemetry.observe(node),
            None => node,
        }
    }

    /// Records whether the last attempt to load the crontab has failed.
    pub(crate) fn set_reload_failed(&self, has_failed: bool) {
        if let Some(telemetry) = self.telemetry() {
            telemetry.set_reload_failed(has_failed);
        }
    }

    /// Returns the tracer for the commands that run under a lease.
    pub(crate) fn command_tracer(&self) -> CommandTracer {
        CommandTracer(self.telemetry().and_then(Telemetry::tracer).cloned())
    }

    /// Starts the span that covers this invocation, if the subcommand has one, and makes it current on this
    /// thread.
    ///
    /// The parent span comes from `TRACEPARENT`. A daemon ignores that variable, because it outlives the
    /// operation that started it.
    pub(crate) fn start_root_span(&self, verb: &Verb) -> RootSpan {
        let mut context = if verb.is_daemon() { Context::new() } else { parent_context(&inherited_trace()) };
        let tracer = self.telemetry().and_then(Telemetry::tracer);
        if let (Some(name), Some(tracer)) = (verb.span(), tracer) {
            let mut attributes = vec![KeyValue::new("process.pid", i64::from(std::process::id()))];
            if matches!(verb, Verb::Handoff(_)) {
                attributes.push(KeyValue::new(LEADER_CHANGE, true));
            }
            let span =
                tracer.span_builder(name).with_attributes(attributes).start_with_context(tracer, &context);
            context = context.with_span(span);
        }
        RootSpan {
            has_span: verb.span().is_some() && tracer.is_some(),
            _attached: context.clone().attach(),
            context,
        }
    }

    /// Returns the span in which `elect` starts its election, so that its first request belongs to
    /// `TRACEPARENT`.
    pub(crate) fn election_start(&self) -> tracing::Span {
        let inherited = inherited_trace();
        if self.telemetry().is_none() || inherited.is_none() {
            return tracing::Span::none();
        }
        let _attached = parent_context(&inherited).attach();
        tracing::info_span!("leasehold elect", process.pid = i64::from(std::process::id()))
    }

    /// Exports what is still buffered, for at most [`FLUSH_TIMEOUT`].
    pub(crate) fn finish(self) {
        if let Some(telemetry) = self.0
            && let Err(error) = telemetry.shutdown_blocking(FLUSH_TIMEOUT)
        {
            tracing::info!(%error, "telemetry is incomplete");
        }
    }
}

/// The span that covers this invocation of the program.
pub(crate) struct RootSpan {
    context: Context,
    /// Whether this process started the span in `context`, and so must end it.
    has_span: bool,
    _attached: ContextGuard,
}

impl RootSpan {
    /// Records the program's exit status, and ends the span.
    pub(crate) fn end(self, exit: Exit) {
        if !self.has_span {
            return;
        }
        let span = self.context.span();
        span.set_attribute(KeyValue::new("process.exit.code", i64::from(exit.code())));
        if let Some(kind) = root_error_type(exit) {
            span.set_attribute(KeyValue::new("error.type", kind));
            span.set_status(Status::error(kind));
        }
        span.end();
    }
}

/// Returns the `error.type` of the root span, if any. A lease that another replica holds is not an error, and
/// a command's status is recorded in the command's span.
const fn root_error_type(exit: Exit) -> Option<&'static str> {
    match exit {
        Exit::Unreachable | Exit::Unknown => Some("store-unreachable"),
        Exit::Internal => Some("internal"),
        Exit::Lost(_) => Some("lease-lost"),
        Exit::NotExecutable => Some("not-executable"),
        Exit::NotFound => Some("not-found"),
        _ => None,
    }
}

/// Returns the trace that the parent process has passed in the environment.
fn inherited_trace() -> TraceContext {
    let parent = env::var("TRACEPARENT").unwrap_or_default();
    let state = env::var("TRACESTATE").unwrap_or_default();
    TraceContext::parse(&parent).with_tracestate(&state)
}

/// Returns the current trace, for a request to another replica.
pub(crate) fn current_trace() -> TraceContext {
    trace_of(Context::current().span().span_context())
}

/// Creates a span for each run of the user's command.
#[derive(Debug, Clone)]
pub(crate) struct CommandTracer(Option<SdkTracer>);

impl CommandTracer {
    /// Records the start of a command.
    pub(crate) fn begin(&self, program: &OsStr, term: &Term) -> CommandSpan {
        let pending = self.0.clone().map(|tracer| PendingSpan {
            tracer,
            started_at: now(),
            // The arguments are left out, because they may be secret.
            program: child::display_program(program).rsplit('/').next().unwrap_or_default().to_owned(),
            term: term.clone(),
        });
        CommandSpan { pending, pid: None, outcome: Outcome::Killed }
    }
}

/// Records the span of a command when dropped.
///
/// The span is created only when the command ends, and is backdated to its start. A span that stayed open for
/// a whole term would be lost in a crash, which would orphan the command's own spans.
pub(crate) struct CommandSpan {
    /// `None` if no traces are exported.
    pending: Option<PendingSpan>,
    pid: Option<i32>,
    /// `Killed` until another outcome is set, because a run that is dropped kills its command.
    outcome: Outcome,
}

/// How a command ended.
#[derive(Clone, Copy)]
enum Outcome {
    /// The command was killed because the future that ran it was dropped, as when the lease is lost.
    Killed,
    NotStarted,
    Exited(ChildStatus),
    /// The command died of the TERM that asked it to stop, which is not an error.
    Terminated(ChildStatus),
}

impl Outcome {
    /// Returns the span's `error.type`, or `None` if the outcome is not an error.
    fn error_type(self) -> Option<String> {
        match self {
            Self::Exited(status) if status.code() != 0 => Some(status.code().to_string()),
            Self::Exited(_) | Self::Terminated(_) => None,
            Self::Killed => Some("killed".to_owned()),
            Self::NotStarted => Some("not-started".to_owned()),
        }
    }
}

/// What is needed to create the span of a command when that ends.
struct PendingSpan {
    tracer: SdkTracer,
    started_at: SystemTime,
    program: String,
    term: Term,
}

impl CommandSpan {
    pub(crate) const fn set_pid(&mut self, pid: i32) {
        self.pid = Some(pid);
    }

    /// Records the exit status. Dying of TERM is not an error if `was_asked_to_stop` is set.
    pub(crate) fn set_exited(&mut self, status: ChildStatus, was_asked_to_stop: bool) {
        let died_of_term = status.code() == ChildStatus::Signalled(Signal::TERM.as_raw()).code();
        self.outcome = if was_asked_to_stop && died_of_term {
            Outcome::Terminated(status)
        } else {
            Outcome::Exited(status)
        };
    }

    pub(crate) const fn set_not_started(&mut self) {
        self.outcome = Outcome::NotStarted;
    }
}

impl Drop for CommandSpan {
    fn drop(&mut self) {
        let Some(PendingSpan { tracer, started_at, program, term }) = self.pending.take() else { return };
        let mut attributes = vec![
            KeyValue::new("lease", term.name().to_string()),
            KeyValue::new("fence", i64::try_from(term.fence().get()).unwrap_or(i64::MAX)),
            KeyValue::new("process.executable.name", program),
        ];
        if term.is_shared() {
            attributes.push(KeyValue::new("shared", true));
        }
        attributes.extend(self.pid.map(|pid| KeyValue::new("process.pid", i64::from(pid))));
        if let Outcome::Exited(status) | Outcome::Terminated(status) = self.outcome {
            attributes.push(KeyValue::new("process.exit.code", i64::from(status.code())));
        }

        let error_type = self.outcome.error_type();
        attributes.extend(error_type.clone().map(|kind| KeyValue::new("error.type", kind)));

        let builder = tracer.span_builder("command").with_start_time(started_at).with_attributes(attributes);
        let mut span = if leasehold::extension::is_elected(&term) {
            // Start a new, linked trace. A child span would stretch the trace of a handoff over the whole
            // next term.
            let links = vec![Link::with_context(context_of(term.trace()))];
            builder.with_links(links).start_with_context(&tracer, &Context::new())
        } else {
            builder.start_with_context(&tracer, &parent_context(term.trace()))
        };
        if let Some(kind) = error_type {
            span.set_status(Status::error(kind));
        }
        span.end();
    }
}

/// Returns the context of a remote parent span, if there is one; otherwise the current context.
fn parent_context(trace: &TraceContext) -> Context {
    let context: SpanContext = context_of(trace);
    if context.is_valid() { Context::new().with_remote_span_context(context) } else { Context::current() }
}

#[allow(clippy::disallowed_methods, reason = "span timestamps are wall-clock times")]
fn now() -> SystemTime {
    SystemTime::now()
}
