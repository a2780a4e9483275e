//! A client of etcd's Lock service, with the field numbers of its `rpc.proto` and `v3lock.proto`.

use anyhow::Result;
use http::uri::PathAndQuery;
use prost::Message;
use std::net::SocketAddr;
use tonic::{Request, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

/// Longer than a run, so that the etcd lease needs no renewal.
const SESSION_SECONDS: i64 = 600;

#[derive(Message)]
struct GrantRequest {
    #[prost(int64, tag = "1")]
    ttl: i64,
}

#[derive(Message)]
struct GrantResponse {
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Message)]
struct LockRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct LockResponse {
    #[prost(string, tag = "2")]
    key: String,
}

#[derive(Message)]
struct UnlockRequest {
    #[prost(string, tag = "1")]
    key: String,
}

pub(super) struct EtcdLock {
    channel: Channel,
    lease: i64,
}

impl EtcdLock {
    pub(super) async fn connect(address: SocketAddr) -> Result<Self> {
        let channel = Channel::from_shared(format!("http://{address}"))?.connect().await?;
        let request = GrantRequest { ttl: SESSION_SECONDS };
        let GrantResponse { id } = call(&channel, "/etcdserverpb.Lease/LeaseGrant", request).await?;
        Ok(Self { channel, lease: id })
    }

    /// Returns the key that holds the lock.
    pub(super) async fn lock(&self, name: &str) -> Result<String> {
        let request = LockRequest { name: name.to_owned(), lease: self.lease };
        let LockResponse { key } = call(&self.channel, "/v3lockpb.Lock/Lock", request).await?;
        Ok(key)
    }

    pub(super) async fn unlock(&self, key: String) -> Result<()> {
        call(&self.channel, "/v3lockpb.Lock/Unlock", UnlockRequest { key }).await
    }
}

async fn call<T: Message + Default + 'static>(
    channel: &Channel,
    path: &'static str,
    request: impl Message + 'static,
) -> Result<T> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await?;
    let path = PathAndQuery::from_static(path);
    Ok(client.unary(Request::new(request), path, ProstCodec::default()).await?.into_inner())
}
