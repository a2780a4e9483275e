//! What a user implements.

use crate::Reply;
use leasehold::Worker;
use serde::{Serialize, de::DeserializeOwned};

/// The types that a service and its callers share. They travel as JSON, also within one process. So the keys of maps
/// must be texts or numbers, and an infinite or NaN float becomes `null`.
pub trait Protocol: 'static {
    /// What callers send: usually an enum.
    type Request: Serialize + DeserializeOwned + Send + 'static;
    /// What the actor answers. Make it a `Result` for the errors of your application.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// What the actor publishes; `()` if nothing.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// Raise it when the types change in a way that older programs would misread.
    const VERSION: u32 = 1;

    /// Whether the actor serves callers of this version. By default, only those of its own.
    #[must_use]
    fn accepts(version: u32) -> bool {
        version == Self::VERSION
    }
}

/// A worker actor that takes calls. Start it with [`Network::serve`](crate::Network::serve).
pub trait Service: Worker {
    /// Its protocol. This may be `Self`, if callers know the actor's type.
    type Protocol: Protocol;

    /// Converts a call or a cast into the actor's own message type. For a cast, nobody waits for `reply`.
    fn request(
        request: <Self::Protocol as Protocol>::Request,
        reply: Reply<<Self::Protocol as Protocol>::Reply>,
    ) -> Self::Msg;
}
