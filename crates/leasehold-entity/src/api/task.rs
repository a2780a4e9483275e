//! The trait [`Task`], for slow work that runs outside of an entity's *turns* (the runs of its handlers), and
//! the [`Run`] that a task is given.

use super::{entity::LONGEST_DELAY, runner::Setup};
use crate::{Entity, TARGET, key::handler::RunContext, lock};
use leasehold_runtime::{BoxError, extension::json};
use leasehold_service::Protocol;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, sync::Arc, time::Duration};

/// Long-running work, such as a payment or a request to a language model, that must not block its entity. A
/// turn [starts](crate::Turn::start) it, and its result comes to [`Entity::handle`] as a message. Register it
/// with [`Host::task`](crate::Host::task).
///
/// The task is stored as JSON in the turn's commit, and then runs on the replica that owns the entity. Unless
/// it is cancelled, it runs at least once. It runs again if it fails, or if the entity moves to another
/// replica. Two runs can overlap if a process was paused. Exactly one result takes effect.
///
/// In a planned stop, a running task may use the time that the network's `drain` setting gives to open calls.
/// If it is not done by then, it starts over at the successor.
///
/// # Example
/// ```
/// # use leasehold::entity::prelude::*;
/// # use serde::{Deserialize, Serialize};
/// # async fn send_mail(_to: &str, _idempotency_key: &str) -> Result<(), BoxError> { Ok(()) }
/// # #[derive(Serialize, Deserialize)]
/// # enum Msg { SignUp(String), Greeted(bool) }
/// # protocol!(Msg, name = "user", event = bool);
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct User;
/// #[derive(Serialize, Deserialize)]
/// struct Greet { address: String }
///
/// impl Task for Greet {
///     const KIND: &str = "greet";
///     type Entity = User;
///
///     async fn run(self, run: &Run<User>) -> Result<Msg, BoxError> {
///         if run.failures() >= 5 {
///             return Ok(Msg::Greeted(false)); // Returning `Ok` ends the retries.
///         }
///         send_mail(&self.address, run.id()).await?; // The id is the idempotency key.
///         Ok(Msg::Greeted(true))
///     }
/// }
///
/// impl Entity for User {
/// #   const KIND: &str = "user";
/// #   type Protocol = Msg;
/// #   type Shared = ();
///     async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
///         match message {
///             Msg::SignUp(address) => turn.start("greeting", Greet { address }),
///             Msg::Greeted(is_sent) => turn.publish(&is_sent),
///         }
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), BoxError> {
/// # let replica = Replica::in_memory().await?;
/// let host = replica.storage.host::<User>(()).task::<Greet>();
/// let users = replica.serve_entities(replica.node.shards("users", 16), host).await?;
/// # let mut events = users.key("ada").subscribe().await?;
/// # users.key("ada").tell(Msg::SignUp("ada@example.com".into())).await?;
/// # assert!(events.recv().await?.value);
/// # Ok(())
/// # }
/// ```
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    /// Names this type in the database, so do not change it while such tasks are stored. 1 to 200 bytes.
    const KIND: &'static str;

    /// How long a run may take before it is dropped and fails.
    const TIMEOUT: Duration = Duration::from_mins(10);

    /// The fields of waiting tasks that this program drops on purpose, as in [`Entity::REMOVED_FIELDS`].
    const REMOVED_FIELDS: &'static [&'static str] = &[];

    /// The entity that starts the task, and gets its result.
    type Entity: Entity;

    /// Does the work. After an error or a panic, it is retried indefinitely, with a pause that grows from 1 s
    /// to 5 minutes. It can [choose](Run::retry_in) another pause. To stop retrying, return `Ok` with a
    /// message that reports the failure to the entity. Only a task that keeps crashing its process becomes a
    /// dead letter.
    fn run(
        self,
        run: &Run<Self::Entity>,
    ) -> impl Future<Output = Result<<Self::Entity as Entity>::Protocol, BoxError>> + Send;
}

/// The context of one run of a [`Task`].
pub struct Run<E: Entity> {
    pub(super) setup: Arc<Setup<E>>,
    pub(super) context: RunContext,
}

impl<E: Entity> Run<E> {
    /// An idempotency key of 32 hexadecimal digits. It is the same in all runs of this task, and differs from
    /// that of any other.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.context.id
    }

    /// The key of the entity.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.context.key
    }

    /// Returns the value that was passed to [`Storage::host`](crate::Storage::host).
    #[must_use]
    pub fn shared(&self) -> &E::Shared {
        &self.setup.shared
    }

    /// How many runs have failed before. A run that was cut off by a crash or a change of the owner is not
    /// counted. Nor is the attempt of a program that lacks this type of task, or cannot read the value.
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.context.failures.try_into().unwrap_or(u32::MAX)
    }

    /// Chooses the pause before the next run, if this one fails, for example to honour a `Retry-After`
    /// header. The task keeps its [id](Self::id), and does not count against the limit of concurrent tasks
    /// while it waits. The next run can be a second late. `pause` is capped at 100 years. A pause of zero
    /// repeats the task at once.
    pub fn retry_in(&self, pause: Duration) {
        *lock(&self.context.pause) = Some(pause.min(LONGEST_DELAY));
    }

    /// Sends an event to the [subscribers](crate::EntityRef::subscribe) of the entity at once, without a
    /// commit. If the task runs again, subscribers get the events of both runs, and a
    /// [watch](crate::Watch::recv_progress) tells them apart. Once a turn has cancelled or replaced the task,
    /// its events are dropped. If an event exceeds 256 KiB as JSON or cannot be serialized, a warning is
    /// logged and subscribers receive a gap instead.
    pub fn publish(&self, event: &<E::Protocol as Protocol>::Event) {
        match json::to_sent_as_same_type(event) {
            Ok(json) if json.len() <= crate::MAX_JSON_BYTES => {
                self.context.events.publish(&json.into());
            }
            _ => {
                tracing::warn!(
                    target: TARGET,
                    kind = E::KIND,
                    "the event of a task is too large, or cannot be written as JSON"
                );
                self.context.events.publish_gap();
            }
        }
    }
}

impl<E: Entity> fmt::Debug for Run<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Run({}, after {} failures)", E::KIND, self.context.failures)
    }
}
