//! Reads one sentinel's view of the primary, and combines the views of all sentinels.

use crate::client::Connection;
use leasehold_core::driver::address::Host;
use redis::{FromRedisValue, RedisError};
use std::collections::HashMap;

/// One sentinel's view of the primary.
pub(super) struct View {
    /// The configuration epoch, which rises with each failover. The view with the highest epoch wins.
    epoch: u64,
    /// The primary's address; `None` if the sentinel has promoted a replica, and the query for its address
    /// failed, for example for lack of permission.
    primary: Option<Host>,
    /// Whether the sentinel flags the primary as `s_down` or `o_down`.
    is_down: bool,
    /// Whether the sentinel may have promoted a replica, and does not know the result yet.
    is_promoting: bool,
    /// The number of sentinels that this one knows, including itself.
    pub(super) sentinel_count: usize,
    /// Whether the sentinel knows of a replica that could be promoted, now or later.
    pub(super) knows_replicas: bool,
}

/// What the sentinels say about a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// No sentinel that answers knows of a failover. Others may.
    Primary,
    /// Another server has been promoted.
    Replaced,
    /// A failover is in progress, and its result is not known yet.
    Undecided,
}

impl View {
    /// Queries a sentinel, and returns `None` if it does not know `name`. The user needs permission only for
    /// `SENTINEL MASTERS`.
    pub(super) async fn fetch(sentinel: &mut Connection, name: &str) -> Result<Option<Self>, RedisError> {
        let masters = sentinel.execute(&redis::cmd("SENTINEL").arg("MASTERS").into()).await?;
        let masters = Vec::<HashMap<String, String>>::from_redis_value(masters)?;
        let Some(fields) =
            masters.iter().find(|master| master.get("name").is_some_and(|value| value == name))
        else {
            return Ok(None);
        };

        let field = |name| fields.get(name).map_or("", String::as_str);
        let mut view = Self {
            epoch: field("config-epoch").parse().unwrap_or(0),
            primary: field("port").parse().ok().map(|port| Host { name: field("ip").to_owned(), port }),
            is_down: field("flags").contains("_down"),
            is_promoting: false,
            sentinel_count: field("num-other-sentinels").parse::<usize>().unwrap_or(0).saturating_add(1),
            knows_replicas: field("num-slaves") != "0",
        };

        match field("failover-state") {
            // `wait_start` does not count as a failover: the sentinel has not been elected to lead one, and
            // never will be if it is cut off from the others.
            "" | "wait_start" => {}
            // `SENTINEL MASTERS` shows the new epoch with the old address until all replicas follow the new
            // primary, which can take minutes. So the new address is requested separately.
            "reconf_slaves" | "update_config" => {
                let answer = sentinel
                    .execute(&redis::cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name).into())
                    .await;
                let address = answer.ok().and_then(|value| FromRedisValue::from_redis_value(value).ok());
                view.primary = address.map(|(name, port)| Host { name, port });
                view.is_down = false;
            }
            // In the remaining states, the sentinel is selecting or promoting a replica.
            _ => view.is_promoting = true,
        }
        Ok(Some(view))
    }

    /// Whether the sentinel is about to replace the primary of the highest epoch in `views`. One that has an
    /// older epoch means an older primary.
    pub(super) fn suspects_primary(&self, views: &[&Self]) -> bool {
        self.is_down && views.iter().all(|view| view.epoch <= self.epoch)
    }
}

fn newest_views<'a>(views: &[&'a View]) -> impl Iterator<Item = &'a View> {
    let epoch = views.iter().map(|view| view.epoch).max();
    views.iter().copied().filter(move |view| Some(view.epoch) == epoch)
}

/// Returns the addresses of the primary, unless it is down. Sentinels may know it by different names.
pub(super) fn reachable_primaries(views: &[&View]) -> Vec<Host> {
    let mut primaries: Vec<_> =
        newest_views(views).filter(|view| !view.is_down).filter_map(|view| view.primary.clone()).collect();
    primaries.sort();
    primaries.dedup();
    primaries
}

/// Decides from the views with the highest epoch whether `server` is still the primary. A promotion in any
/// view, even an older one, leaves that undecided.
pub(super) fn role_of(views: &[&View], server: &Host) -> Role {
    let primaries = || newest_views(views).filter_map(|view| view.primary.as_ref());
    if views.is_empty() {
        Role::Primary
    } else if views.iter().any(|view| view.is_promoting) || primaries().next().is_none() {
        Role::Undecided
    } else if primaries().any(|primary| primary == server) {
        Role::Primary
    } else {
        Role::Replaced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(port: u16) -> Host {
        Host { name: "h".into(), port }
    }

    fn view(epoch: u64, port: Option<u16>) -> View {
        View {
            epoch,
            primary: port.map(host),
            is_down: false,
            is_promoting: false,
            sentinel_count: 3,
            knows_replicas: true,
        }
    }

    #[test]
    fn highest_epoch_or_pending_promotion_decides_role() {
        let old = view(1, Some(1));
        for (minority, expected, primaries) in [
            (view(0, Some(2)), Role::Primary, vec![host(1)]),
            (view(1, Some(2)), Role::Primary, vec![host(1), host(2)]),
            (View { is_promoting: true, ..view(0, Some(1)) }, Role::Undecided, vec![host(1)]),
            (view(2, None), Role::Undecided, vec![]),
            (view(2, Some(2)), Role::Replaced, vec![host(2)]),
            (View { is_down: true, ..view(2, Some(2)) }, Role::Replaced, vec![]),
        ] {
            let views = [&old, &minority, &old];
            assert_eq!((role_of(&views, &host(1)), reachable_primaries(&views)), (expected, primaries));
        }
    }
}
