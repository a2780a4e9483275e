//! Ties the name of a topic to the type of its values.

use leasehold_core::internal::feed::topic::MAX_NAME_BYTES;
use std::{fmt, marker::PhantomData};

/// The name of a topic whose values have the type `T`.
///
/// Declare it once, and pass it to [`Topics::topic`](super::Topics::topic) everywhere. The compiler then refuses a
/// mistyped name, and a value of another type.
///
/// ```
/// use leasehold::topic::{TopicError, TopicName, Topics};
///
/// const PRICES: TopicName<u64> = TopicName::new("prices");
///
/// async fn raise(db: &impl Topics) -> Result<String, TopicError> {
///     db.topic(PRICES).send("tea", &350).await
/// }
/// ```
/// ```compile_fail,E0308
/// # use leasehold::topic::{TopicError, TopicName, Topics};
/// # const PRICES: TopicName<u64> = TopicName::new("prices");
/// async fn raise(db: &impl Topics) -> Result<String, TopicError> {
///     db.topic(PRICES).send("tea", &3.5).await // this is no `u64`
/// }
/// ```
pub struct TopicName<T> {
    name: &'static str,
    value: PhantomData<fn(T) -> T>,
}

impl<T> TopicName<T> {
    /// Creates a name.
    ///
    /// # Panics
    /// Unless `name` has 1 to 80 bytes. For a constant, that is an error of the compiler. The methods of the topic check
    /// the [other limits](super#limits).
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        assert!(!name.is_empty() && name.len() <= MAX_NAME_BYTES, "the name of a topic has 1 to 80 bytes");
        Self { name, value: PhantomData }
    }

    /// Returns the name.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        self.name
    }
}

/// Names a topic with values of the type `T`: a [`TopicName<T>`], or a reference to a string, which fits any type.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not name a topic of `{T}`",
    note = "pass a `TopicName<{T}>`, or a `&str`"
)]
pub trait AsTopicName<T> {
    /// Returns the name.
    fn as_topic_name(&self) -> &str;
}

impl<T> AsTopicName<T> for TopicName<T> {
    fn as_topic_name(&self) -> &str {
        self.name
    }
}

impl<T, S: AsRef<str> + ?Sized> AsTopicName<T> for &S {
    fn as_topic_name(&self) -> &str {
        S::as_ref(self)
    }
}

impl<T> Clone for TopicName<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for TopicName<T> {}

impl<T> fmt::Debug for TopicName<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TopicName").field(&self.name).finish()
    }
}
