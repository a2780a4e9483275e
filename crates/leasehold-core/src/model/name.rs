//! Names of leases, replicas and resources, and their rules.

mod password;

pub use password::{has_password, masked, masked_address, masked_line};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{fmt, sync::Arc};

/// The longest name, in bytes of UTF-8.
pub const MAX_NAME_BYTES: usize = 200;

/// Why a name was refused. Nothing was sent to a store.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name had no bytes.
    #[error("a {what} name must not be empty: give it 1 to {MAX_NAME_BYTES} bytes")]
    Empty {
        /// The kind of name.
        what: &'static str,
    },
    /// The name was longer than [`MAX_NAME_BYTES`].
    #[error(
        "a {what} name of {bytes} bytes is too long: shorten or hash it to at most {MAX_NAME_BYTES} bytes \
         of UTF-8"
    )]
    TooLong {
        /// The kind of name.
        what: &'static str,
        /// The name's length in bytes.
        bytes: usize,
    },
    /// The name contained a control character (Unicode category Cc, which includes NUL, tab and newline).
    #[error(
        "a {what} name must not contain control characters: found U+{:04X} at byte {at}",
        u32::from(*found)
    )]
    Control {
        /// The kind of name.
        what: &'static str,
        /// The character.
        found: char,
        /// The character's byte offset.
        at: usize,
    },
    /// The name contained an address with a password, which would be exposed in logs and to every reader of
    /// the store.
    #[error("a {what} name must not contain an address with a password: leave the password out")]
    Password {
        /// The kind of name.
        what: &'static str,
    },
}

crate::debug_as_message!(NameError);

/// Checks the length and the characters of a name. `what` is the kind of name, for the error.
fn validate_name(what: &'static str, text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty { what });
    }
    if text.len() > MAX_NAME_BYTES {
        return Err(NameError::TooLong { what, bytes: text.len() });
    }
    match text.char_indices().find(|(_, c)| c.is_control()) {
        Some((at, found)) => Err(NameError::Control { what, found, at }),
        None => Ok(()),
    }
}

/// Defines a validated name type. `$what` is the kind of name in error messages.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Creates a name, which must be 1 to [`MAX_NAME_BYTES`] bytes of UTF-8 without control
            /// characters, and without an address that has a password, such as `redis://app:secret@host` or
            /// `host=db password=secret`.
            ///
            /// Names are compared byte by byte: case, spaces and Unicode normal forms matter, so `é` as one
            /// code point differs from `e` with a combining accent.
            ///
            /// # Errors
            /// [`NameError`] says which rule was broken.
            pub fn new(text: impl Into<Arc<str>>) -> Result<Self, NameError> {
                let name = Self::from_stored(text)?;
                if has_password(&name.0) { Err(NameError::Password { what: $what }) } else { Ok(name) }
            }

            /// Creates a name from text that was read from a store. Deserialization uses this too.
            ///
            /// Unlike [`new`](Self::new), this accepts an address with a password, because releases up to
            /// 0.1.3 could store such names. `Display` and `Debug` show `***` in place of the password.
            ///
            /// # Errors
            /// [`NameError`] if another rule of [`new`](Self::new) was broken.
            pub fn from_stored(text: impl Into<Arc<str>>) -> Result<Self, NameError> {
                let text = text.into();
                validate_name($what, &text)?;
                Ok(Self(text))
            }

            /// Returns the name. Unlike `Display`, this does not mask a password.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&masked(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*masked(&self.0), f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::from_stored(String::deserialize(deserializer)?).map_err(D::Error::custom)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<&str> for $name {
            type Error = NameError;
            fn try_from(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl From<&$name> for $name {
            fn from(name: &$name) -> Self {
                name.clone()
            }
        }

        impl From<&$name> for Arc<str> {
            fn from(name: &$name) -> Self {
                name.0.clone()
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0.as_ref().to_owned()
            }
        }
    };
}

name! {
    /// The name of a lease: a job that only one replica may do at a time.
    ///
    /// # Examples
    /// ```
    /// # use leasehold_core as leasehold;
    /// use leasehold::{LeaseName, NameError};
    ///
    /// let name = LeaseName::new("billing/invoices")?;
    /// assert_eq!(name.as_str(), "billing/invoices");
    /// assert!(matches!(LeaseName::new(""), Err(NameError::Empty { .. })));
    /// # Ok::<(), NameError>(())
    /// ```
    LeaseName, "lease"
}
name! {
    /// The name of a running process, in readable form.
    ///
    /// The id is only a label: two processes with the same id are distinguished by the attempt ids of their
    /// claims.
    ///
    /// # Examples
    /// ```
    /// # use leasehold_core as leasehold;
    /// use leasehold::ReplicaId;
    ///
    /// let configured = ReplicaId::new("web-1")?;
    /// assert_eq!(configured.as_str(), "web-1");
    /// assert_ne!(ReplicaId::generate(), configured);
    /// # Ok::<(), leasehold_core::NameError>(())
    /// ```
    ReplicaId, "replica"
}
name! {
    /// The name of a resource that checks fencing tokens.
    ResourceName, "resource"
}

/// Lets a function that takes `impl TryInto<LeaseName>` accept a `LeaseName`, whose conversion cannot fail.
impl From<std::convert::Infallible> for NameError {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}

/// The placeholder that is stored as the holder of a lease while it is held in shared mode.
const SHARED: &str = "(shared)";
/// The placeholders that a refusal names as the holder, if the name is held in its other form. They are not stored.
const SEMAPHORE: &str = "(semaphore)";
const LOCK: &str = "(lock)";

impl ReplicaId {
    /// Returns the placeholder that is recorded as the holder of every shared term.
    #[doc(hidden)]
    #[must_use]
    pub fn shared() -> Self {
        Self(SHARED.into())
    }

    /// Returns whether this is the [placeholder](Self::shared) of a shared term.
    #[doc(hidden)]
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.as_str() == SHARED
    }

    /// Returns the placeholder for the holders of a semaphore's places, which keep a lock of its name out.
    pub(crate) fn semaphore() -> Self {
        Self(SEMAPHORE.into())
    }

    /// Returns the placeholder for the holders of a lease, which keep a semaphore of its name out.
    pub(crate) fn lock() -> Self {
        Self(LOCK.into())
    }

    /// If this is one of those two placeholders, returns the form that holds the name: `semaphore` or `lock`.
    #[doc(hidden)]
    #[must_use]
    pub fn other_form(&self) -> Option<&str> {
        [SEMAPHORE, LOCK].contains(&self.as_str()).then(|| self.as_str().trim_matches(['(', ')']))
    }

    /// Generates an id of the form `<pid>-<8 random hex digits>`, for a process without a configured name.
    ///
    /// # Panics
    /// If the operating system's random number generator fails, like
    /// [`AttemptId::random`](crate::AttemptId::random).
    #[must_use]
    pub fn generate() -> Self {
        let random_hex = crate::AttemptId::random().to_hex();
        Self(format!("{}-{}", std::process::id(), &random_hex[..8]).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The conformance suite tests names that are unusual in other ways.
    #[test]
    fn accepts_names_that_only_resemble_credentials() {
        for text in [
            "'\"",
            "user:alice@example.com",
            "mailto:alice@example.com",
            "https://host:8080/users/@ada",
            "job:1@host",
            "job:nightly@host/shard/0",
            "s3://bucket/12:00/a@b",
            "unix:///run/a:b@c.sock",
            "postgres://host:5432/db?user=a@b",
            "job:reset,password=old",
            "https://example.com:8443/@alice?mail=a@b.c&token=1",
            "ssh://git@example.com:22/repo",
            "docker://nginx:1.25@sha256:0a1b",
            "postgres://app@db:5432/app?password_file=/run/p&user=a@b",
            "redis://a:6379,b:6379/user@x",
            "redis://[::1]/user@x",
            "redis://:@host",
            "s3://bucket/a:b@c",
            "report?key=eu",
            "job=reset reset-password=true",
        ] {
            assert_eq!(LeaseName::new(text).map(|n| n.to_string()), Ok(text.to_owned()));
        }
    }

    #[test]
    fn rejects_empty_names_long_names_and_control_characters() {
        assert_eq!(LeaseName::new(""), Err(NameError::Empty { what: "lease" }));
        assert_eq!(LeaseName::new("é".repeat(101)), Err(NameError::TooLong { what: "lease", bytes: 202 }));
        for (text, found, at) in
            [("a\0", '\0', 1), ("\n", '\n', 0), ("é\t", '\t', 2), ("a\u{85}", '\u{85}', 1)]
        {
            assert_eq!(LeaseName::new(text), Err(NameError::Control { what: "lease", found, at }));
        }
    }

    #[test]
    fn a_password_is_refused_in_a_new_name_and_masked_in_a_stored_one() {
        for (text, shown) in [
            ("redis://app:hunter2@host:6379/0", "redis://app:***@host:6379/0"),
            ("é/REDISS://hunter2@host/shard/0", "é/REDISS://***@host/shard/0"),
            ("consul://:hunter2@host", "consul://:***@host"),
            ("https://u:hun@ter2@host/@alice", "https://u:***@host/@alice"),
            ("postgres://u:hun/ter #2@host/db", "postgres://u:***@host/db"),
            ("postgres://u:hun@t/er2@host/db", "postgres://u:***@host/db"),
            ("postgres://host/db?user=u&password=hunter2&a=b", "postgres://host/db?user=u&password=***&a=b"),
            ("redis+sentinel://h/m?sentinel_password=hunter2", "redis+sentinel://h/m?sentinel_password=***"),
            ("from amqp://a:hunter2@x to etcd://b:hunter2@y", "from amqp://a:***@x to etcd://b:***@y"),
            ("host=db password = 'hun ter2' user=u", "host=db password =***"),
            ("Server=db;Pwd=hunter2", "Server=db;Pwd=***"),
            ("redis://:2024#hunter2@host:6379", "redis://:***@host:6379"),
            ("redis://hun#ter 2@host", "redis://***@host"),
            ("postgres://u:12/hunter2@host/db", "postgres://u:***@host/db"),
            ("postgres://u:12?hunter2@host/db", "postgres://u:***@host/db"),
            ("postgres://u #1:12 hunter2@host/db", "postgres://u #1:***@host/db"),
            ("etcd://u/v:hun://ter2@host", "etcd://u/v:***@host"),
            ("zk://u:hun@t er2@host", "zk://u:***@host"),
            ("consul://hun/ter2@host", "consul://***@host"),
            ("at redis://:1#hunter2@host for a@b.c", "at redis://:***@host for a@b.c"),
            ("postgres://host/db?pass%77ord=hunter2", "postgres://host/db?pass%77ord=***"),
            ("redis:/u:hunter2@host", "redis:/u:***@host"),
            ("host:6379,password=hunter2", "host:6379,password=***"),
        ] {
            assert_eq!(LeaseName::new(text), Err(NameError::Password { what: "lease" }), "{text}");
            assert!(ReplicaId::try_from(text).is_err() && ResourceName::new(shown).is_err(), "{text}");
            let json = serde_json::to_string(text).unwrap();
            let stored: LeaseName = serde_json::from_str(&json).unwrap();
            assert_eq!((stored.to_string(), format!("{stored:?}")), (shown.into(), format!("{shown:?}")));
            assert_eq!(serde_json::to_string(&stored).unwrap(), json);
        }
    }
}
