//! The versions of etcd that tests run against.

use std::path::PathBuf;

/// A version of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Flavour {
    /// etcd 3.4, the oldest supported version.
    Etcd34,
    /// etcd 3.5.
    #[default]
    Etcd35,
}

impl Flavour {
    /// Returns the path of the binary `name` (`etcd` or `etcdctl`) for this version. `cargo xtask servers`
    /// installs both in `target/tools`. Set `LEASEHOLD_ETCD_3_4` or `LEASEHOLD_ETCD_3_5` to use another
    /// directory.
    #[must_use]
    pub fn program(self, name: &str) -> PathBuf {
        let package = match self {
            Self::Etcd34 => "etcd-3.4",
            Self::Etcd35 => "etcd-3.5",
        };
        crate::needs::program(package, name)
    }
}
