//! Claims on rows of the user's own table, for long work with short transactions.
//!
//! A *claim* is a lease on one row, stored in three columns of that row. A worker:
//!
//! 1. claims a batch of rows in one statement, which leaves no row locked;
//! 2. works on them outside of any transaction, and renews the batch every third of the ttl;
//! 3. begins a transaction for each claim, finishes the claim, and then writes the row's result;
//! 4. gives back the unfinished claims when it stops.
//!
//! If a worker is killed or paused, its claims expire, and another worker claims the rows under the next
//! fencing token. The old claims can then no longer be finished, so their results are rolled back.

mod error;
mod key;
mod table;

pub use error::ClaimError;
pub use key::RowKey;
pub use table::ClaimTable;

use crate::work::LIMIT_IDLE;
use leasehold_core::{BootClock, Clock, Fence, Moment, ReplicaId, Stale};
use std::time::Duration;
use tokio_postgres::{
    GenericClient, Row,
    types::{ToSql, Type},
};

/// The longest ttl of a row claim.
pub const MAX_CLAIM_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// A row that one worker has claimed for a limited time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a claimed row stays claimed until it is finished, given back, or expires"]
pub struct RowClaim<K> {
    /// The key of the row.
    pub key: K,
    /// The fencing token of this claim: one higher than that of the row's previous claim.
    pub fence: Fence,
    /// Whether the previous claim expired. Its worker was killed or is paused, and may have done part of the
    /// work.
    pub reclaimed: bool,
    /// The time on [`BootClock`] until which the claim can be trusted.
    ///
    /// Trust lasts for 90% of the ttl, counted from when the claim or renewal was sent. The rest allows for
    /// clock drift. A renewal never moves this time back.
    pub trusted_until: Moment,
}

impl<K> RowClaim<K> {
    /// Returns how long the claim can be trusted without a renewal. Zero does not mean that it is lost:
    /// [`renew`](ClaimTable::renew) and [`finish`](ClaimTable::finish) find that out.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.trusted_until.since(BootClock.now())
    }
}

/// The result of a renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewed<K> {
    /// These claims are still held, and trusted for the new ttl.
    pub kept: Vec<RowClaim<K>>,
    /// These claims were taken over by other workers, finished, given back, or deleted. Stop working on them.
    pub lost: Vec<RowClaim<K>>,
}

impl<K: RowKey> ClaimTable<K> {
    /// Claims up to `at_most` rows that are ready and have no unexpired claim.
    ///
    /// The claims last for `ttl` on the database's clock. `ttl` must be between 1 ms and [`MAX_CLAIM_TTL`].
    /// `by` identifies the worker, and is stored in the `claimed_by` column.
    ///
    /// Skips rows that other workers are claiming at this moment, and does not wait for them. If the
    /// connection is lost or the future is dropped, rows may stay claimed without a worker until their ttl
    /// has passed.
    ///
    /// # Errors
    /// [`ClaimError`] if the ttl or a row's fencing token is out of range, or if the request fails.
    pub async fn claim<C>(
        &self,
        client: &C,
        by: &ReplicaId,
        at_most: u32,
        ttl: Duration,
    ) -> Result<Vec<RowClaim<K>>, ClaimError>
    where
        C: GenericClient + Sync,
    {
        let sent_at = BootClock.now();
        let rows = client
            .query_typed(
                self.claim_sql(),
                &[
                    (&i64::from(at_most), Type::INT8),
                    (&by.as_str(), Type::TEXT),
                    (&checked_ttl_millis(ttl)?, Type::FLOAT8),
                ],
            )
            .await?;

        let trusted_until = trust_deadline(sent_at, ttl);
        rows.iter().map(|row| self.decode_claim(row, trusted_until)).collect()
    }

    /// Decodes a row that [`claim_sql`](Self::claim_sql) has returned.
    fn decode_claim(&self, row: &Row, trusted_until: Moment) -> Result<RowClaim<K>, ClaimError> {
        let raw_fence: i64 = row.try_get(1)?;
        Ok(RowClaim {
            key: row.try_get(0)?,
            fence: Fence::try_from(raw_fence)
                .map_err(|_| ClaimError::FenceExhausted { table: self.table().to_owned() })?,
            reclaimed: row.try_get(2)?,
            trusted_until,
        })
    }

    /// Renews claims for `ttl` from now, all in one statement.
    ///
    /// An expired claim is renewed too, as long as no other worker has claimed its row.
    ///
    /// # Errors
    /// Returns a [`ClaimError`] if the ttl is out of range, or if the request fails. After an error, assume
    /// that no claim was renewed.
    pub async fn renew<C>(
        &self,
        client: &C,
        claims: Vec<RowClaim<K>>,
        ttl: Duration,
    ) -> Result<Renewed<K>, ClaimError>
    where
        C: GenericClient + Sync,
    {
        let sent_at = BootClock.now();
        let millis = checked_ttl_millis(ttl)?;
        let (keys, fences) = keys_and_fences(&claims);
        let params: [(&(dyn ToSql + Sync), Type); 3] =
            [(&keys, K::ARRAY), (&fences, Type::INT8_ARRAY), (&millis, Type::FLOAT8)];
        let mut renewed_flags = vec![false; claims.len()];
        for row in client.query_typed(self.renew_sql(), &params).await? {
            // The statement returns the position of each renewed claim in the arrays, counted from 1.
            let position: i64 = row.try_get(0)?;
            if let Ok(index) = usize::try_from(position - 1)
                && let Some(is_renewed) = renewed_flags.get_mut(index)
            {
                *is_renewed = true;
            }
        }

        let mut renewed = Renewed { kept: Vec::new(), lost: Vec::new() };
        for (mut claim, is_renewed) in claims.into_iter().zip(renewed_flags) {
            if is_renewed {
                claim.trusted_until = claim.trusted_until.max(trust_deadline(sent_at, ttl));
                renewed.kept.push(claim);
            } else {
                renewed.lost.push(claim);
            }
        }
        Ok(renewed)
    }

    /// Marks a claim as finished. Call this **first** in the transaction that writes the row's result.
    ///
    /// Until this call, other workers can take the row over, and the transaction has no idle limit. So a worker
    /// that is paused after an earlier write makes each of them in turn wait for the locks of that write.
    ///
    /// # What is guaranteed
    /// Only the latest claim of a row can be finished, and only once. If this claim was taken over, it is
    /// refused here, and rolling the transaction back discards its result. An expired claim that was not
    /// taken over can still be finished.
    ///
    /// Unless the session has its own `idle_in_transaction_session_timeout`, this sets one of five minutes
    /// for the transaction, so that a process that is paused before its commit cannot keep the row locked.
    ///
    /// # What is not guaranteed
    /// Effects outside of this transaction are not rolled back, and the next claim may repeat them. Make them
    /// idempotent by the row's key, and pass the fencing token to resources that can refuse a stale one.
    ///
    /// # Errors
    /// [`ClaimError`] if the claim was taken over, if the row is no longer claimed, or if the request fails.
    /// Roll the transaction back.
    pub async fn finish<C>(&self, tx: &C, claim: &RowClaim<K>) -> Result<(), ClaimError>
    where
        C: GenericClient + Sync,
    {
        let params: [(&(dyn ToSql + Sync), Type); 2] =
            [(&claim.key, K::TYPE), (&i64::from(claim.fence), Type::INT8)];
        // This locks the row, so other workers skip it until the transaction ends. `LIMIT_IDLE` bounds that
        // time, in case this process is paused before its commit.
        let finish = format!("{} RETURNING {LIMIT_IDLE}", self.finish_sql());
        if tx.execute_typed(&finish, &params).await? > 0 {
            return Ok(());
        }

        // No row matched the claim. Read the row's current fencing token to find out why.
        let rows = tx.query_typed(self.select_sql(), &[(&claim.key, K::TYPE)]).await?;
        let Some(row) = rows.first() else { return Err(ClaimError::NoRow) };
        let highest: i64 = row.try_get(0)?;
        match Fence::try_from(highest) {
            Ok(highest) if claim.fence < highest => {
                Err(ClaimError::Stale(Stale { presented: claim.fence, highest }.logged(&self.table())))
            }
            _ => Err(ClaimError::NotClaimed),
        }
    }

    /// Gives claims back without a result, so that other workers can claim the rows at once. Claims that are
    /// no longer held are ignored. Returns how many were given back.
    ///
    /// # Errors
    /// [`ClaimError`] if the request fails. The claims then expire.
    pub async fn give_back<C>(&self, client: &C, claims: &[RowClaim<K>]) -> Result<u64, ClaimError>
    where
        C: GenericClient + Sync,
    {
        let (keys, fences) = keys_and_fences(claims);
        let params: [(&(dyn ToSql + Sync), Type); 2] = [(&keys, K::ARRAY), (&fences, Type::INT8_ARRAY)];
        Ok(client.execute_typed(self.give_back_sql(), &params).await?)
    }
}

/// Splits claims into the two arrays that the statements take: keys and tokens.
fn keys_and_fences<K: RowKey>(claims: &[RowClaim<K>]) -> (Vec<K>, Vec<i64>) {
    claims.iter().map(|claim| (claim.key.clone(), i64::from(claim.fence))).unzip()
}

/// Returns until when a claim can be trusted. A tenth of the ttl is reserved for clock drift.
fn trust_deadline(sent_at: Moment, ttl: Duration) -> Moment {
    sent_at.after(ttl - ttl / 10)
}

/// Checks the range of a ttl, and converts it to milliseconds.
fn checked_ttl_millis(ttl: Duration) -> Result<f64, ClaimError> {
    if (Duration::from_millis(1)..=MAX_CLAIM_TTL).contains(&ttl) {
        Ok(ttl.as_secs_f64() * 1e3)
    } else {
        Err(ClaimError::Ttl(ttl))
    }
}
