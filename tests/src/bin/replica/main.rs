//! `replica`: a small program on leasehold's public API, which tests pause, kill and observe.
//!
//! It prints a JSON line for each event, and reads one order per line from standard input. It exits when that input ends.
//! SIGTERM and SIGINT shut its node down.

mod cast;
mod duties;
mod slots;
mod voice;
mod work;

use cast::{Cast, Mode};
use clap::Parser as _;
use duties::Duties;
use leasehold::{BoxError, Node, Stopped, observe::Happening, shutdown::Signals};
use leasehold_tests::{Order, What};
use std::{process::ExitCode, sync::Arc};
use tokio::{
    runtime::{Handle, Runtime},
    sync::mpsc,
    task::JoinHandle,
};
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    layer::SubscriberExt,
    util::SubscriberInitExt,
};
use voice::say;

fn main() -> ExitCode {
    let cast = Cast::parse();
    // Tests search the log for secrets.
    let filter = Targets::new().with_default(LevelFilter::DEBUG).with_target("ractor", LevelFilter::OFF);
    let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(std::io::stderr);
    tracing_subscriber::registry().with(filter).with(lines).init();
    match play(cast) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(None, What::Failed { error: full(&*error) });
            eprintln!("replica: {}", full(&*error));
            ExitCode::FAILURE
        }
    }
}

/// An error with its causes, as a program should print it.
fn full(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

/// Why the node's main task returned.
enum Ending {
    Stopped,
    /// Drop the runtime, but keep the process running.
    DropRuntime,
}

fn play(cast: Cast) -> Result<(), BoxError> {
    let threads = if cast.one_thread { 1 } else { 2 };
    let runtime: Runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    let apart = match cast.renew_apart {
        true => Some(tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?),
        false => None,
    };
    let renew_on = apart.as_ref().map(|apart| apart.handle().clone());
    let (duties, orders) = Duties::take_up(cast);
    // Spawned on a worker thread, so that blocking that thread also blocks the renewals.
    let life = runtime.spawn(live(Arc::new(duties), renew_on, orders));
    match runtime.block_on(life)?? {
        Ending::Stopped => Ok(()),
        Ending::DropRuntime => {
            runtime.shutdown_background();
            say(None, What::RuntimeDropped);
            loop {
                std::thread::park(); // Until the end of the orders ends the process.
            }
        }
    }
}

async fn live(
    duties: Arc<Duties>,
    renew_on: Option<Handle>,
    mut orders: mpsc::UnboundedReceiver<Order>,
) -> Result<Ending, BoxError> {
    let cast = &duties.cast;
    let store = match &renew_on {
        Some(runtime) => leasehold::connect_on(runtime, &cast.store).await?,
        None => leasehold::connect(&cast.store).await?,
    };
    let store = if cast.patient { leasehold_tests::patient(store) } else { store };
    let observing = duties.clone();
    let mut builder = Node::builder(store).replica(cast.replica.as_str()).observe(move |event| {
        voice::on_event(event);
        if let Happening::Handoff { step, .. } = &event.what {
            observing.pass(step.as_str());
        }
    });
    if let Some(runtime) = renew_on {
        builder = builder.renew_on(runtime);
    }
    let node = builder.start().await?;
    let mut signals = Signals::install()?;
    say(None, What::Ready);
    let mut owner = Some(match cast.mode {
        Mode::Elect => tokio::spawn(elect(node.clone(), duties.clone())),
        Mode::Hold | Mode::Try => tokio::spawn(hold(node.clone(), duties.clone())),
        Mode::Schedule => tokio::spawn(slots::run(node.clone(), duties.clone())),
    });
    loop {
        tokio::select! {
            () = signals.wait() => break,
            ended = join_owner(&mut owner) => ended?,
            order = orders.recv() => match order {
                Some(Order::Abandon) => {
                    if let Some(owner) = owner.take() {
                        owner.abort();
                        let _ = owner.await;
                    }
                }
                // The node is dropped with the runtime, without a shutdown.
                Some(Order::DropRuntime) => {
                    std::mem::forget(node);
                    return Ok(Ending::DropRuntime);
                }
                _ => break,
            }
        }
    }
    let stopped = node.shutdown(cast.within.into()).await;
    let how = match stopped {
        Stopped::Clean => "clean",
        Stopped::Unconfirmed => "unconfirmed",
        Stopped::Killed => "killed",
        _ => "otherwise",
    };
    say(None, What::Stopped { how: how.into() });
    Ok(Ending::Stopped)
}

/// Waits for the end of the owner's task. Never resolves if there is no such task.
async fn join_owner(owner: &mut Option<JoinHandle<Result<(), BoxError>>>) -> Result<(), BoxError> {
    match owner {
        Some(task) => {
            let result = task.await;
            *owner = None;
            result?
        }
        None => std::future::pending().await,
    }
}

async fn elect(node: Node, duties: Arc<Duties>) -> Result<(), BoxError> {
    let cast = &duties.cast;
    let doing = duties.clone();
    let mut election = node
        .election(cast.lease.as_str())
        .ttl(cast.ttl.into())
        .crash_witness(cast.crash_witness)
        .renew_every(cast.renew_every())
        .join_within(cast.join_within())
        .margin(cast.margin())
        .abort_on_overrun(cast.abort_on_overrun)
        .lead(move |term| work::lead(term, doing.clone()))
        .await?;
    if cast.declines {
        election.decline("told to");
        say(None, What::Declines);
    }
    while let Some(stood) = election.standings().next().await {
        voice::on_standing(&stood);
    }
    Ok(())
}

async fn hold(node: Node, duties: Arc<Duties>) -> Result<(), BoxError> {
    let cast = &duties.cast;
    let mut lease = node
        .lease(cast.lease.as_str())
        .ttl(cast.ttl.into())
        .renew_every(cast.renew_every())
        .join_within(cast.join_within())
        .crash_witness(cast.crash_witness);
    if cast.mode == Mode::Try {
        lease = lease.try_once();
    }
    let doing = duties.clone();
    match lease.hold(move |term| work::lead(term, doing)).await {
        Ok(finished) => {
            voice::on_finished(&finished);
            Ok(())
        }
        Err(leasehold::HoldError::Failed { held, error, .. }) => {
            voice::on_finished(&held);
            Err(error.to_string().into())
        }
        Err(error) => {
            say(None, What::NotHeld { error: full(&error) });
            Ok(())
        }
    }
}
