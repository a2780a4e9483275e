//! Detects nested invocations: tracks the leases and fencing gates that outer `leasehold` processes hold.
//!
//! A script under a lease may call another one that asks for the same lease. The inner `leasehold` would wait
//! for the outer one, its *ancestor*, which in turn waits for it. The leases of the nearest ancestor are in
//! `LEASEHOLD_NAME` and `LEASEHOLD_FENCES`, and each invocation passes the others on in `LEASEHOLD_OUTER`.
//!
//! A *gate* is the lock on a resource that `fence check` holds while its command runs. Nested gates would
//! deadlock in the same way, so they are tracked too.

use crate::{child::Order, config, exit::Exit, say, session::Session};
use leasehold::{Fence, LeaseName};
use leasehold_core::{
    Claim, ResourceName, Verb,
    internal::{name::masked_address, semaphore},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use std::{collections::BTreeMap, env};

const OUTER_ENV_VAR: &str = "LEASEHOLD_OUTER";
/// The maximum number of leases and gates inherited. The nearest are kept, because a script may restart
/// itself forever under new leases. The limit is above the 64 leases that one invocation may hold.
const MAX_LOCKS: usize = 96;

/// How many bytes of the hash of its address identify a store.
const STORE_ID_BYTES: usize = 8;

/// A lease or gate that an ancestor held when it started its command. It may have been released since,
/// because a daemon keeps its environment after the ancestor has exited.
#[derive(PartialEq, Serialize, Deserialize)]
struct AncestorLock {
    /// The store, as hashed by [`store_id`].
    store: String,
    lease: String,
    fence: u64,
    #[serde(default)]
    replica: String,
    /// The resource, if the ancestor holds its fencing gate instead of the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gate: Option<String>,
}

/// Identifies a store without passing its address on.
fn store_id(url: &str) -> String {
    let hash = Sha256::digest(masked_address(url).as_bytes());
    hash[..STORE_ID_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns up to [`MAX_LOCKS`] leases and gates of the ancestors, the nearest first.
fn ancestor_locks() -> Vec<AncestorLock> {
    let mut locks = nearest_leases().unwrap_or_default();
    let outer: Vec<AncestorLock> = json_env_var(OUTER_ENV_VAR).unwrap_or_default();
    locks.extend(outer);
    locks.truncate(MAX_LOCKS);
    locks
}

/// Returns the leases of the nearest ancestor, or `None` if this process was not started under a lease.
fn nearest_leases() -> Option<Vec<AncestorLock>> {
    let store = store_id(&config::anchored(&env::var("LEASEHOLD_STORE").ok()?));
    let first_fence = env::var("LEASEHOLD_FENCE").ok()?.parse().ok()?;
    let replica = env::var("LEASEHOLD_REPLICA").unwrap_or_default();
    // `LEASEHOLD_FENCES` is set only if the ancestor holds several leases.
    let mut fences: BTreeMap<String, u64> = json_env_var("LEASEHOLD_FENCES").unwrap_or_default();
    fences.insert(env::var("LEASEHOLD_NAME").ok()?, first_fence);

    let locks = fences.into_iter().map(|(lease, fence)| AncestorLock {
        store: store.clone(),
        lease,
        fence,
        replica: replica.clone(),
        gate: None,
    });
    Some(locks.collect())
}

/// Parses an environment variable as JSON. Returns `None` if it is unset or malformed.
fn json_env_var<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_str(&env::var(name).ok()?).ok()
}

/// Sets `LEASEHOLD_OUTER` for a command, unless there are no locks.
fn with_outer_env(command: Order, locks: &[AncestorLock]) -> Order {
    match serde_json::to_string(locks) {
        Ok(text) if !locks.is_empty() => command.with(OUTER_ENV_VAR, text),
        _ => command,
    }
}

/// Adds the ancestors' leases and gates to a command's environment.
pub(crate) fn with_outer_leases(command: Order) -> Order {
    with_outer_env(command, &ancestor_locks())
}

/// Like [`with_outer_leases`], but also adds the gate that this process holds on `resource`.
pub(crate) fn with_outer_gate(
    command: Order,
    session: &Session,
    resource: &ResourceName,
    lease: &LeaseName,
    fence: Fence,
) -> Order {
    let store = store_id(&session.url);
    let gate = Some(resource.as_str().to_owned());
    let mut locks = ancestor_locks();
    let replica = session.replica.as_str().to_owned();
    locks.insert(
        0,
        AncestorLock { store, lease: lease.as_str().to_owned(), fence: fence.get(), replica, gate },
    );
    with_outer_env(command, &locks)
}

/// Returns the ancestors' locks for this lease and its gates, in this store.
fn ancestor_locks_for(session: &Session, name: &LeaseName) -> Vec<AncestorLock> {
    let store = store_id(&session.url);
    ancestor_locks().into_iter().filter(|lock| lock.store == store && lock.lease == name.as_str()).collect()
}

/// Returns whether an ancestor held this gate when it started its command.
pub(crate) fn entered_gate(session: &Session, resource: &ResourceName, lease: &LeaseName) -> bool {
    ancestor_locks_for(session, lease).iter().any(|lock| lock.gate.as_deref() == Some(resource.as_str()))
}

/// Returns the store's record of the lease if an ancestor still holds it. Returns `None` if none does, or if
/// the store cannot be asked.
async fn ancestor_claim(session: &Session, name: &LeaseName) -> Option<Claim> {
    let mut locks = ancestor_locks_for(session, name);
    if locks.is_empty() {
        return None;
    }

    let claim = session.handle.inspect(name).await.ok()?.claim()?.clone();
    locks.retain(|lock| lock.gate.is_none() && lock.fence == claim.fence.get());
    if claim.replica.is_shared() {
        // A shared lease keeps its fencing token when one holder leaves, so check that the ancestor is still
        // among the holders.
        let sharers = session.handle.ask(Verb::Inspect, || session.store.sharers(name)).await.ok()??;
        locks.retain(|lock| {
            // `seats` lists the replicas that share the lease. If the list is truncated, assume that the
            // ancestor is among them.
            sharers.has_more || sharers.seats.iter().any(|seat| seat.as_str() == lock.replica)
        });
    }
    (!locks.is_empty()).then_some(claim)
}

/// Warns of a lock-order inversion: an ancestor holds a lease whose name sorts after `awaited`. A process
/// that asks for both at once acquires them in sorted order, and can deadlock with this one.
pub(crate) async fn warn_of_lock_order(session: &Session, awaited: &LeaseName) {
    let store = store_id(&session.url);
    for lock in ancestor_locks() {
        if lock.store == store
            && lock.lease.as_str() > awaited.as_str()
            && let Ok(outer) = LeaseName::new(lock.lease)
            && ancestor_claim(session, &outer).await.is_some()
        {
            return say::note(format_args!(
                "still waiting for lease {awaited}, whose name sorts before {outer}, \
                 which the command that started this one holds; that can deadlock with a hold of both names: \
                 let the outer name sort first, or take both with --and"
            ));
        }
    }
}

/// Like [`refuse_held`] for the lease `name`, which an ancestor also blocks with a place of the semaphore `name`.
pub(crate) async fn refuse_deadlock(
    session: &Session,
    name: &LeaseName,
    conflict_exit_code: u8,
) -> Result<(), Exit> {
    let is_place = |lease: &String| semaphore::split(lease).is_some_and(|(semaphore, _)| semaphore == *name);
    let places = ancestor_locks().into_iter().map(|lock| lock.lease).filter(is_place);
    for lease in places.filter_map(|place| LeaseName::new(place).ok()).chain([name.clone()]) {
        refuse_held(session, [lease], conflict_exit_code).await?;
    }
    Ok(())
}

/// Prints an error and fails with `conflict_exit_code` if ancestors hold all of `names`, because waiting
/// would deadlock. `names` is either one lease, or all permits (*places*) of a semaphore.
pub(crate) async fn refuse_held(
    session: &Session,
    names: impl IntoIterator<Item = LeaseName>,
    conflict_exit_code: u8,
) -> Result<(), Exit> {
    let mut claims = Vec::new();
    for name in names {
        let Some(claim) = ancestor_claim(session, &name).await else { return Ok(()) };
        claims.push(claim);
    }

    let Some(Claim { name, fence, replica, .. }) = claims.first() else { return Ok(()) };
    let others = if claims.len() > 1 { ", as are all other places" } else { "" };
    let why = if replica.is_shared() {
        "and a shared hold cannot be nested or upgraded"
    } else {
        "so this one would wait forever"
    };
    say::note(format_args!(
        "lease {name} is held, under fence {fence}, by the command that started this one{others}, {why}: \
         run the inner command without leasehold, or under another name"
    ));
    Err(Exit::NotAcquired(conflict_exit_code))
}
