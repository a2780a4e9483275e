//! The trait [`Entity`], which users implement, and the [`Turn`] that their handlers get.

use super::{
    json::to_json,
    outbox::{NamedRow, message_body, task_body},
    runner::{Effects, Setup},
};
use crate::{
    Task,
    commit::{Lineage, Owner},
    database::messages::Due,
    key::{CallId, handler::AlarmChange},
};
use leasehold_core::AttemptId;
use leasehold_runtime::{BoxError, extension::json};
use leasehold_service::Protocol;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::{Duration, SystemTime},
};

/// Delays are capped at this value, so that adding a delay to a time cannot overflow.
pub(super) const LONGEST_DELAY: Duration = Duration::from_hours(100 * 365 * 24);

/// The state of one key, and its handlers. Nothing is stored for a key until its state first changes. Until
/// then, each turn starts from `Default::default()`.
///
/// A *turn* is one run of [`handle`](Self::handle) or [`alarm`](Self::alarm). The turns of a key run one
/// after the other. Each begins with the state as it is read from its JSON, so a field that serde skips is
/// not kept. A value that JSON would change to `null` fails the turn: a NaN, an infinity, `Some(None)` or
/// `Some(())`. Variants of an untagged enum must differ in their JSON: otherwise a value may be read back as
/// an earlier variant and lose a field. That fails the turn too.
///
/// A turn that returns `Err`, panics, takes [too long](crate::Host::turn_timeout) or exceeds a limit changes
/// nothing, and affects no other key. Its caller gets [`Failed`](leasehold_service::CallError::Failed), with
/// the first 500 bytes of the error. A state and a reply may each have 256 KiB as JSON.
///
/// # Example
/// ```
/// use leasehold::entity::prelude::*;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// enum Msg { Deposit(u64), Withdraw(u64, Reply<Option<u64>>) }
/// protocol!(Msg, name = "account");
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Account { balance: u64 }
///
/// impl Entity for Account {
///     const KIND: &str = "account";
///     type Protocol = Msg;
///     type Shared = ();
///
///     async fn handle(&mut self, message: Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
///         match message {
///             Msg::Deposit(amount) => self.balance += amount,
///             Msg::Withdraw(amount, reply) => {
///                 let rest = self.balance.checked_sub(amount);
///                 self.balance = rest.unwrap_or(self.balance);
///                 reply.send(rest); // An expected refusal is a reply, not an error.
///             }
///         }
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), BoxError> {
/// let replica = Replica::in_memory().await?;
/// let group = replica.node.shards("accounts", 16);
/// let ada = replica.serve_entities(group, replica.storage.host::<Account>(())).await?.key("ada");
/// ada.tell(Msg::Deposit(10)).await?;
/// assert_eq!(call!(ada, Msg::Withdraw, 7)?, Some(3));
/// assert_eq!(call!(ada, Msg::Withdraw, 7)?, None);
/// # Ok(())
/// # }
/// ```
pub trait Entity: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The name under which entities of this type are stored. It must be 1 to 200 bytes long, and must not be
    /// `checkpoint`.
    ///
    /// Run `leasehold entity rename` before you change the name, or the program will not find the existing
    /// entities. A replica detects a forgotten rename as follows:
    ///
    /// * If its group belongs to another kind, startup fails.
    /// * If the group is new too, and [`replacing`](crate::Host::replacing) names the former group, startup
    ///   fails too.
    /// * If the group is new and `replacing` is not set, the replica starts. It warns only if it finds,
    ///   within its first ten minutes, another kind that no replica serves.
    ///
    /// After a renaming, a sender that still runs can store messages for the old name for up to 20 s, and
    /// then its turns fail.
    const KIND: &'static str;

    /// The version of the state, which is stored with each row. Raise it when you add or change a field: a
    /// program that does not know the field refuses the row. Older rows pass through
    /// [`upgrade`](Self::upgrade). Calls to an entity whose row is newer than
    /// [`READS_UP_TO`](Self::READS_UP_TO) fail.
    const VERSION: u32 = 1;

    /// The newest version that this program can read. A row that is newer than [`VERSION`](Self::VERSION) is
    /// deserialized directly, and keeps its version when it is rewritten.
    ///
    /// To go from version 1 to 2 without failed calls, deploy twice:
    ///
    /// 1. Deploy the new type with `VERSION = 1` and `READS_UP_TO = 2`.
    /// 2. Deploy it with `VERSION = 2`.
    ///
    /// While both programs run, the first may rewrite rows of version 2. The second does not
    /// [`upgrade`](Self::upgrade) those rows, so it must be able to read them as they are.
    const READS_UP_TO: u32 = Self::VERSION;

    /// The stored fields that this program drops on purpose. A field that the type lacks and that is not
    /// listed [fails the turn](crate::Host::strict), also if [`upgrade`](Self::upgrade) ignores it. An
    /// unlisted field that is empty, zero or `false` is preserved instead.
    ///
    /// Each entry is a path, as shown in that error: the names in the JSON, joined by dots. `*` stands for
    /// any position in a list or key of a map, as in `lines.*.discount`. A path also covers everything nested
    /// in the field. Keep the entry for as long as any row contains the field.
    /// [`Storage::send_to_all`](crate::Storage::send_to_all) removes the field from all rows.
    const REMOVED_FIELDS: &'static [&'static str] = &[];

    /// Like [`REMOVED_FIELDS`](Self::REMOVED_FIELDS), for waiting messages, timers and results. A path begins
    /// with the variant, as in `Renew.coupon`.
    const REMOVED_MESSAGE_FIELDS: &'static [&'static str] = &[];

    /// The enum of the requests, which is declared with [`protocol!`](leasehold_service::protocol).
    type Protocol: Protocol<Request = Self::Protocol> + Serialize + DeserializeOwned + Send;

    /// Resources shared by all turns, such as clients or the proxies of other entities; `()` if nothing.
    type Shared: Send + Sync + 'static;

    /// Handles one call, [message](Turn::send), [timer](Turn::timer) or result of a [`Task`]. If a call has a
    /// [`Reply`](leasehold_service::Reply), send it before you return `Ok`. It goes to the caller after the
    /// commit.
    ///
    /// A call that has no effect writes no state. If it has a [`once`](crate::EntityRef::once) id, its reply
    /// is stored all the same, and later calls with that id get the stored reply.
    ///
    /// The handler may run again for the same request, and may see changes of earlier turns that are never
    /// committed. See [`Turn::committed`].
    fn handle(
        &mut self,
        request: Self::Protocol,
        turn: &mut Turn<Self>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Handles the [alarm](Turn::alarm_in), which is cleared unless you set it again. After a failure, the
    /// alarm fires again, with a pause that grows from 1 s to 5 minutes. The default implementation returns
    /// an error.
    fn alarm(&mut self, turn: &mut Turn<Self>) -> impl Future<Output = Result<(), BoxError>> + Send {
        let _ = turn;
        async { Err("this program does not implement `Entity::alarm`".into()) }
    }

    /// Reads the JSON of a row whose version is below [`VERSION`](Self::VERSION). The row is rewritten with
    /// its next change, or by [`Storage::send_to_all`](crate::Storage::send_to_all).
    ///
    /// This function must have no side effects. To detect dropped fields, the library also calls it with
    /// altered field values, which may be invalid. Return an error for such input instead of panicking.
    ///
    /// If the function only compares a field with one value, as in `old["status"] == "active"`, the other
    /// values count as dropped. Then declare that field as [removed](Self::REMOVED_FIELDS).
    ///
    /// # Errors
    /// The default implementation always returns an error. On an error, calls to the key fail and its row is
    /// left unchanged.
    fn upgrade(version: u32, json: &str) -> Result<Self, BoxError> {
        let _ = (version, json);
        Err("this program does not implement `Entity::upgrade`".into())
    }
}

/// The context of one run of a handler. Through it, the handler sends messages, sets timers, starts tasks and
/// publishes events. These effects are committed together with the state, or not at all.
///
/// # Example
/// ```
/// # use leasehold::entity::{TestEntity, prelude::*};
/// # use serde::{Deserialize, Serialize};
/// # use std::time::Duration;
/// # #[derive(Serialize, Deserialize)]
/// # enum Msg { Invite(String), Invited(String), Expire }
/// # protocol!(Msg, name = "user", event = String);
/// # #[derive(Default, Serialize, Deserialize)]
/// # struct User { invited_by: Option<String> }
/// # impl Entity for User {
/// #     const KIND: &str = "user";
/// #     type Protocol = Msg;
/// #     type Shared = ();
/// async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
///     match message {
///         Msg::Invite(guest) => turn.send::<User>(guest, Msg::Invited(turn.key().into())),
///         Msg::Invited(host) => {
///             turn.publish(&host);
///             turn.timer("expiry", Duration::from_hours(24), Msg::Expire);
///             self.invited_by = Some(host);
///         }
///         Msg::Expire => turn.delete(),
///     }
///     Ok(())
/// }
/// # }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), BoxError> {
/// # let (mut ada, mut bob) = (TestEntity::<User>::new("ada", ()), TestEntity::<User>::new("bob", ()));
/// # ada.tell(Msg::Invite("bob".into())).await?;
/// # bob.tell(ada.take_messages::<User>().remove(0).1).await?;
/// # assert_eq!(bob.take_events(), ["ada"]);
/// # bob.run_timer("expiry").await?;
/// # assert!(bob.state().is_none());
/// # Ok(())
/// # }
/// ```
pub struct Turn<E: Entity> {
    pub(super) setup: Arc<Setup<E>>,
    /// The claim on the shard's rows. `None` in a [`TestEntity`](crate::TestEntity).
    pub(super) owner: Option<Arc<Owner>>,
    /// The key, and its chain of changes that build on each other.
    pub(super) lineage: Arc<Lineage>,
    /// `None` unless the turn handles a call.
    pub(super) call_id: Option<CallId>,
    /// The kind and the key of the sender.
    pub(super) sender: Option<(Arc<str>, Arc<str>)>,
    pub(super) sent_at: Option<SystemTime>,
    /// What the handler has requested so far, to be committed with the state.
    pub(super) effects: Effects,
}

impl<E: Entity> Turn<E> {
    /// The key of this entity.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.lineage.key
    }

    /// Returns the value that was passed to [`Storage::host`](crate::Storage::host).
    #[must_use]
    pub fn shared(&self) -> &E::Shared {
        &self.setup.shared
    }

    /// Returns the current time on the database's clock, accurate to within one round trip. When handling a
    /// timer, the result is never earlier than the timer's due time. With the database `memory:`, and in a
    /// [`TestEntity`](crate::TestEntity), it follows tokio's clock, which may be paused.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        self.setup.clock.time()
    }

    /// Returns the id of the call. This is the id that was passed to [`once`](crate::EntityRef::once), or
    /// else one that the proxy has generated from hexadecimal digits and a hyphen. It stays the same when the
    /// call is repeated. `None` if this turn is not that of a call.
    ///
    /// The caller chooses the id of `once`, so calls to other keys can have it too. If you pass it on as an
    /// idempotency key, combine it with the kind and the [key](Self::key).
    #[must_use]
    pub fn call_id(&self) -> Option<&str> {
        self.call_id.as_ref().map(|id| &**id.stored())
    }

    /// Returns the kind and key of this message's sender.
    ///
    /// * For a timer or a task result, the sender is this entity. A handler can check this to reject a result
    ///   that a caller has forged.
    /// * For a [checkpoint](crate::Checkpoint::send), the kind is `checkpoint` and the key is the lease name.
    ///   A named checkpoint appends a tab and its name to the key.
    /// * For a call, an alarm or a message inserted with SQL, the result is `None`.
    #[must_use]
    pub fn sender(&self) -> Option<(&str, &str)> {
        self.sender.as_ref().map(|(kind, key)| (&**kind, &**key))
    }

    /// Returns when this message was sent, by the database's clock. For a timer, that is when it was set, and
    /// for a result, when its task was started.
    ///
    /// Returns `None` for a call or an alarm.
    #[must_use]
    pub const fn sent_at(&self) -> Option<SystemTime> {
        self.sent_at
    }

    /// Returns how many more messages, timers or tasks of the same size as `message` fit within this turn's
    /// [limits](Self::send). Returns 0 if `message` cannot be serialized.
    #[must_use]
    pub fn room_for(&self, message: &impl Serialize) -> usize {
        serde_json::to_vec(message).map_or(0, |json| self.effects.outbox.room_for(json.len()))
    }

    /// Sends a message to an entity of any kind in this database. The message is sent only if this turn
    /// commits. It then takes effect in exactly one committed turn of the receiver, or
    /// [remains](crate::Host::max_failures) as a dead letter. The messages from one entity to another are
    /// handled in their order. If the variant has a `Reply`, pass
    /// [`Reply::none`](leasehold_service::Reply::none).
    ///
    /// This turn fails if:
    ///
    /// * The key is invalid, or the receiving kind is unknown to the database.
    /// * The message exceeds 256 KiB as JSON.
    /// * The turn creates more than 1,024 messages, timers and tasks, or they exceed 1 MiB in total.
    ///
    /// Queued messages are counted only every 2 to 20 s, so a burst can exceed the following limits.
    ///
    /// A receiver is full when 10,000 messages are queued for it, or 1,000,000 for its kind. A call whose
    /// handler sends to a full receiver fails with [`Overloaded`](leasehold_service::Reason::Overloaded), and
    /// has no effect.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Transfer(String, u64), Credit(u64) }
    /// # protocol!(Msg, name = "account");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Account { balance: u64 }
    /// # impl Entity for Account {
    /// #     const KIND: &str = "account";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     match message {
    ///         Msg::Transfer(to, amount) => {
    ///             self.balance = self.balance.checked_sub(amount).ok_or("the balance is too low")?;
    ///             // The debit and the message are committed together, so no crash loses the money.
    ///             turn.send::<Account>(to, Msg::Credit(amount));
    ///         }
    ///         Msg::Credit(amount) => self.balance += amount,
    ///     }
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut ada = TestEntity::new("ada", ()).with_state(&Account { balance: 10 });
    /// # ada.tell(Msg::Transfer("bob".into(), 7)).await?;
    /// # assert!(ada.tell(Msg::Transfer("bob".into(), 7)).await.is_err());
    /// # assert!(matches!(&ada.take_messages::<Account>()[..], [(to, Msg::Credit(7))] if to == "bob"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn send<To: Entity>(&mut self, key: impl AsRef<str>, message: To::Protocol) {
        let body = message_body::<To>(&{ message }, &self.setup.mismatches);
        self.effects.outbox.push::<To>(key.as_ref(), None, body);
    }

    /// Sends this entity a message after a delay, and replaces the timer or task of that name. A name has 1
    /// to 200 bytes. The delay is counted from the commit, by the database's clock. More than 100 years count
    /// as 100 years.
    ///
    /// A timer is never early, and can be a second late. If its turn fails, it fires again, with a pause that
    /// grows from 1 s to 5 minutes. The limits are those of [`send`](Self::send).
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # use std::time::Duration;
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Issue, Overdue, Paid }
    /// # protocol!(Msg, name = "invoice");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Invoice { is_overdue: bool }
    /// # impl Entity for Invoice {
    /// #     const KIND: &str = "invoice";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     match message {
    ///         Msg::Issue => turn.timer("due", Duration::from_hours(14 * 24), Msg::Overdue),
    ///         Msg::Overdue => self.is_overdue = true,
    ///         Msg::Paid => {
    ///             self.is_overdue = false;
    ///             turn.cancel("due"); // `Overdue` cannot arrive after this turn.
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut invoice = TestEntity::<Invoice>::new("17", ());
    /// # invoice.tell(Msg::Issue).await?;
    /// # assert_eq!(invoice.timer("due"), Some(Duration::from_hours(14 * 24)));
    /// # invoice.tell(Msg::Paid).await?;
    /// # assert_eq!(invoice.timer("due"), None);
    /// # Ok(())
    /// # }
    /// ```
    pub fn timer(&mut self, name: impl AsRef<str>, delay: Duration, message: E::Protocol) {
        let named_row =
            NamedRow { name: name.as_ref(), due: Due::After(delay.min(LONGEST_DELAY)), task: None };
        let body = message_body::<E>(&{ message }, &self.setup.mismatches);
        self.effects.outbox.push::<E>(&self.lineage.key, Some(named_row), body);
    }

    /// Like [`timer`](Self::timer), at a time of the database's clock. A time in the past is due at once.
    pub fn timer_at(&mut self, name: impl AsRef<str>, time: SystemTime, message: E::Protocol) {
        // A past time is clamped to now, because a long-overdue timer would look like a backlog.
        let now = self.now();
        let latest = self.now() + LONGEST_DELAY;
        let named_row = NamedRow { name: name.as_ref(), due: Due::At(time.clamp(now, latest)), task: None };
        let body = message_body::<E>(&{ message }, &self.setup.mismatches);
        self.effects.outbox.push::<E>(&self.lineage.key, Some(named_row), body);
    }

    /// Starts a task after the commit, and replaces the timer or task of that name. This turn fails if `T`
    /// was not [registered](crate::Host::task). The limits are those of [`timer`](Self::timer).
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Pay(u64), Charged }
    /// # protocol!(Msg, name = "order");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Order { has_charge: bool, is_paid: bool }
    /// # #[derive(Serialize, Deserialize)]
    /// # struct Charge { cents: u64 }
    /// # impl Task for Charge {
    /// #     const KIND: &str = "charge";
    /// #     type Entity = Order;
    /// #     async fn run(self, _: &Run<Order>) -> Result<Msg, BoxError> { Ok(Msg::Charged) }
    /// # }
    /// # impl Entity for Order {
    /// #     const KIND: &str = "order";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     match message {
    ///         // A second start would be a second task, with another idempotency key.
    ///         Msg::Pay(_) if self.has_charge => {}
    ///         Msg::Pay(cents) => {
    ///             self.has_charge = true;
    ///             turn.start("payment", Charge { cents });
    ///         }
    ///         // The task returns this message. It has no sender if a caller has forged it.
    ///         Msg::Charged if turn.sender() == Some((Self::KIND, turn.key())) => self.is_paid = true,
    ///         Msg::Charged => return Err("only the task reports a payment".into()),
    ///     }
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut order = TestEntity::<Order>::new("17", ());
    /// # order.tell(Msg::Pay(350)).await?;
    /// # order.tell(Msg::Pay(1)).await?;
    /// # assert_eq!(order.task::<Charge>("payment").unwrap().cents, 350);
    /// # assert!(order.tell(Msg::Charged).await.is_err());
    /// # order.finish_task("payment", Msg::Charged).await?;
    /// # assert!(order.state().unwrap().is_paid);
    /// # Ok(())
    /// # }
    /// ```
    pub fn start<T: Task<Entity = E>>(&mut self, name: impl AsRef<str>, task: T) {
        if !self.setup.can_start::<T>() {
            let why = format!("the task `{}` is not registered: add it with `Host::task`", T::KIND);
            self.effects.outbox.fail(why);
        }
        let kind_and_id = Some((T::KIND, AttemptId::random().to_hex()));
        let named_row = NamedRow { name: name.as_ref(), due: Due::After(Duration::ZERO), task: kind_and_id };
        let body = task_body(&{ task }, &self.setup.mismatches);
        self.effects.outbox.push::<E>(&self.lineage.key, Some(named_row), body);
    }

    /// Removes the timer or task of that name, if there is one. No later turn gets its message. A running
    /// task is dropped after the commit, but may have done its work.
    pub fn cancel(&mut self, name: impl AsRef<str>) {
        self.effects.outbox.cancel(name.as_ref());
    }

    /// Sends an event to the [subscribers](crate::EntityRef::subscribe) of this key, after the commit. Events
    /// are not stored. The turn fails if its events have more than 1 MiB in all. Each event counts as its
    /// JSON plus 256 bytes.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Bid(u64) }
    /// # protocol!(Msg, name = "auction", event = u64);
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Auction { highest: u64 }
    /// # impl Entity for Auction {
    /// #     const KIND: &str = "auction";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, Msg::Bid(cents): Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     if cents > self.highest {
    ///         self.highest = cents;
    ///         turn.publish(&cents); // The protocol declares `event = u64`.
    ///     }
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut auction = TestEntity::<Auction>::new("lot-7", ());
    /// # for cents in [5, 3, 8] { auction.tell(Msg::Bid(cents)).await?; }
    /// # assert_eq!(auction.take_events(), [5, 8]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn publish(&mut self, event: &<E::Protocol as Protocol>::Event) {
        self.effects.publish(json::to_sent_as_same_type(event));
    }

    /// Adds a value to this turn's entry in the [history](crate::History) of its key. This counts as an
    /// effect even if the state is unchanged.
    ///
    /// The turn fails if its kind [keeps](crate::Host::keep_history) no history, if the value cannot be read
    /// again from its JSON, or if its values have more than 256 KiB in all.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { SetPrice(u64) }
    /// # protocol!(Msg, name = "product");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Product { price: u64 }
    /// # impl Entity for Product {
    /// #     const KIND: &str = "product";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, Msg::SetPrice(cents): Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     turn.record(&(self.price, cents)); // the old price, and the new one
    ///     self.price = cents;
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut product = TestEntity::new("tea", ()).with_state(&Product { price: 300 });
    /// # product.tell(Msg::SetPrice(350)).await?;
    /// # assert_eq!(product.history::<(u64, u64)>()[0].values, [(300, 350)]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn record<V: Serialize + DeserializeOwned>(&mut self, value: &V) {
        let json = match self.setup.keep_history {
            Some(_) => to_json("recorded value", value),
            None => Err("this kind keeps no history: turn it on with `Host::keep_history`".into()),
        };
        self.effects.record(json);
    }

    /// Sets the one alarm of this entity, and replaces an earlier one. The delay is counted from the commit,
    /// by the database's clock. More than 100 years count as 100 years. Each process looks for due alarms
    /// once a second.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # use std::time::Duration;
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { Visit(String) }
    /// # protocol!(Msg, name = "session");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Session { last_page: String }
    /// # impl Entity for Session {
    /// #     const KIND: &str = "session";
    /// #     type Protocol = Msg;
    /// #     type Shared = ();
    /// async fn handle(&mut self, Msg::Visit(page): Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     self.last_page = page;
    ///     turn.alarm_in(Duration::from_mins(30)); // Each visit postpones the end of the session.
    ///     Ok(())
    /// }
    ///
    /// async fn alarm(&mut self, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     turn.delete();
    ///     Ok(())
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mut session = TestEntity::<Session>::new("ada", ());
    /// # session.tell(Msg::Visit("/cart".into())).await?;
    /// # assert_eq!(session.alarm(), Some(Duration::from_mins(30)));
    /// # session.run_alarm().await?;
    /// # assert!(session.state().is_none());
    /// # Ok(())
    /// # }
    /// ```
    pub fn alarm_in(&mut self, delay: Duration) {
        self.effects.alarm = AlarmChange::Set(delay.min(LONGEST_DELAY));
    }

    /// Removes the alarm, if there is one.
    pub const fn cancel_alarm(&mut self) {
        self.effects.alarm = AlarmChange::Cancel;
    }

    /// Deletes the stored state, including any changes that this turn makes to it. Also cancels the alarm,
    /// timers and tasks that have been set so far. The next turn starts from the default state.
    ///
    /// Pending messages are still delivered, retried calls are still answered from their *receipts* (stored
    /// replies), and the history stays.
    pub const fn delete(&mut self) {
        self.effects.deletes = true;
        self.effects.outbox.cancel_all();
        self.cancel_alarm();
    }

    /// Like [`delete`](Self::delete), and also removes the waiting messages, the dead letters and the history
    /// of this key, and the replies in its receipts. This turn is not recorded in the history. Messages that
    /// this entity has sent to others still arrive.
    ///
    /// One commit deletes at most 5,000 history entries, across all keys that it erases. Remaining entries
    /// are deleted in the background, and until then are visible only through SQL.
    ///
    /// Some data remains for up to 5 minutes:
    ///
    /// * The emptied receipts, which contain the key and the call ids. They make the retry of an in-flight
    ///   call fail instead of taking effect twice.
    /// * The receipt of this call, including its reply.
    /// * On PostgreSQL, possibly an earlier reply that contains no text, such as a number. Such a reply is
    ///   stored without its key.
    pub const fn erase(&mut self) {
        self.effects.erases = true;
        self.delete();
    }

    /// Waits until all earlier turns of this key are committed. Await it before an effect outside of the
    /// database that depends on the state. This turn can still fail or run again, so that effect needs an
    /// idempotency key. A slow database does not use up the turn's [timeout](crate::Host::turn_timeout).
    ///
    /// # Errors
    /// If those turns may not have been committed. The handler should propagate the error.
    ///
    /// # Example
    /// ```
    /// # use leasehold::entity::{TestEntity, prelude::*};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Serialize, Deserialize)]
    /// # enum Msg { MailStatement }
    /// # protocol!(Msg, name = "account");
    /// # #[derive(Default, Serialize, Deserialize)]
    /// # struct Account { balance: u64 }
    /// # #[derive(Clone, Default)]
    /// # struct Mailer(std::sync::Arc<std::sync::Mutex<Vec<u64>>>);
    /// # impl Mailer {
    /// #     async fn send_statement(&self, balance: u64, _: &str) -> Result<(), BoxError> {
    /// #         Ok(self.0.lock().unwrap().push(balance))
    /// #     }
    /// # }
    /// # impl Entity for Account {
    /// #     const KIND: &str = "account";
    /// #     type Protocol = Msg;
    /// #     type Shared = Mailer;
    /// async fn handle(&mut self, Msg::MailStatement: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
    ///     turn.committed().await?; // Before this, the balance may include a deposit that is never committed.
    ///     let call = turn.call_id().ok_or("only a caller can ask for a statement")?;
    ///     let idempotency_key = format!("{}/{:?}/{call}", Self::KIND, turn.key());
    ///     turn.shared().send_statement(self.balance, &idempotency_key).await
    /// }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let mailer = Mailer::default();
    /// # let mut ada = TestEntity::new("ada", mailer.clone()).with_state(&Account { balance: 10 });
    /// # ada.tell(Msg::MailStatement).await?;
    /// # assert_eq!(*mailer.0.lock().unwrap(), [10]);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn committed(&self) -> Result<(), BoxError> {
        let Some(owner) = &self.owner else { return Ok(()) };
        let _guard = CommitWaitGuard::new(&self.lineage);
        Ok(owner.confirm(&self.lineage).await?)
    }
}

/// A guard that marks the handler as waiting for the database. That time does not count against the turn's
/// timeout.
struct CommitWaitGuard<'a> {
    lineage: &'a Lineage,
}

impl<'a> CommitWaitGuard<'a> {
    fn new(lineage: &'a Lineage) -> Self {
        lineage.awaited_by.fetch_add(1, SeqCst);
        Self { lineage }
    }
}

impl Drop for CommitWaitGuard<'_> {
    fn drop(&mut self) {
        self.lineage.awaited_by.fetch_sub(1, SeqCst);
    }
}

impl<E: Entity> fmt::Debug for Turn<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = self.owner.as_ref().map_or("a test", |owner| owner.term.name().as_str());
        write!(f, "Turn({} in {location})", E::KIND)
    }
}
