//! The traits and macros with which users declare a protocol.

use leasehold_runtime::Notice;
use serde::{Serialize, de::DeserializeOwned};

/// The types that a service and its callers share. They are serialized as JSON, even within one process.
/// Therefore the keys of maps must be strings or numbers, and an infinite or NaN float becomes `null`.
///
/// [`protocol!`](macro@crate::protocol) implements this for an enum in which each request has its own type of
/// reply.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a protocol",
    note = "name the enum of the requests here, and declare it with `leasehold_service::protocol!(TheEnum, name = \"…\");`"
)]
pub trait Protocol: 'static {
    /// What callers send: usually an enum.
    type Request: Serialize + DeserializeOwned + Send + 'static;
    /// What the actor publishes; `()` if nothing.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// The name of the protocol, which appears in the spans of calls. A leader refuses a caller whose
    /// protocol has another name. The default is empty, which turns that check off.
    const NAME: &'static str = "";

    /// The version of the protocol. Raise it when the types change in a way that older programs would
    /// misread.
    const VERSION: u32 = 1;

    /// Returns whether the actor serves callers of `version`. By default, only [`Self::VERSION`] is accepted.
    #[must_use]
    fn accepts(version: u32) -> bool {
        version == Self::VERSION
    }
}

/// Makes an enum a [`Protocol`] in which each request has its own type of reply.
///
/// Send a variant that has a [`Reply`](crate::Reply) field with [`call!`](crate::call) or
/// [`Proxy::ask`](crate::Proxy::ask). Send any other variant with [`Proxy::tell`](crate::Proxy::tell). Serve
/// the actor with [`Replica::serve_actor`](crate::Replica::serve_actor).
///
/// ```
/// use leasehold::service::{Reply, protocol};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// enum Orders {
///     Place { item: String, reply: Reply<Result<u64, String>> },
///     Depth(Reply<usize>),
///     Note(String),
/// }
///
/// protocol!(Orders, name = "orders", event = u64, version = 2, accepts = 1..=2);
/// ```
///
/// Only `name` is required. The other arguments must appear in the order shown. By default, the event is
/// `()`, the version is 1, and only callers of the same version are accepted.
#[macro_export]
macro_rules! protocol {
    (
        $requests:ty,
        name = $name:expr
        $(, event = $event:ty)?
        $(, version = $version:expr)?
        $(, accepts = $accepts:expr)?
        $(,)?
    ) => {
        impl $crate::Protocol for $requests {
            type Request = Self;
            // The parentheses yield `()` if no event type is given.
            #[allow(unused_parens)]
            type Event = ($($event)?);
            const NAME: &'static str = $name;
            $(const VERSION: u32 = $version;)?
            $(fn accepts(version: u32) -> bool {
                ($accepts).contains(&version)
            })?
        }
    };
}

/// Calls the elected actor and awaits its answer, like ractor's `call!`. It is short for
/// [`proxy.ask(|reply| …).await`](crate::Proxy::ask), and fills in the [`Reply`](crate::Reply):
///
/// | you write | it sends | the `Reply` must be |
/// |---|---|---|
/// | `call!(proxy, Msg::Add, 5)` | `Msg::Add(5, reply)` | the last field |
/// | `call!(proxy, Msg::Set { count: 5 })` | `Msg::Set { count: 5, reply }` | the field `reply` |
///
/// ```
/// # use leasehold::service::{CallError, Proxy, Reply, call, protocol};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// enum Msg { Add(u64, Reply<u64>), Name(Reply<String>), Set { count: u64, reply: Reply<()> } }
/// # protocol!(Msg, name = "counter");
/// # async fn example(counter: Proxy<Msg>) -> Result<(), CallError> {
/// let count: u64 = call!(counter, Msg::Add, 5)?;
/// let name: String = call!(counter, Msg::Name)?;
/// call!(counter, Msg::Set { count })?;
/// # Ok(())
/// # }
/// ```
///
/// The compiler checks the type of the reply:
///
/// ```compile_fail,E0308
/// # use leasehold::service::{CallError, Proxy, Reply, call, protocol};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # enum Msg { Add(u64, Reply<u64>), Name(Reply<String>) }
/// # protocol!(Msg, name = "counter");
/// # async fn example(counter: Proxy<Msg>) -> Result<(), CallError> {
/// let count: u64 = call!(counter, Msg::Name)?;
/// # Ok(())
/// # }
/// ```
#[macro_export]
macro_rules! call {
    ($proxy:expr, $variant:path $(, $argument:expr)* $(,)?) => {
        $proxy.ask(|reply| $variant($($argument,)* reply)).await
    };
    // A `path` fragment cannot begin a struct expression, so this matches the segments.
    ($proxy:expr, $($variant:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? } $(,)?) => {
        $proxy.ask(|reply| $($variant)::+ { $($field $(: $value)?,)* reply }).await
    };
}

/// The messages of an actor that [`Network::serve_actor`](crate::Network::serve_actor) runs.
///
/// An enum that was declared with [`protocol!`](macro@crate::protocol) already implements this trait.
/// Implement it if the actor also has messages of its own, which callers must not be able to send, or if it
/// wants [`Notice`]s.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the message of a served actor",
    note = "if callers may send all its variants, declare it with `leasehold_service::protocol!({Self}, name = \"…\");`",
    note = "if one variant has the requests of a protocol, implement `ServiceMessage` for it"
)]
pub trait ServiceMessage: Sized + 'static {
    /// The enum of the requests.
    type Protocol: Protocol<Request = Self::Protocol> + Serialize + DeserializeOwned;

    /// Wraps a request.
    fn request(request: Self::Protocol) -> Self;

    /// Returns the request that [`request`](Self::request) has wrapped, or `None` for any other message. The
    /// network uses this to recognise and skip a call that has expired while it waited in the mailbox.
    fn as_request(&self) -> Option<&Self::Protocol>;

    /// Converts a lifecycle notice into a message, or returns `None` if the actor does not handle that
    /// notice. The default implementation always returns `None`.
    ///
    /// If this returns `None` for `Quiesce`, the actor is stopped automatically once it has handled its
    /// calls. Its `post_stop` can leave a note, which passes state to the next leader.
    #[must_use]
    fn notice(notice: Notice) -> Option<Self> {
        drop(notice);
        None
    }
}

#[diagnostic::do_not_recommend]
impl<P: Protocol<Request = P> + Serialize + DeserializeOwned> ServiceMessage for P {
    type Protocol = Self;

    fn request(request: Self) -> Self {
        request
    }

    fn as_request(&self) -> Option<&Self> {
        Some(self)
    }
}
