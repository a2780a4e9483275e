//! The versions of Redis and Valkey that tests run against.

use std::path::PathBuf;

/// A server implementation and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Flavour {
    /// Redis 7.0 if `cargo xtask servers` has installed it, else `redis-server` on the path.
    #[default]
    System,
    /// Redis 6.2, the oldest that leasehold works with.
    Redis62,
    /// Redis 8.2 or later; `cargo xtask servers` installs 8.8.
    Redis82,
    /// Valkey.
    Valkey,
}

impl Flavour {
    /// All flavours.
    pub const ALL: [Self; 4] = [Self::System, Self::Redis62, Self::Redis82, Self::Valkey];

    /// Returns the path of the server's [program](crate::needs::program). It can be overridden with
    /// `LEASEHOLD_REDIS`, `LEASEHOLD_REDIS_6_2`, `LEASEHOLD_REDIS_8_2` and `LEASEHOLD_VALKEY`.
    #[must_use]
    pub fn program(self) -> PathBuf {
        let (package, name) = match self {
            Self::System => ("redis", "redis-server"),
            Self::Redis62 => ("redis-6.2", "redis-server"),
            Self::Redis82 => ("redis-8", "redis-server"),
            Self::Valkey => ("valkey", "valkey-server"),
        };
        crate::needs::program(package, name)
    }

    /// Returns whether the server supports the setting `enable-debug-command`.
    pub(super) fn has_debug_setting(self) -> bool {
        self != Self::Redis62
    }
}
