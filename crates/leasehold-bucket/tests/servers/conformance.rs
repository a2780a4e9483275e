//! The contract of a store, on a server that speaks S3 and on a bucket in memory. Both keep no time: it is in the hands of the tests.

mod conditions;
mod removal;
mod requests;
mod witness;

use leasehold_bucket::{BucketDocuments, Config};
use leasehold_core::{
    BoxFuture, DriverStore, LeaseName, ManualClock,
    driver::{Connect, ObservedDriver},
};
use leasehold_testkit::{
    conformance::{Observing, Passing, Subject},
    s3::S3,
};
use object_store::{ObjectStoreExt, memory::InMemory, path::Path};
use std::{sync::Arc, time::Duration};
use witness::Witness;

/// What no program of ours would write.
const DAMAGE: &str = "fence=-1";
const POLL: Duration = Duration::from_millis(20);

mod s3 {
    use super::*;

    leasehold_testkit::conformance!(fresh);

    async fn fresh() -> Subject {
        let server = Arc::new(S3::start().await.unwrap());
        let config = Config::parse(&server.address()).unwrap().with_poll(POLL).unwrap();
        let open = async || BucketDocuments::connect(&config).await.unwrap();
        let (one, other, damaged) = (open().await, open().await, server.clone());
        let damage = move |name| {
            damaged.ask("PUT", &format!("/leasehold/lease/{name}"), DAMAGE).unwrap();
            Box::pin(std::future::ready(())) as BoxFuture<'static, ()>
        };
        subject(one, other).damaged_by(damage).keeping(server)
    }
}

mod memory {
    use super::*;

    leasehold_testkit::conformance!(fresh);

    async fn fresh() -> Subject {
        let store = Arc::new(InMemory::new());
        let config = Config::of("memory").unwrap().with_poll(POLL).unwrap();
        let open = async || BucketDocuments::on(store.clone(), &config).await.unwrap();
        let (one, other, damaged) = (open().await, open().await, store.clone());
        subject(one, other).damaged_by(move |name: LeaseName| {
            let damaged = damaged.clone();
            Box::pin(async move {
                let path = Path::from(format!("leasehold/lease/{name}"));
                damaged.put(&path, DAMAGE.into()).await.unwrap();
            })
        })
    }
}

/// Each write is sent twice, and the answer to the first one is lost: all but the first find that their condition does not hold any more.
mod repeated {
    use super::*;

    leasehold_testkit::conformance!(fresh);

    async fn fresh() -> Subject {
        let store = Arc::new(Witness::repeating());
        let config = Config::of("memory").unwrap().with_poll(POLL).unwrap();
        let open = async || BucketDocuments::on(store.clone(), &config).await.unwrap();
        subject(open().await, open().await)
    }
}

fn subject(one: BucketDocuments, other: BucketDocuments) -> Subject {
    let clock = ManualClock::default();
    let store = |documents| DriverStore::on(ObservedDriver::with_clock(documents, Arc::new(clock.clone())));
    let (one, other) = (store(one), store(other));
    let time = Time(Observing::by(clock, [one.clone(), other.clone()]));
    Subject::new(Arc::new(one), Arc::new(other), time)
}

/// Time as those see it who watch, and for the service, which tells it in whole seconds.
#[derive(Debug)]
struct Time(Observing<BucketDocuments>);

impl Passing for Time {
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.pass(duration).await;
            if duration < Duration::from_secs(1) {
                tokio::time::sleep(Duration::from_millis(1_100)).await;
            }
        })
    }

    fn is_real(&self) -> bool {
        false
    }
}
