//! The arguments and results of the functions that commit.

use super::{CallFailure, Postgres, functions::Variants, get, history, index, messages, text};
use crate::database::{Alarm, Fault, OwnerRow, PROCESS, Part, history::count_erasures, millis};
use std::sync::Arc;
use tokio_postgres::{Row, error::SqlState, types::ToSql};

/// PostgreSQL compresses larger rows, and only `commit_batch` chooses the method.
const LARGEST_LONE_STATE: usize = 1500;

/// The ids and the replies of packs. The functions take them from the owners of release 0.1.6.
const NO_PACKS: &[&str] = &[];

type Unwritten = Vec<(usize, Option<OwnerRow>)>;

impl Postgres {
    pub(super) async fn commit_parts(&self, parts: Arc<[Part]>) -> Result<Unwritten, Fault> {
        if let [part] = &*parts {
            match self.commit_call(part).await {
                Ok(true) => return Ok(Vec::new()),
                // Nothing was written, so the function for batches decides.
                Ok(false) => {}
                Err(failure) if failure.code == Some(SqlState::LOCK_NOT_AVAILABLE) => {}
                Err(failure) => return Err(failure.fault),
            }
        }
        Ok(self.commit_batch(&parts).await?)
    }

    async fn commit_batch(&self, parts: &[Part]) -> Result<Unwritten, CallFailure> {
        let kinds: Vec<_> = parts.iter().map(|part| &*part.kind).collect();
        let leases: Vec<_> = parts.iter().map(|part| &*part.lease).collect();
        let fences: Vec<_> = parts.iter().map(|part| part.fence).collect();
        let previous: Vec<_> = parts.iter().map(|part| part.previous).collect();
        let numbers: Vec<_> = parts.iter().map(|part| part.sequence).collect();

        let (state_parts, state_keys, states): (Vec<_>, Vec<_>, Vec<_>) =
            rows(parts, |part| &part.states).collect();
        let versions: Vec<_> = states.iter().map(|state| state.as_ref().map(|state| state.version)).collect();
        let states: Vec<_> =
            states.iter().map(|state| state.as_ref().map(|state| text(&state.json))).collect();

        let (alarm_parts, alarm_keys, alarms): (Vec<_>, Vec<_>, Vec<&Option<Alarm>>) =
            rows(parts, |part| &part.alarms).collect();
        let slots: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| i64::from(alarm.slot))).collect();
        let delays: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| millis(alarm.delay))).collect();
        let failures: Vec<_> = alarms.iter().map(|alarm| alarm.map(|alarm| alarm.failures)).collect();

        let (receipt_parts, receipt_keys, receipts): (Vec<_>, Vec<_>, Vec<_>) =
            rows(parts, |part| &part.receipts).collect();
        let ids: Vec<_> = receipts.iter().map(|receipt| &*receipt.id).collect();
        let replies: Vec<_> = receipts.iter().map(|receipt| text(&receipt.reply)).collect();
        let kept: Vec<_> = receipts.iter().map(|receipt| millis(receipt.keep)).collect();

        #[rustfmt::skip]
        let values: [&(dyn ToSql + Sync); 20] = [
            &*PROCESS, &kinds, &leases, &fences, &previous, &numbers,
            &state_parts, &state_keys, &versions, &states,
            &alarm_parts, &alarm_keys, &slots, &delays, &failures,
            &receipt_parts, &receipt_keys, &ids, &replies, &kept,
        ];
        let has_mail = parts.iter().any(|part| !part.mail.is_empty());
        let mail = if has_mail { messages::arguments(parts) } else { Vec::new() };
        let mut values = values.to_vec();
        values.extend(mail.iter().map(|value| &**value as &(dyn ToSql + Sync)));
        values.extend([&NO_PACKS as &(dyn ToSql + Sync); 2]);
        let commit = if has_mail { &self.functions.commit_messages } else { &self.functions.commit };
        let rows = self.call_with_entries(commit, &values, parts).await?;
        Ok(rows.iter().map(|row| unwritten(row, parts.len())).collect::<Result<_, Fault>>()?)
    }

    /// Returns false if the part has more than one small call, or has not been written.
    async fn commit_call(&self, part: &Part) -> Result<bool, CallFailure> {
        let ([(key, Some(state))], [(caller_key, receipt)], [], []) =
            (&*part.states, &*part.receipts, &*part.alarms, &*part.mail)
        else {
            return Ok(false);
        };
        if key != caller_key || state.json.len() > LARGEST_LONE_STATE {
            return Ok(false);
        }
        #[rustfmt::skip]
        let values: [&(dyn ToSql + Sync); 12] = [
            &*PROCESS, &&*part.kind, &&*part.lease, &part.fence, &part.previous, &part.sequence,
            &&**key, &state.version, &text(&state.json),
            &&*receipt.id, &text(&receipt.reply), &millis(receipt.keep),
        ];
        Ok(!self
            .call_with_entries(&self.functions.commit_call, &values, std::slice::from_ref(part))
            .await?
            .is_empty())
    }

    async fn call_with_entries(
        &self,
        commit: &Variants,
        values: &[&(dyn ToSql + Sync)],
        parts: &[Part],
    ) -> Result<Vec<Row>, CallFailure> {
        // An erasure appends nothing, but must not miss entries that a policy hides.
        if !has_entries(parts) && count_erasures(parts) == 0 {
            return self.try_call(&self.commits, &commit.plain, values).await;
        }
        let entries = history::arguments(parts);
        let values: Vec<_> =
            values.iter().copied().chain(entries.iter().map(|value| &**value as _)).collect();
        self.try_call(&self.commits, &commit.with_history, &values).await
    }
}

/// Reads the index of a part that was not written, and its owner row if it has one.
fn unwritten(row: &Row, parts: usize) -> Result<(usize, Option<OwnerRow>), Fault> {
    let owner = match get(row, 1)? {
        Some(fence) => Some(OwnerRow { fence, process: get(row, 2)?, sequence: get(row, 3)? }),
        None => None,
    };
    Ok((index(row, parts)?, owner))
}

fn has_entries(parts: &[Part]) -> bool {
    parts.iter().any(|part| !part.entries.is_empty())
}

/// One list of all parts: the position of the part, the key, and the value.
fn rows<'a, T: 'a>(
    parts: &'a [Part],
    list: impl Fn(&'a Part) -> &'a [(Arc<str>, T)],
) -> impl Iterator<Item = (i64, &'a str, &'a T)> {
    (1..).zip(parts).flat_map(move |(position, part)| {
        list(part).iter().map(move |(key, value)| (position, &**key, value))
    })
}
