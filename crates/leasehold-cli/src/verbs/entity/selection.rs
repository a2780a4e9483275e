//! Builds the [`Filter`] that selects messages, timers and tasks from command-line options.

use crate::cli;
use leasehold_entity::extension::admin::Filter;

/// Converts the filter options, except for `options.key`, which callers pass separately.
pub(super) fn to_admin_filter(options: &cli::Filter) -> Filter {
    Filter {
        prefix: options.prefix.clone(),
        trigger: options.trigger.clone(),
        variant: options.variant.clone(),
        name: options.name.clone(),
        error: options.error.clone(),
        older_than: options.older_than,
        newer_than: options.newer_than,
        group: options.group.clone(),
    }
}
