//! What a user implements.

use crate::{
    committer::{Lineage, Owner},
    turn::Effects,
};
use leasehold::BoxError;
use leasehold_service::Protocol;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, sync::Arc, time::Duration};

/// The state of one key, and its handlers. A key gets its row with its first change, and until then begins each turn as `Default`.
///
/// A *turn* is one run of [`handle`](Self::handle) or [`alarm`](Self::alarm). The turns of a key run one after the other. Each
/// begins with the state as it is read from its JSON, so a field that serde skips is not kept. A value that JSON would change
/// to `null` fails the turn: a NaN, an infinity, `Some(None)` or `Some(())`. Variants of an untagged enum must differ in their JSON.
///
/// A turn that returns `Err`, panics, takes [too long](crate::Host::turn_timeout) or exceeds a limit changes nothing, and
/// concerns no other key. Its caller gets [`Failed`](leasehold_service::CallError::Failed), with the first 500 bytes of the
/// error. A state and a reply may each have 256 KiB as JSON.
pub trait Entity: Default + Serialize + DeserializeOwned + Send + 'static {
    /// Names the rows of this type in the database, so never change it. 1 to 200 bytes, and not `checkpoint`.
    const KIND: &'static str;

    /// The version of the state, which is stored with each row. Raise it when you add or change a field: a program that does
    /// not know the field would drop it. Older rows pass through [`upgrade`](Self::upgrade). The calls of a newer row fail.
    const VERSION: u32 = 1;

    /// The newest version whose rows are read as they are, and keep their version. For a rollout in which no call fails, first
    /// deploy the new type with this raised, and then raise [`VERSION`](Self::VERSION). Such a row does not pass through
    /// [`upgrade`](Self::upgrade) again, so the later program must read whatever this one writes into it.
    const READS_UP_TO: u32 = Self::VERSION;

    /// The enum of the requests, which is declared with [`protocol!`](leasehold_service::protocol).
    type Protocol: Protocol<Request = Self::Protocol> + Serialize + DeserializeOwned + Send;

    /// What all turns can use, such as clients or the proxies of other entities; `()` if nothing.
    type Shared: Send + Sync + 'static;

    /// Handles one call. If the request has a [`Reply`](leasehold_service::Reply), send it before you return `Ok`. It goes to
    /// the caller after the commit. A turn that leaves the state as it was writes nothing.
    ///
    /// The handler may run again for the same call, and may see changes of earlier turns that are never committed. See
    /// [`Turn::committed`].
    fn handle(
        &mut self,
        request: Self::Protocol,
        turn: &mut Turn<Self>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Handles the [alarm](Turn::alarm_in), which is cleared unless you set it again. After a failure, the alarm comes again,
    /// with a pause that grows from 1 s to 5 minutes. By default, it fails.
    fn alarm(&mut self, turn: &mut Turn<Self>) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = turn;
        async { Err("this program does not implement `Entity::alarm`".into()) }
    }

    /// Reads the JSON of a row whose version is below [`VERSION`](Self::VERSION). The row is rewritten with its next change.
    ///
    /// # Errors
    /// By default, always. The calls of that key then fail, and its row stays as it is.
    fn upgrade(version: u32, json: &str) -> Result<Self, BoxError> {
        let _ = (version, json);
        Err("this program does not implement `Entity::upgrade`".into())
    }
}

/// What a handler knows of its turn, and what it can do beside changing its state. All of that is committed together, or
/// not at all.
pub struct Turn<E: Entity> {
    pub(crate) shared: Arc<E::Shared>,
    /// `None` in a [`TestEntity`](crate::TestEntity).
    pub(crate) owner: Option<Arc<Owner>>,
    pub(crate) lineage: Arc<Lineage>,
    pub(crate) effects: Effects,
}

impl<E: Entity> Turn<E> {
    /// The key of this entity.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.lineage.key
    }

    /// What was given to [`Storage::host`](crate::Storage::host).
    #[must_use]
    pub fn shared(&self) -> &E::Shared {
        &self.shared
    }

    /// Sends an event to the [subscribers](crate::EntityRef::subscribe) of this key, after the commit. Events are not stored.
    /// Those of one turn may have 1 MiB as JSON, in which each counts as 256 bytes more; beyond that, the turn fails.
    pub fn publish(&mut self, event: &<E::Protocol as Protocol>::Event) {
        self.effects.publish(serde_json::to_vec(event));
    }

    /// Sets the one alarm of this entity, and replaces an earlier one. The delay is counted from the commit, by the database's
    /// clock. More than 100 years count as 100 years. Each process looks for due alarms once a second.
    pub fn alarm_in(&mut self, delay: Duration) {
        self.effects.alarm = Some(Some(delay.min(Duration::from_hours(100 * 365 * 24))));
    }

    /// Removes the alarm, if there is one.
    pub const fn cancel_alarm(&mut self) {
        self.effects.alarm = Some(None);
    }

    /// Removes the row and the alarm, whatever this turn does to the state. The next turn begins with the default.
    pub const fn delete(&mut self) {
        self.effects.deletes = true;
        self.cancel_alarm();
    }

    /// Waits until all earlier turns of this key are committed. Await it before an effect outside of the database that depends
    /// on the state. This turn can still fail or run again, so that effect needs an idempotency key.
    ///
    /// # Errors
    /// If those turns may not have been committed. Return the error.
    pub async fn committed(&self) -> Result<(), BoxError> {
        let Some(owner) = &self.owner else { return Ok(()) };
        Ok(owner.confirm(&self.lineage).await?)
    }
}

impl<E: Entity> fmt::Debug for Turn<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Turn({} in {})",
            E::KIND,
            self.owner.as_ref().map_or("a test", |owner| owner.term.name().as_str())
        )
    }
}
