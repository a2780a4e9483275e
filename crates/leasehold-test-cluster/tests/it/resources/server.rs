//! A server outside of the replicas, with a list and a mark for each lease. Its writes are slow, outlive their
//! senders, and sometimes lose their answers.

use crate::MS;
use leasehold::{
    BoxError, Fence, FencedError, LeaseName, ReplicaId,
    resource::{Access, Resource},
    store::fenced::compare,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio::{runtime::Handle, time::sleep};

/// A planted bug of the adapter.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flaw {
    DoesNotRaise,
    DoesNotSettle,
}

#[derive(Default)]
struct List {
    mark: Option<Fence>,
    void_requests: BTreeSet<(Fence, u64)>,
    records: Vec<usize>,
}

impl List {
    fn raise(&mut self, fence: Fence) -> Result<(), FencedError> {
        compare(self.mark, fence).map(|()| self.mark = Some(fence))
    }
}

pub(super) struct Server {
    runtime: Handle,
    flaw: Option<Flaw>,
    lists: Mutex<BTreeMap<LeaseName, List>>,
    cut_off: Mutex<Option<String>>,
}

impl Server {
    pub(super) fn start(flaw: Option<Flaw>) -> Arc<Self> {
        Arc::new(Self {
            runtime: Handle::current(),
            flaw,
            lists: Mutex::default(),
            cut_off: Mutex::default(),
        })
    }

    pub(super) fn client(self: &Arc<Self>, replica: &ReplicaId) -> Client {
        Client { server: self.clone(), replica: replica.to_string() }
    }

    /// Cuts off this replica in place of the former one.
    pub(super) fn cut_off(&self, replica: String) {
        *self.cut_off.lock().unwrap() = Some(replica);
    }

    pub(super) fn lengths(&self) -> BTreeMap<LeaseName, usize> {
        self.lists.lock().unwrap().iter().map(|(lease, list)| (lease.clone(), list.records.len())).collect()
    }

    /// Each record is the length that its writer has read.
    pub(super) fn check(&self) -> Result<(), BoxError> {
        for (lease, List { records, .. }) in &*self.lists.lock().unwrap() {
            if !records.iter().copied().eq(0..records.len()) {
                return Err(format!("I34: {lease} has {records:?}").into());
            }
        }
        Ok(())
    }

    fn with<T>(&self, lease: &LeaseName, change: impl FnOnce(&mut List) -> T) -> T {
        change(self.lists.lock().unwrap().entry(lease.clone()).or_default())
    }
}

#[derive(Clone)]
pub(super) struct Client {
    server: Arc<Server>,
    replica: String,
}

impl Resource for Client {
    type Handle = OpenedList;

    async fn open(&self, access: Access) -> Result<OpenedList, FencedError> {
        self.probe().await?;
        if self.server.flaw != Some(Flaw::DoesNotRaise) {
            self.server.with(&access.mark().lease, |list| list.raise(access.fence()))?;
        }
        Ok(OpenedList { client: self.clone(), access })
    }

    async fn settle(&self, access: &Access, request: u64) -> Result<(), FencedError> {
        self.probe().await?;
        if self.server.flaw != Some(Flaw::DoesNotSettle) {
            self.server
                .with(&access.mark().lease, |list| list.void_requests.insert((access.fence(), request)));
        }
        Ok(())
    }

    async fn probe(&self) -> Result<(), FencedError> {
        sleep(20 * MS).await;
        if self.server.cut_off.lock().unwrap().as_ref().is_some_and(|name| self.replica.starts_with(name)) {
            return Err(FencedError::unknown("no route to host"));
        }
        Ok(())
    }
}

pub(super) struct OpenedList {
    client: Client,
    access: Access,
}

impl OpenedList {
    pub(super) async fn count(&self) -> Result<usize, FencedError> {
        self.access.request().await?;
        Ok(self.client.server.with(&self.access.mark().lease, |list| list.records.len()))
    }

    pub(super) async fn append(&self, record: usize) -> Result<(), FencedError> {
        let request = self.access.request().await?;
        let number = request.number();
        let fence = self.access.fence();
        let lease = self.access.mark().lease.clone();
        let server = self.client.server.clone();
        let apply = async move {
            sleep(rand::random_range(20..1500) * MS).await;
            server.with(&lease, |list| {
                if list.void_requests.contains(&(fence, number)) {
                    return Err(FencedError::failed("the request is void"));
                }
                list.raise(fence).map(|()| list.records.push(record))
            })
        };
        let write = async {
            let answer = self.client.server.runtime.spawn(apply);
            if rand::random_ratio(1, 10) {
                return Err(FencedError::unknown("connection reset"));
            }
            answer.await.map_err(FencedError::unknown)?
        };
        request.send(write).await
    }
}
