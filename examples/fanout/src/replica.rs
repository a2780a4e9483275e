//! The process of one replica.

use super::{
    args::{Args, Part},
    endpoint::Endpoint,
    report::{Report, report},
    service,
    upstream::Upstream,
};
use leasehold::{
    Node, Stopped,
    observe::{Event, Happening, LostCause, WorkerOutcome},
};
use leasehold_examples_common::{hold::Hold, process::obey};
use std::{
    error::Error,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
};

/// Serves, and campaigns for the lead, until SIGTERM or SIGINT; or until its parent is gone.
pub async fn live(args: Args, part: Part) -> ExitCode {
    match act(args, part).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(Report::Trouble { what: error.to_string() });
            ExitCode::FAILURE
        }
    }
}

async fn act(args: Args, part: Part) -> Result<(), Box<dyn Error + Send + Sync>> {
    let hold = Arc::new(Hold::default());
    obey(Arc::clone(&hold));
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);

    let clients = Endpoint::open(&part.journal)?;
    let (last, router) = (clients.last(), clients.clone().router());
    let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
    let addr = listener.local_addr()?;
    tokio::spawn(async move { axum::serve(listener, router).await });
    report(Report::Listening { addr, last });

    let store = leasehold::connect(args.store.as_deref().unwrap_or_default()).await?;
    let node = Node::builder(store).replica(&part.replica).observe(told()).start().await?;
    let upstream = Upstream::new(part.upstream, hold);
    let (network, _election) = service::campaign(&node, args.ttl, upstream.clone()).await?;
    tokio::select! {
        failed = service::relay(&network, upstream, clients) => failed?,
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
    match node.shutdown(Duration::from_secs(5)).await {
        Stopped::Clean => Ok(()),
        _ => Err("the node did not end in order".into()),
    }
}

/// Tells the parent when a term has begun, and when its work has ended, and why.
fn told() -> impl Fn(&Event) + Send + Sync {
    let cause: Mutex<Option<LostCause>> = Mutex::default();
    move |event| {
        let mut cause = cause.lock().unwrap_or_else(PoisonError::into_inner);
        match (&event.what, event.fence) {
            (Happening::Acquired { predecessor, .. }, Some(fence)) => {
                report(Report::Leading { fence, predecessor: predecessor.end_reason().to_string() });
            }
            (Happening::Lost { cause: why }, _) => *cause = Some(why.clone()),
            (Happening::WorkerEnded { outcome }, Some(fence)) => {
                let cause = cause.take().filter(|cause| !cause.is_voluntary());
                let how = match (&cause, outcome) {
                    (Some(cause), _) => cause.to_string(),
                    (None, WorkerOutcome::Finished) => {
                        "asked to leave, and ready to release the lease".to_owned()
                    }
                    (None, WorkerOutcome::Failed(why)) => why.to_string(),
                    (None, outcome) => outcome.as_str().to_owned(),
                };
                report(Report::Ended { fence, how, lost: cause.is_some() });
            }
            _ => {}
        }
    }
}
