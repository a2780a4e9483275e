//! Chooses among the addresses of one name.
//!
//! The kernel of a frozen server still accepts connections, so an open connection does not show that its address
//! is any good. The rule is therefore: after a connection was doubted, its address is tried last. So is
//! one that another address has overtaken.
//!
//! The rule does not cover the nodes of a Redis Cluster, or servers behind an HTTP proxy, which other code dials.

use crate::lookup::{lookup, try_last};
use leasehold_core::internal::{link::first_ok, sync::lock};
use std::{
    collections::BTreeMap,
    io, mem,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

/// The delay before the next address is tried in parallel, as in Happy Eyeballs.
const HEAD_START: Duration = Duration::from_millis(300);

/// Opens a connection and those that replace it, and remembers which address they have reached. Clones share that.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    /// For each name, the address of the latest connection, unless that has been doubted.
    reached: Arc<Mutex<BTreeMap<String, SocketAddr>>>,
}

impl Dialer {
    /// Looks up `host`, and returns the first connection that `open` makes to one of its addresses. The next
    /// address is tried when one has failed, or has been silent for 300 ms. The second argument of `open` says
    /// whether the name has other addresses.
    ///
    /// # Errors
    /// The error of the lookup. If all addresses fail, the first error for which `is_refusal` is true, or else
    /// the last.
    pub async fn connect<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
        &self,
        host: &str,
        port: u16,
        is_refusal: fn(&E) -> bool,
        open: impl Fn(SocketAddr, bool) -> F,
    ) -> Result<T, E> {
        let mut addresses = lookup(host, port).await?;
        move_other_family_second(&mut addresses);

        let open = &open;
        let has_others = addresses.len() > 1;
        let mut attempts = Vec::new();
        for &address in &addresses {
            attempts
                .push(async move { open(address, has_others).await.map(|connection| (connection, address)) });
        }
        let Some(result) = first_ok(HEAD_START, attempts, is_refusal).await else {
            return Err(
                io::Error::new(io::ErrorKind::AddrNotAvailable, "the host name has no address").into()
            );
        };
        let (connection, address) = result?;
        for overtaken in addresses.into_iter().take_while(|earlier| *earlier != address) {
            try_last(host, overtaken);
        }
        lock(&self.reached).insert(host.to_owned(), address);
        Ok(connection)
    }

    /// Makes this process try the address of the latest connection after the other addresses of its name. Call
    /// this before that connection is replaced. Does nothing if there has been none since the last call.
    ///
    /// The connection is not closed, and the address is still tried, because its server may only be slow.
    pub fn doubt(&self) {
        let reached = mem::take(&mut *lock(&self.reached));
        for (host, address) in reached {
            try_last(&host, address);
        }
    }
}

/// Moves the first address of the other address family to the second place, and keeps the order of the rest.
/// If one address family is unreachable, a connection is then delayed by only one [`HEAD_START`].
fn move_other_family_second(addresses: &mut [SocketAddr]) {
    let Some(first) = addresses.first() else { return };
    if let Some(index) = addresses.iter().position(|address| address.is_ipv4() != first.is_ipv4()) {
        addresses[1..=index].rotate_right(1);
    }
}
