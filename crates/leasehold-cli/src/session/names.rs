//! Resolves lease names that contain a password. Only earlier releases could store such names, but operators
//! must still be able to refer to them.

use super::Session;
use crate::{exit::Exit, say};
use leasehold::LeaseName;
use leasehold_core::{
    Verb,
    internal::name::{has_password, masked},
};
use std::collections::BTreeSet;

impl Session {
    /// Resolves a name that the operator has typed. A name with a password must be in the store already, and
    /// may be typed masked, as `status` shows it. Only the part before the password is sent to the store, in
    /// case the name is really a URL that was typed by mistake.
    pub(crate) async fn resolve_name(&self, name: &LeaseName) -> Result<LeaseName, Exit> {
        if !has_password(name.as_str()) {
            return Ok(name.clone());
        }

        let masked_name = masked(name.as_str());
        let prefix = masked_name.split("***").next().unwrap_or_default();
        let leases = self.request(Verb::List, self.store.list(prefix)).await?;
        // Each schedule has a ledger, the record of its runs, so this lists the schedules.
        let ledgers = self.request(Verb::List, self.store.ledgers(prefix)).await?;
        let lease_names = leases.into_iter().flatten().map(|record| record.name);
        let stored_names: BTreeSet<_> =
            lease_names.chain(ledgers.into_iter().map(|(name, _)| name)).collect();

        // The name was typed with its password. A prefix is enough, because it may name a group of leases.
        if stored_names.iter().any(|stored| stored.as_str().starts_with(name.as_str())) {
            return Ok(name.clone());
        }

        // Otherwise it may have been typed masked, which is how `Display` writes a name.
        let masked_matches: Vec<_> =
            stored_names.iter().filter(|stored| stored.to_string() == name.as_str()).collect();
        match masked_matches[..] {
            [only] => return Ok(only.clone()),
            [] => say::note(format_args!(
                "there is no lease or schedule {name}; if this is the store, write --store before it"
            )),
            _ => say::note(format_args!(
                "several names are shown as {name}: write the password in place of ***"
            )),
        }
        Err(Exit::Usage)
    }

    /// Like [`resolve_name`](Self::resolve_name), for several names.
    pub(crate) async fn resolve_names(&self, names: &[LeaseName]) -> Result<Vec<LeaseName>, Exit> {
        futures_util::future::try_join_all(names.iter().map(|name| self.resolve_name(name))).await
    }
}
