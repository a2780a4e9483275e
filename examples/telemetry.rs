//! Traces a handoff between two replicas. It prints the spans, and sends them as one trace to an OTLP collector or to
//! Jaeger, if you name one.
//!
//! `cargo run --example telemetry [http://localhost:4318]`
//!
//! Also needs `leasehold-otel`, `tracing` and `tracing-subscriber`.

use leasehold::{BoxError, Node, Position, Term, handoff::To};
use leasehold_otel::Telemetry;
use std::time::Duration;
use tracing::{Instrument, Level, info_span};
use tracing_subscriber::{
    filter::Targets,
    fmt::{self, format::FmtSpan},
    prelude::*,
};

const WITHIN: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // `Telemetry::from_env` reads the standard OTEL_* variables instead.
    let mut setup = Telemetry::builder("orders");
    if let Some(collector) = std::env::args().nth(1) {
        setup = setup.otlp(collector);
    }
    let telemetry = setup.start()?;
    let of_leasehold = Targets::new().with_target("leasehold", Level::INFO);
    let log = fmt::layer().with_span_events(FmtSpan::CLOSE).with_filter(of_leasehold);
    tracing_subscriber::registry().with(telemetry.layer()).with(log).try_init()?;

    // Two nodes stand in for two processes. The trace context travels through the store either way.
    let store = leasehold::connect("memory:").await?;
    let a = telemetry.observe(Node::builder(store.clone()).replica("a")).start().await?;
    let b = telemetry.observe(Node::builder(store).replica("b")).start().await?;

    let leader = a.election("orders").lead(serve).await?;
    leader.position().wait_for(|position| matches!(position, Position::Leading(_))).await?;
    let _candidate = b.election("orders").lead(serve).await?;

    // The span of the caller becomes the root of the trace.
    let handoff = leader.hand_off(To::Anyone, WITHIN, "a deploy").instrument(info_span!("roll out")).await?;
    println!("handoff: {:?}", handoff.ending);

    // Release first, flush last: a slow collector must not delay the next leader.
    for node in [a, b] {
        println!("stopped: {:?}", node.shutdown(WITHIN).await);
    }
    Ok(telemetry.shutdown(WITHIN).await?)
}

async fn serve(term: Term) {
    println!("{} leads under fence token {}", term.replica(), term.fence());
    term.quiescing().await;
}
