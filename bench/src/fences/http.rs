//! Requests through the layer of a service, without a network.

use super::mark;
use crate::table::{Figure::Time, Table, median};
use http::{HeaderMap, Method, Request, Response};
use leasehold::{
    Fence,
    store::{BootClock, Clock},
};
use leasehold_fence::http::{FenceLayer, InProcess, headers};
use std::{convert::Infallible, time::Duration};
use tower::{Layer, Service, ServiceExt, service_fn};

const ROUNDS: usize = 9;
const REQUESTS: u32 = 20_000;

pub(super) async fn run(table: &mut Table) -> anyhow::Result<()> {
    let mark = mark()?;
    let (headers, _) = headers(&mark.lease, &Fence::FIRST)?;
    let bare = service_fn(async |_: Request<()>| Ok::<_, Infallible>(Response::new(())));
    let fenced = FenceLayer::new(mark, InProcess::default()).layer(bare);
    let (mut through, mut without) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        through.push(timed(fenced.clone(), &headers).await?);
        without.push(timed(bare, &headers).await?);
    }
    let [through, without] = [through, without].map(|mut rounds| median(&mut rounds) / REQUESTS);
    table.figure("what the HTTP fence adds", Time(through.saturating_sub(without)));
    Ok(())
}

async fn timed<S>(service: S, headers: &HeaderMap) -> anyhow::Result<Duration>
where
    S: Service<Request<()>, Error = Infallible> + Clone,
{
    let begun = BootClock.now();
    for _ in 0..REQUESTS {
        let mut request = Request::new(());
        *request.method_mut() = Method::PUT;
        request.headers_mut().clone_from(headers);
        service.clone().oneshot(request).await?;
    }
    Ok(BootClock.now().since(begun))
}
