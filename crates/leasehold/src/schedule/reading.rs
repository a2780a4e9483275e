//! Reading and creating the ledger of a schedule.

use super::{ScheduleMsg, Scheduling, attempt::Settings};
use crate::{client::calls::bounded, observe::telemetry};
use leasehold_core::{
    StoreError, Verb,
    schedule::{Definition, Ledger, StoredLedger},
};
use std::time::Duration;

/// The timeout of a request to the store.
const LONGEST: Duration = Duration::from_secs(10);

impl Scheduling {
    /// Applies this replica's definition, and creates the ledger if there is none.
    pub(super) fn define(&mut self) {
        let settings = self.args.settings.clone();
        self.ask(async move {
            let definition = &settings.first.definition;
            let now = settings.now();
            let mut before = None;
            let define = |ledger: &mut Ledger| {
                before = Some(ledger.definition.clone());
                ledger.define(definition, now)
            };
            let (is_ours, ledger) = settings.change(None, define).await?;
            if let Some(before) = before.filter(|before| before != definition) {
                telemetry::schedule_differs(&settings.name, definition, &before, is_ours);
            }
            Ok(ledger)
        });
    }

    /// Reads the present ledger. If the store has lost it, it is created again.
    pub(super) fn read(&mut self) {
        let (settings, known) = (self.args.settings.clone(), self.known.clone());
        self.ask(async move {
            match settings.ctx.store.ledger(&settings.name).await? {
                Some(ledger) => Ok(ledger),
                None => settings.change(known, |_| ()).await.map(|((), ledger)| ledger),
            }
        });
    }

    fn ask(&mut self, request: impl Future<Output = Result<StoredLedger, StoreError>> + Send + 'static) {
        let (me, settings) = (self.me.clone(), self.args.settings.clone());
        let reading = tokio::spawn(async move {
            let read = bounded(LONGEST, || request).await;
            let read =
                read.unwrap_or_else(|fault| Err(fault.error(Verb::ReadSchedule, &*settings.ctx.store)));
            let _ = me.cast(ScheduleMsg::Read(read));
        });
        self.reading = Some(reading.abort_handle());
    }

    pub(super) fn read_ended(&mut self, read: Result<StoredLedger, StoreError>) {
        self.reading = None;
        match read {
            Ok(ledger) => {
                self.backoff.reset();
                self.compare(&ledger.ledger.definition);
                self.knows(ledger);
            }
            Err(error) => self.troubled(&error),
        }
    }

    /// Logs if another replica has changed the definition, which all replicas then follow.
    fn compare(&self, theirs: &Definition) {
        let ours = &self.args.settings.first.definition;
        if self.known.as_ref().is_some_and(|known| known.ledger.definition != *theirs) {
            telemetry::schedule_differs(&self.args.settings.name, ours, theirs, false);
        }
    }
}

/// The present ledger, for callers outside of the actor.
pub(super) async fn read(settings: &Settings) -> Result<StoredLedger, StoreError> {
    bounded_change(settings, |_| ()).await
}

/// Changes the ledger, for callers outside of the actor.
pub(super) async fn bounded_change(
    settings: &Settings,
    change: impl FnMut(&mut Ledger) + Send,
) -> Result<StoredLedger, StoreError> {
    let changed = bounded(LONGEST, || settings.change(None, change)).await;
    let changed = changed.unwrap_or_else(|fault| Err(fault.error(Verb::WriteSchedule, &*settings.ctx.store)));
    changed.map(|((), ledger)| ledger)
}
