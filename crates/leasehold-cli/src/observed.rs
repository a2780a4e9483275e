//! What a collector is told of this run: one trace, and metrics. Without `--otlp` and `--metrics` there is none of it: no
//! provider, no thread.

use crate::{
    child::{self, ChildStatus},
    cli::Common,
    exit::Exit,
    say,
};
use leasehold::{NodeBuilder, Term, store::TraceContext};
use leasehold_otel::{
    Setup, Telemetry, context_of,
    opentelemetry::{
        Context, ContextGuard, KeyValue,
        trace::{Span, SpanContext, Status, TraceContextExt, Tracer},
    },
    opentelemetry_sdk::trace::SdkTracer,
    trace_of,
};
use std::{env, ffi::OsStr, time::Duration, time::SystemTime};

/// How long the end of the program may wait for a collector. Leases are released by then.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

/// Each of these starts telemetry.
const ENDPOINTS: [&str; 3] = [
    "OTEL_EXPORTER_OTLP_ENDPOINT",
    "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
    "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
];

/// The telemetry of this process.
#[derive(Debug)]
pub struct Observed(Option<Telemetry>);

impl Observed {
    /// Begins, if anybody wants to know. What is wrong has been said.
    ///
    /// # Errors
    /// [`Exit::Usage`]: nothing was started.
    pub fn begin(common: &Common) -> Result<Self, Exit> {
        let otlp = common.otlp.as_deref().filter(|url| !url.is_empty());
        let is_set = |name| env::var(name).is_ok_and(|value| !value.trim().is_empty());
        let started = match (otlp, common.metrics) {
            (Some(url), page) => Setup::from_env("leasehold").map(|setup| (setup.endpoint(url), page)),
            (None, page) if ENDPOINTS.into_iter().any(is_set) => {
                Setup::from_env("leasehold").map(|setup| (setup.without_default_collector(), page))
            }
            (None, None) => return Ok(Self(None)),
            (None, page) => Ok((Telemetry::builder("leasehold"), page)),
        }
        .and_then(|(setup, page)| match page {
            Some(address) => setup.prometheus(address).start(),
            None => setup.start(),
        });
        started.map(|telemetry| Self(Some(telemetry))).map_err(|error| {
            say::note(&error);
            Exit::Usage
        })
    }

    /// Without telemetry.
    #[must_use]
    pub const fn none() -> Self {
        Self(None)
    }

    /// For the subscriber of this process.
    pub(crate) const fn telemetry(&self) -> Option<&Telemetry> {
        self.0.as_ref()
    }

    /// Has a node tell what happens at it.
    pub(crate) fn observe(&self, node: NodeBuilder) -> NodeBuilder {
        match &self.0 {
            Some(telemetry) => telemetry.observe(node),
            None => node,
        }
    }

    /// Records whether the last attempt to load the crontab has failed.
    pub(crate) fn set_reload_failed(&self, has_failed: bool) {
        if let Some(telemetry) = &self.0 {
            telemetry.set_reload_failed(has_failed);
        }
    }

    /// For the commands under a lease.
    pub(crate) fn commands(&self) -> Commands {
        Commands(self.0.as_ref().and_then(Telemetry::tracer).cloned())
    }

    /// Begins the span of the whole run, below the one that `TRACEPARENT` names; until its end, all that is done on this
    /// thread belongs to it. `None`: it only belongs to that other one, for a run without a foreseeable end has no span.
    pub(crate) fn run(&self, verb: Option<&'static str>) -> Root {
        let [parent, state] = ["TRACEPARENT", "TRACESTATE"].map(|name| env::var(name).unwrap_or_default());
        let asked = TraceContext::parse(&parent).with_tracestate(&state);
        let mut context = below(&asked);
        let tracer = self.0.as_ref().and_then(Telemetry::tracer);
        if let (Some(verb), Some(tracer)) = (verb, tracer) {
            let span = tracer.span_builder(verb).start_with_context(tracer, &context);
            context = context.with_span(span);
        }
        Root { has_span: verb.is_some() && tracer.is_some(), _attached: context.clone().attach(), context }
    }

    /// Waits until the collector has everything, but not for long.
    pub(crate) fn finish(self) {
        if let Some(telemetry) = self.0
            && let Err(error) = telemetry.shutdown_blocking(FLUSH_WITHIN)
        {
            tracing::info!(%error, "telemetry is incomplete");
        }
    }
}

/// The span of a whole run.
pub(crate) struct Root {
    context: Context,
    has_span: bool,
    _attached: ContextGuard,
}

impl Root {
    pub(crate) fn end(self, exit: Exit) {
        if !self.has_span {
            return;
        }
        let span = self.context.span();
        span.set_attribute(KeyValue::new("process.exit.code", i64::from(exit.code())));
        if let Some(kind) = fault(exit) {
            span.set_attribute(KeyValue::new("error.type", kind));
            span.set_status(Status::error(kind));
        }
        span.end();
    }
}

/// What went wrong with the run itself. That another replica holds the lease is nothing wrong; how a command ended stands in
/// its own span.
const fn fault(exit: Exit) -> Option<&'static str> {
    match exit {
        Exit::Unreachable | Exit::Unknown => Some("store-unreachable"),
        Exit::Internal => Some("internal"),
        Exit::Lost(_) => Some("lease-lost"),
        Exit::NotExecutable => Some("not-executable"),
        Exit::NotFound => Some("not-found"),
        _ => None,
    }
}

/// The trace in which this program does what it does, for a message that asks somebody else to do more.
pub(crate) fn here() -> TraceContext {
    trace_of(Context::current().span().span_context())
}

/// Makes spans of commands.
#[derive(Debug, Clone)]
pub(crate) struct Commands(Option<SdkTracer>);

impl Commands {
    /// Notes the beginning of a command.
    pub(crate) fn begin(&self, program: &OsStr, term: &Term) -> Command {
        let noted = self.0.clone().map(|tracer| Noted {
            tracer,
            began: now(),
            // Not its arguments: they are the command's own, and may be secret.
            program: child::shown(program).rsplit('/').next().unwrap_or_default().to_owned(),
            term: term.clone(),
        });
        Command { noted, end: End::Killed }
    }
}

/// A command that runs. Its span is made at its end, with the time at which it began: one that was open for as long as a term
/// would be lost with its process, and what the command itself traces would hang in the air.
pub(crate) struct Command {
    noted: Option<Noted>,
    end: End,
}

/// How a command ended.
#[derive(Clone, Copy)]
enum End {
    /// It was not waited for: its lease was over.
    Killed,
    NotStarted,
    Exited(ChildStatus),
}

struct Noted {
    tracer: SdkTracer,
    began: SystemTime,
    program: String,
    term: Term,
}

impl Command {
    pub(crate) const fn ended(&mut self, status: ChildStatus) {
        self.end = End::Exited(status);
    }

    pub(crate) const fn not_started(&mut self) {
        self.end = End::NotStarted;
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        let Some(Noted { tracer, began, program, term }) = self.noted.take() else { return };
        let mut attributes = vec![
            KeyValue::new("lease", term.name().to_string()),
            KeyValue::new("fence", i64::try_from(term.fence().get()).unwrap_or(i64::MAX)),
            KeyValue::new("process.executable.name", program),
        ];
        let fault = match self.end {
            End::Exited(status) => {
                attributes.push(KeyValue::new("process.exit.code", i64::from(status.code())));
                (status.code() != 0).then(|| status.code().to_string())
            }
            End::Killed => Some("killed".to_owned()),
            End::NotStarted => Some("not-started".to_owned()),
        };
        attributes.extend(fault.clone().map(|kind| KeyValue::new("error.type", kind)));
        let builder = tracer.span_builder("command").with_start_time(began).with_attributes(attributes);
        let mut span = builder.start_with_context(&tracer, &below(term.trace()));
        if let Some(kind) = fault {
            span.set_status(Status::error(kind));
        }
        span.end();
    }
}

/// Below a span of elsewhere, if there is one; else below what surrounds us.
fn below(trace: &TraceContext) -> Context {
    let context: SpanContext = context_of(trace);
    if context.is_valid() { Context::new().with_remote_span_context(context) } else { Context::current() }
}

#[allow(clippy::disallowed_methods, reason = "what people read may use the wall clock")]
fn now() -> SystemTime {
    SystemTime::now()
}
