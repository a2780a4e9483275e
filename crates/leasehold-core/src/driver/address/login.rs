//! The user and the password in a store's address.

use super::{Secret, refuse};
use crate::StoreErrorKind;

/// Credentials for the server. Some servers take a password without a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Login {
    /// The user name. An empty one is parsed as `None`.
    pub user: Option<String>,
    /// The password. An empty one in the address is parsed as `None`.
    pub password: Option<Secret>,
}

impl Login {
    /// Returns both the user and the password, or `None` if neither is set. Use this for a server that needs
    /// both.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if only one of them is set.
    pub fn pair(self) -> Result<Option<(String, Secret)>, StoreErrorKind> {
        match (self.user, self.password) {
            (Some(user), Some(password)) => Ok(Some((user, password))),
            (None, None) => Ok(None),
            _ => refuse("a user needs a password, and a password needs a user: write USER:PASSWORD@HOST"),
        }
    }
}
