//! Work that needs a holder for as long as the service runs.
//!
//! A loop around a lock would give such work a holder, but each deploy would leave it without one until the next
//! replica has started its worker. So an [`election`] campaigns again after each term, and hands the lease to a
//! successor that is ready. [`shards`] runs one election for each part of the work, and balances the parts by such
//! handoffs. A [`schedule`] runs a job for each slot, on one replica.

pub(crate) mod election;
pub mod schedule;
pub mod shards;
