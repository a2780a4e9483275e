//! The parts of etcd's API that are used here, with the field numbers of its `rpc.proto` and `kv.proto`. They
//! are not generated, so a build does not need `protoc`. Most unused fields are left out, and each variant of
//! a `oneof` is an optional field, which has the same wire format.

use prost::Message;

/// The lease id of a key that is attached to no etcd lease.
pub(crate) const NO_LEASE: i64 = 0;

/// The request of a unary RPC.
pub(crate) trait Request: Message + Clone + 'static {
    type Response: Message + Default + 'static;
    /// The gRPC path of the method.
    const PATH: &'static str;

    /// Whether the request may be sent again although an earlier attempt may have been carried out.
    fn is_repeatable(&self) -> bool {
        true
    }

    /// Returns the header of an answer, if its raft term is used to detect elections.
    fn header(_: &Self::Response) -> Option<Header> {
        None
    }
}

/// Implements [`Request`] for repeatable requests. Each line has the request, its response, the gRPC path,
/// and optionally the field of the response that [`Request::header`] returns.
macro_rules! requests {
    ($($request:ident -> $response:ty, $path:literal $(, $header:ident)?;)*) => {$(
        impl Request for $request {
            type Response = $response;
            const PATH: &'static str = $path;

            $(fn header(response: &$response) -> Option<Header> {
                response.$header
            })?
        }
    )*};
}

requests! {
    Range -> RangeResponse, "/etcdserverpb.KV/Range", header;
    // A grant is repeatable: a duplicate lease expires unused.
    LeaseGrant -> LeaseGrantResponse, "/etcdserverpb.Lease/LeaseGrant";
    LeaseRevoke -> (), "/etcdserverpb.Lease/LeaseRevoke";
    // This RPC is a stream, but is used here for one request and one answer.
    LeaseKeepAlive -> LeaseKeepAliveResponse, "/etcdserverpb.Lease/LeaseKeepAlive", header;
    LeaseTimeToLive -> LeaseTimeToLiveResponse, "/etcdserverpb.Lease/LeaseTimeToLive";
    Status -> StatusResponse, "/etcdserverpb.Maintenance/Status";
    Authenticate -> AuthenticateResponse, "/etcdserverpb.Auth/Authenticate";
}

impl Request for Txn {
    type Response = TxnResponse;
    const PATH: &'static str = "/etcdserverpb.KV/Txn";

    fn is_repeatable(&self) -> bool {
        self.compare.is_empty() && self.success.iter().all(|operation| operation.range.is_some())
    }

    fn header(response: &TxnResponse) -> Option<Header> {
        response.header
    }
}

/// The gRPC path of the watch stream.
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Header {
    /// The raft term, which rises with each election. A member fills it in after it has served a read or a
    /// write, but before it serves a keep-alive. So the answer to a keep-alive can miss an election.
    #[prost(uint64, tag = "4")]
    pub(crate) raft_term: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(int64, tag = "2")]
    pub(crate) create_revision: i64,
    /// The revision of the key's last change. In an event, that may be its removal.
    #[prost(int64, tag = "3")]
    pub(crate) mod_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) value: Vec<u8>,
    #[prost(int64, tag = "6")]
    pub(crate) lease: i64,
}

/// Reads the keys from `key` (inclusive) to `range_end` (exclusive), or only `key` if `range_end` is empty.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Range {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) range_end: Vec<u8>,
    /// The maximum number of keys; 0 for no limit.
    #[prost(int64, tag = "3")]
    pub(crate) limit: i64,
    /// The revision to read; 0 for the latest.
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) kvs: Vec<KeyValue>,
    /// Whether the range contains more keys than `limit`.
    #[prost(bool, tag = "3")]
    pub(crate) more: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Put {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
    /// The etcd lease to attach the key to; 0 for none.
    #[prost(int64, tag = "3")]
    pub(crate) lease: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Delete {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
}

/// One operation of a transaction. Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Operation {
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<Range>,
    #[prost(message, optional, tag = "2")]
    pub(crate) put: Option<Put>,
    #[prost(message, optional, tag = "3")]
    pub(crate) delete: Option<Delete>,
}

impl Operation {
    pub(crate) fn range(range: Range) -> Self {
        Self { range: Some(range), ..Self::default() }
    }

    pub(crate) fn put(key: String, value: impl Into<Vec<u8>>, lease: i64) -> Self {
        Self { put: Some(Put { key, value: value.into(), lease }), ..Self::default() }
    }

    pub(crate) fn delete(key: String) -> Self {
        Self { delete: Some(Delete { key }), ..Self::default() }
    }
}

/// A condition of a transaction.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Compare {
    /// The operator, a value of etcd's `CompareResult`.
    #[prost(int32, tag = "1")]
    result: i32,
    /// What is compared, a value of etcd's `CompareTarget`.
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(int64, optional, tag = "5")]
    create_revision: Option<i64>,
    #[prost(string, optional, tag = "7")]
    value: Option<String>,
    #[prost(int64, optional, tag = "8")]
    lease: Option<i64>,
}

impl Compare {
    const RESULT_EQUAL: i32 = 0;
    const RESULT_GREATER: i32 = 1;

    const TARGET_CREATE: i32 = 1;
    const TARGET_VALUE: i32 = 3;
    const TARGET_LEASE: i32 = 4;

    /// Requires that the key exists, or that it does not.
    pub(crate) fn exists(key: String, must_exist: bool) -> Self {
        // A key that does not exist has the create revision 0.
        let result = if must_exist { Self::RESULT_GREATER } else { Self::RESULT_EQUAL };
        Self { result, target: Self::TARGET_CREATE, key, create_revision: Some(0), ..Self::default() }
    }

    pub(crate) fn has_lease(key: String, lease: i64) -> Self {
        Self {
            result: Self::RESULT_EQUAL,
            target: Self::TARGET_LEASE,
            key,
            lease: Some(lease),
            ..Self::default()
        }
    }

    pub(crate) fn has_value(key: String, value: &str) -> Self {
        Self {
            result: Self::RESULT_EQUAL,
            target: Self::TARGET_VALUE,
            key,
            value: Some(value.to_owned()),
            ..Self::default()
        }
    }
}

/// A transaction. It runs `success` if all conditions in `compare` hold, and otherwise `failure`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Txn {
    #[prost(message, repeated, tag = "1")]
    pub(crate) compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) success: Vec<Operation>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) failure: Vec<Operation>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(bool, tag = "2")]
    pub(crate) succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub(crate) responses: Vec<OperationResponse>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct OperationResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<RangeResponse>,
}

/// Requests an etcd lease with a ttl in seconds.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseGrant {
    #[prost(int64, tag = "1")]
    pub(crate) ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseGrantResponse {
    #[prost(int64, tag = "2")]
    pub(crate) id: i64,
    #[prost(int64, tag = "3")]
    pub(crate) ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseRevoke {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseKeepAlive {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseKeepAliveResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    /// The new ttl in seconds; 0 if the etcd lease does not exist.
    #[prost(int64, tag = "3")]
    pub(crate) ttl: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseTimeToLive {
    #[prost(int64, tag = "1")]
    pub(crate) id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseTimeToLiveResponse {
    /// The remaining seconds, rounded down; -1 if the etcd lease does not exist.
    #[prost(int64, tag = "3")]
    pub(crate) ttl: i64,
    /// The ttl that the etcd lease was granted with, in seconds.
    #[prost(int64, tag = "4")]
    pub(crate) granted: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Status {}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct StatusResponse {
    #[prost(string, tag = "2")]
    pub(crate) version: String,
    /// The size of the member's database, in bytes.
    #[prost(int64, tag = "3")]
    pub(crate) db_size: i64,
    /// The space quota in bytes; 0 before etcd 3.6.
    #[prost(int64, tag = "12")]
    pub(crate) db_size_quota: i64,
    /// The leader's id; 0 if the member has no leader.
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
    /// The member's errors, which include the alarms of the cluster.
    #[prost(string, repeated, tag = "8")]
    pub(crate) errors: Vec<String>,
}

/// A login. Neither it nor its response implements `Debug`, because both contain secrets.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Authenticate {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) password: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    pub(crate) token: String,
}

/// A request on the watch stream. Exactly one field is set.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Watch {
    #[prost(message, optional, tag = "1")]
    pub(crate) create: Option<WatchCreate>,
    #[prost(message, optional, tag = "2")]
    pub(crate) cancel: Option<WatchCancel>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchCreate {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) range_end: Vec<u8>,
    #[prost(int64, tag = "7")]
    pub(crate) watch_id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchCancel {
    #[prost(int64, tag = "1")]
    pub(crate) watch_id: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchResponse {
    #[prost(int64, tag = "2")]
    pub(crate) watch_id: i64,
    #[prost(bool, tag = "3")]
    pub(crate) created: bool,
    #[prost(bool, tag = "4")]
    pub(crate) canceled: bool,
    /// Positive if the watch has fallen behind a compaction, and has lost changes.
    #[prost(int64, tag = "5")]
    pub(crate) compact_revision: i64,
    #[prost(string, tag = "6")]
    pub(crate) cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<WatchEvent>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchEvent {
    /// The type of the event: 0 for a put, 1 for a delete.
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) kv: Option<KeyValue>,
}

impl WatchEvent {
    /// The `kind` of an event that reports the removal of a key.
    pub(crate) const DELETE: i32 = 1;
}
