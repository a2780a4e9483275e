//! The log: what `tracing` reports, on standard error.

use crate::{background_writer, escape};
use leasehold_core::Finding;
use leasehold_otel::Telemetry;
use std::{
    fmt::Display,
    io::{self, IsTerminal, Write},
    sync::OnceLock,
};
use tracing::{Dispatch, Subscriber};
use tracing_subscriber::{
    Layer,
    field::RecordFields,
    filter::{LevelFilter, Targets},
    fmt::{
        FormatFields,
        format::{DefaultFields, Writer},
    },
    layer::SubscriberExt,
    registry::LookupSpan,
    util::SubscriberInitExt,
};

/// The options of the log.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Wanted {
    /// The minimum level of messages on stderr.
    #[arg(long = "log", global = true, value_name = "LEVEL", default_value = "warn")]
    pub level: Level,

    /// The format of messages on stderr.
    #[arg(long = "log-format", global = true, value_name = "FORMAT", default_value = "text")]
    pub format: Format,

    /// Whether to colour messages.
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub color: Color,
}

/// The minimum level of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Level {
    /// None.
    Off,
    /// Failures.
    Error,
    /// Dangers to a lease.
    Warn,
    /// Acquisitions, releases, losses.
    Info,
    /// Each renewal.
    Debug,
    /// Everything.
    Trace,
}

/// When to colour messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Color {
    /// When stderr is a terminal, `NO_COLOR` is not set and `TERM` is not `dumb`.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// The format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Lines for people.
    Text,
    /// One JSON object a line, the program's own sentences too.
    Json,
}

impl Level {
    const fn filter(self) -> LevelFilter {
        match self {
            Self::Off => LevelFilter::OFF,
            Self::Error => LevelFilter::ERROR,
            Self::Warn => LevelFilter::WARN,
            Self::Info => LevelFilter::INFO,
            Self::Debug => LevelFilter::DEBUG,
            Self::Trace => LevelFilter::TRACE,
        }
    }
}

/// Writes the program's own messages to a JSON log, whatever its level.
static JSON_DISPATCH: OnceLock<Dispatch> = OnceLock::new();

/// Which *findings*, the warnings about a store's settings, are logged when the store is opened. At the level
/// `info` or a more verbose one, all are logged regardless.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Findings {
    None,
    Dangers,
    All,
}

/// Installs the global subscriber, which also exports spans to `telemetry`. Later calls do not replace it.
///
/// Set `findings` to log warnings about store settings that endanger leases. This is meant for subcommands
/// that hold leases. Other subcommands would repeat the warnings on every invocation, and `doctor` prints
/// them itself.
pub fn start(options: Wanted, findings: bool, telemetry: Option<&Telemetry>) {
    let findings = if findings { Findings::All } else { Findings::None };
    let is_daemon = false;
    start_with(options, findings, telemetry, is_daemon);
}

/// Like [`start`], with a finer choice of findings. `is_daemon` says whether the subcommand runs until it is
/// stopped.
pub(crate) fn start_with(
    options: Wanted,
    findings: Findings,
    telemetry: Option<&Telemetry>,
    is_daemon: bool,
) {
    let mut filter = target_filter(options.level, findings);
    if telemetry.is_some() && !is_daemon && options.level < Level::Info {
        // Cron mails whatever a job writes to stderr, so a short run does not warn of an unreachable
        // collector.
        filter = filter.with_target("leasehold_otel", LevelFilter::OFF);
    }

    if options.format == Format::Json {
        let dispatch =
            tracing_subscriber::registry().with(stderr_layer(options).with_filter(LevelFilter::WARN));
        JSON_DISPATCH.set(dispatch.into()).ok();
    }
    let result = match telemetry {
        None => tracing_subscriber::registry().with(filter).with(stderr_layer(options)).try_init(),
        // Spans are exported at any log level.
        Some(telemetry) => tracing_subscriber::registry()
            .with(telemetry.layer())
            .with(stderr_layer(options).with_filter(filter))
            .try_init(),
    };
    // This fails only if the log was already started.
    result.ok();
}

/// Returns the filter for `level`, without noisy dependencies and unwanted findings.
fn target_filter(level: Level, findings: Findings) -> Targets {
    // Silence ractor, which logs every lifecycle step and reports deliberate stops as errors. The leasehold
    // library logs the relevant events itself.
    let mut filter = Targets::new().with_default(level.filter()).with_target("ractor", LevelFilter::OFF);
    // Our own errors already include the messages of the Kubernetes client.
    filter = filter.with_target("kube_client", LevelFilter::OFF);
    if level < Level::Debug {
        filter = filter.with_target("zookeeper_client", LevelFilter::OFF);
    }

    if findings == Findings::Dangers {
        filter = filter.with_target(Finding::DANGER_LOG_TARGET, level.filter());
    }
    if findings != Findings::All && level < Level::Info {
        filter = filter.with_target(Finding::LOG_TARGET, LevelFilter::OFF);
    }
    filter
}

/// Returns the layer that formats events and writes them to standard error.
fn stderr_layer<S>(options: Wanted) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(move || Stderr { format: options.format });
    match options.format {
        Format::Text => layer.fmt_fields(EscapedFields).with_ansi(use_color(options.color)).boxed(),
        Format::Json => layer.json().flatten_event(true).boxed(),
    }
}

/// Logs a user-facing message if the log format is JSON. Returns `false` otherwise, in which case the caller
/// must print the message itself.
#[must_use]
pub fn takes(text: &dyn Display) -> bool {
    let Some(dispatch) = JSON_DISPATCH.get() else { return false };
    tracing::dispatcher::with_default(dispatch, || tracing::warn!(target: "leasehold", "{text}"));
    true
}

fn use_color(color: Color) -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    match color {
        Color::Always => true,
        Color::Never => false,
        Color::Auto => {
            io::stderr().is_terminal()
                && !is_set("NO_COLOR")
                && std::env::var_os("TERM").is_some_and(|term| !term.is_empty() && term != "dumb")
        }
    }
}

/// Escapes the fields of the text log. The whole line cannot be escaped, because it contains colour codes.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::line(&text))
    }
}

/// Queues log lines for standard error without blocking or failing. JSON is escaped here, whereas text has
/// already been escaped by [`EscapedFields`].
struct Stderr {
    format: Format,
}

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        background_writer::stderr().put(match self.format {
            Format::Text => line.to_vec(),
            Format::Json => escape::lines(&String::from_utf8_lossy(line)).into_bytes(),
        });
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
