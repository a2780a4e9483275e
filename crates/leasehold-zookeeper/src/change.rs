//! Applies a change of an entry as one atomic ZooKeeper `multi` transaction.
//!
//! An entry has up to three nodes: its value, its TTL and its attachment. The transaction checks the versions
//! of the value and TTL nodes, so it fails if either was written since the entry was read. The exception is
//! an extension of a lease, which skips the check of the TTL node, so that overlapping renewals do not
//! conflict.
//!
//! The versions of a node begin again when it is removed and created anew, as with a forgotten name that
//! returns. So each change of a lease or a mark also checks a node that each removal writes.

use crate::{
    entry::{StoredEntry, encode_ttl},
    link::Link,
    nodes,
};
use leasehold_core::driver::{Attachment, Collection, Swap, Write};
use zookeeper_client::{Client, CreateMode, CreateOptions, Error, MultiWriteResult, MultiWriter, Stat};

/// Applies `swap` to the entry that was read as `stored`, which is `None` if it had no node. `value` is the
/// encoded data that a put writes.
///
/// Returns the `Stat` of the last node that was overwritten, if any. For a renewal, that is the TTL node.
/// Deleting or extending an entry that has no node does nothing.
///
/// # Errors
/// [`is_race`] recognizes the errors after which the entry should be read again.
pub(crate) async fn apply(
    link: &Link,
    client: &Client,
    swap: &Swap,
    stored: Option<&StoredEntry>,
    value: &str,
) -> Result<Option<Stat>, Error> {
    link.send(|| commit(link, client, swap, stored, value)).await
}

/// Builds and commits the transaction for [`apply`].
async fn commit(
    link: &Link,
    client: &Client,
    swap: &Swap,
    stored: Option<&StoredEntry>,
    value: &str,
) -> Result<Option<Stat>, Error> {
    if stored.is_none() && matches!(swap.write, Write::Delete | Write::Extend) {
        return Ok(None);
    }

    let options = link.options(CreateMode::Persistent);
    let mut writer = client.new_multi_writer();
    if let Some(stored) = stored {
        add_removal_check(&mut writer, swap, stored, &options)?;
    }
    add_value_operations(&mut writer, swap, stored, value, &options)?;
    if !removes_nodes(swap) {
        add_ttl_operation(&mut writer, swap, stored, &options)?;
    }
    add_attachment_operation(&mut writer, swap, stored, &options)?;

    let results = writer.commit().await?;
    Ok(results.into_iter().rev().find_map(|result| match result {
        MultiWriteResult::SetData { stat } => Some(stat),
        _ => None,
    }))
}

/// Whether a swap removes the entry's nodes.
///
/// A deleted gate, which is a lock on a resource, keeps its nodes and only expires. If the next writer
/// created the nodes again, their version numbers would repeat.
fn removes_nodes(swap: &Swap) -> bool {
    swap.write == Write::Delete && swap.key.collection != Collection::Gate
}

/// Checks that the entry was not removed since it was read. A removal also records itself.
fn add_removal_check(
    writer: &mut MultiWriter<'_>,
    swap: &Swap,
    stored: &StoredEntry,
    options: &CreateOptions<'_>,
) -> Result<(), Error> {
    let Some(path) = nodes::removals(&swap.key) else { return Ok(()) };
    match (stored.removals, &swap.write) {
        (Some(version), Write::Delete) => writer.add_set_data(&path, &[], Some(version)),
        (Some(version), _) => writer.add_check_version(&path, version),
        (None, Write::Delete) => writer.add_create(&path, &[], options),
        // A transaction can check that a node is missing only by creating it.
        (None, _) => {
            writer.add_create(&path, &[], options)?;
            writer.add_delete(&path, None)
        }
    }
}

/// Writes, checks or deletes the value node. If the swap removes that node, it removes the TTL node too.
fn add_value_operations(
    writer: &mut MultiWriter<'_>,
    swap: &Swap,
    stored: Option<&StoredEntry>,
    value: &str,
    options: &CreateOptions<'_>,
) -> Result<(), Error> {
    let key = &swap.key;
    let value_path = nodes::value(key);
    match (&swap.write, stored) {
        (Write::Delete | Write::Extend, None) => {}
        (Write::Delete, Some(stored)) if removes_nodes(swap) => {
            writer.add_delete(&value_path, Some(stored.value_stat.version))?;
            if let Some(stat) = &stored.ttl_stat {
                writer.add_delete(&nodes::ttl(key), Some(stat.version))?;
            }
        }
        (Write::Delete | Write::Extend, Some(stored)) => {
            writer.add_check_version(&value_path, stored.value_stat.version)?;
        }
        (Write::Put(_), None) => writer.add_create(&value_path, value.as_bytes(), options)?,
        (Write::Put(_), Some(stored)) => {
            let rejoins = key.collection == Collection::Candidate && !stored.entry.liveness.is_live();
            if rejoins {
                // The node is created anew, so that an expired candidate rejoins at the end of the queue.
                writer.add_delete(&value_path, Some(stored.value_stat.version))?;
                writer.add_create(&value_path, value.as_bytes(), options)?;
            } else {
                writer.add_set_data(&value_path, value.as_bytes(), Some(stored.value_stat.version))?;
            }
        }
    }
    Ok(())
}

/// Writes the TTL node, which restarts the TTL. A missing node is created only if the swap has a TTL.
fn add_ttl_operation(
    writer: &mut MultiWriter<'_>,
    swap: &Swap,
    stored: Option<&StoredEntry>,
    options: &CreateOptions<'_>,
) -> Result<(), Error> {
    let ttl_path = nodes::ttl(&swap.key);
    let ttl = encode_ttl(swap.ttl);
    let is_renewal = swap.write == Write::Extend && swap.key.collection == Collection::Lease;
    match stored.and_then(|stored| stored.ttl_stat) {
        // The attempts of a renewal overlap on a slow server, so they do not check this node's version. That
        // is safe, because a release or takeover writes the value node, whose version is checked.
        Some(_) if is_renewal => writer.add_set_data(&ttl_path, ttl.as_bytes(), None),
        Some(stat) => writer.add_set_data(&ttl_path, ttl.as_bytes(), Some(stat.version)),
        None if swap.ttl.is_some() => writer.add_create(&ttl_path, ttl.as_bytes(), options),
        None => Ok(()),
    }
}

/// Creates, overwrites or deletes the attachment node, as the swap requests.
fn add_attachment_operation(
    writer: &mut MultiWriter<'_>,
    swap: &Swap,
    stored: Option<&StoredEntry>,
    options: &CreateOptions<'_>,
) -> Result<(), Error> {
    let attachment_path = nodes::attachment(&swap.key);
    let has_attachment = stored.is_some_and(|stored| stored.has_attachment);
    match &swap.attachment {
        Attachment::Put(bytes) if has_attachment => writer.add_set_data(&attachment_path, bytes, None)?,
        Attachment::Put(bytes) => writer.add_create(&attachment_path, bytes, options)?,
        Attachment::Delete if has_attachment => writer.add_delete(&attachment_path, None)?,
        Attachment::Keep | Attachment::Delete => {}
    }
    Ok(())
}

/// Creates the parent nodes of an entry. ZooKeeper removes them when they are empty.
pub(crate) async fn create_parents(link: &Link, client: &Client, swap: &Swap) -> Result<(), Error> {
    let options = &link.options(CreateMode::Container);
    let value_path = nodes::value(&swap.key);
    let mkdir = |folder| link.send(move || client.mkdir(folder, options));
    // `/time` is the parent of all TTL nodes, and `/attachment` of all attachment nodes.
    tokio::try_join!(mkdir(nodes::parent(&value_path)), mkdir("/time"), mkdir("/attachment"))?;
    Ok(())
}

/// Whether `error` means that the entry has changed since it was read, or that its parent nodes do not exist
/// yet. In both cases, the transaction had no effect.
pub(crate) const fn is_race(error: &Error) -> bool {
    matches!(error, Error::BadVersion | Error::NoNode | Error::NodeExists | Error::NotEmpty)
}
