//! The state that the threads of a store share.

use crate::{Config, busy_wait::BusyWait, config, error::Fault, files::Files, shared_boot_id::SharedBootId};
use std::sync::{Arc, OnceLock};

/// The state of a store that does not change once it is open.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) files: Files,
    /// `sqlite:` and the resolved path. It contains no secret.
    pub(crate) address: String,
    /// The kernel's id of this boot.
    kernel_boot_id: Arc<str>,
    /// The id that all processes with this store open agree on. In a container, `kernel_boot_id` may differ
    /// from it.
    shared_boot_id: OnceLock<SharedBootId>,
    pub(crate) config: Config,
}

impl Shared {
    /// Resolves a configuration, and creates the directory.
    pub(crate) fn new(config: Config) -> Result<Self, Fault> {
        config::check_path(&config.path)?;
        let files = Files::resolve(&config.path)?;
        let address = format!("sqlite:{}", files.db.display());
        Ok(Self {
            address,
            kernel_boot_id: config.boot_id()?,
            shared_boot_id: OnceLock::new(),
            files,
            config,
        })
    }

    /// Determines the shared boot id. Call this only once the database is known to belong to leasehold,
    /// because it creates a file beside it.
    pub(crate) fn init_boot_id(&self, busy_wait: &BusyWait) -> Result<(), Fault> {
        if self.shared_boot_id.get().is_none() {
            drop(self.shared_boot_id.set(SharedBootId::find(&self.files, &self.kernel_boot_id, busy_wait)?));
        }
        Ok(())
    }

    /// Returns the id of the boot whose clock the stored times belong to. Until [`Self::init_boot_id`] has
    /// run, that is the kernel's id.
    pub(crate) fn boot(&self) -> &str {
        self.shared_boot_id.get().map_or(&*self.kernel_boot_id, |shared_boot_id| &*shared_boot_id.id)
    }
}
