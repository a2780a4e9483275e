//! A server that keeps a list and a mark for each lease. Its writes are slow, and outlive their callers.

use crate::actors::stage::MS;
use leasehold::{
    Fence, FencedError,
    resource::{Access, Resource},
};
use leasehold_core::fenced::compare;
use std::{
    collections::{HashMap, HashSet},
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

/// The state of one client's way to the device.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Fault {
    #[default]
    None,
    Refuses,
    Silent,
    Slow(Duration),
    LosesAnswers,
    /// Our own steps fail at once, and probes succeed.
    Denies,
    /// Requests wait for a connection, and only a probe learns why there is none.
    Full,
}

#[derive(Default)]
struct List {
    mark: Option<Fence>,
    records: Vec<usize>,
    pending: HashSet<(Fence, u64)>,
}

impl List {
    fn admit(&mut self, fence: Fence) -> Result<(), FencedError> {
        compare(self.mark, fence)?;
        self.mark = Some(fence);
        Ok(())
    }
}

#[derive(Clone, Default)]
pub(super) struct Device {
    lists: Arc<Mutex<HashMap<String, List>>>,
    fault: Arc<Mutex<Fault>>,
}

impl Device {
    /// Returns a client with faults of its own.
    pub(super) fn new_client(&self) -> Self {
        Self { lists: self.lists.clone(), fault: Arc::default() }
    }

    pub(super) fn set_fault(&self, fault: Fault) {
        *self.fault.lock().unwrap() = fault;
    }

    pub(super) fn set_mark(&self, lease: &str, mark: u64) {
        self.with(lease, |list| list.mark = Fence::new(mark).ok());
    }

    pub(super) fn records(&self, lease: &str) -> Vec<usize> {
        self.with(lease, |list| list.records.clone())
    }

    fn with<T>(&self, lease: impl AsRef<str>, change: impl FnOnce(&mut List) -> T) -> T {
        change(self.lists.lock().unwrap().entry(lease.as_ref().to_owned()).or_default())
    }

    fn fault(&self) -> Fault {
        *self.fault.lock().unwrap()
    }

    fn begin(&self, access: &Access) -> Result<(), FencedError> {
        let is_denied = self.fault() == Fault::Denies;
        access.own_step(if is_denied { Err(FencedError::failed("permission denied")) } else { Ok(()) })
    }

    async fn reach(&self) -> Result<(), FencedError> {
        match self.fault() {
            Fault::Refuses => return Err(FencedError::unknown("connection refused")),
            Fault::Silent | Fault::Full => pending().await,
            Fault::Slow(latency) => sleep(latency).await,
            Fault::None | Fault::LosesAnswers | Fault::Denies => sleep(MS).await,
        }
        Ok(())
    }
}

impl Resource for Device {
    type Handle = Opened;

    async fn open(&self, access: Access) -> Result<Opened, FencedError> {
        self.reach().await?;
        self.begin(&access)?;
        self.with(&access.mark().lease, |list| list.admit(access.fence()))?;
        Ok(Opened { device: self.clone(), access })
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        self.reach().await?;
        if self.with(&access.mark().lease, |list| list.pending.contains(&(access.fence(), request))) {
            return Err(FencedError::unknown("the write still runs"));
        }
        Ok(())
    }

    async fn probe(&self) -> Result<(), FencedError> {
        if self.fault() == Fault::Full {
            return Err(FencedError::unknown("too many connections"));
        }
        self.reach().await
    }
}

pub(super) struct Opened {
    device: Device,
    access: Access,
}

impl Opened {
    pub(super) async fn count(&self) -> Result<usize, FencedError> {
        self.access.request().await?;
        self.device.begin(&self.access)?;
        self.access.retry(|| self.device.reach()).await?;
        Ok(self.device.with(&self.access.mark().lease, |list| list.records.len()))
    }

    pub(super) async fn append(&self, record: usize) -> Result<(), FencedError> {
        let request = self.access.request().await?;
        let fence = self.access.fence();
        let id = (fence, request.number());
        let lease = self.access.mark().lease.clone();
        let device = self.device.clone();
        let write = async {
            device.reach().await?;
            device.with(&lease, |list| list.pending.insert(id));
            let answer = tokio::spawn(async move {
                sleep(300 * MS).await;
                device.with(&lease, |list| {
                    list.pending.remove(&id);
                    list.admit(fence).map(|()| list.records.push(record))
                })
            });
            if self.device.fault() == Fault::LosesAnswers {
                return Err(FencedError::unknown("connection reset"));
            }
            answer.await.unwrap()
        };
        request.send(write).await
    }
}
