//! The options that set how a lease is held while a command runs.

use super::{HealthOptions, duration};
use leasehold::LeaseName;
use leasehold_core::{Timing, TimingError};
use std::time::Duration;

/// The default of `--grace`, unless the ttl is too short for it.
const MAX_DEFAULT_GRACE: Duration = Duration::from_secs(2);

/// How a lease is held and given up.
#[derive(Debug, clap::Args)]
pub struct Holding {
    /// The lease: 1 to 200 bytes of UTF-8 without control characters.
    ///
    /// It must not contain an address with a password, such as `redis://app:secret@host` or `host=db password=secret`. With the
    /// scheme of a store, `redis://a:1/b@c` counts as one too. Other URLs and mail addresses are fine.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::new(name))]
    pub name: LeaseName,

    /// How long the store keeps the lease without a renewal, 50ms to 24h. The lease is renewed every third of this time,
    /// so a long command needs no long ttl.
    #[arg(long, value_name = "DUR", default_value = "10s", value_parser = duration::ttl, allow_hyphen_values = true)]
    pub ttl: Duration,

    /// The time between TERM and KILL when the command must end [default: 2s, or a fifth of the ttl if that is less].
    #[arg(long, value_name = "DUR", value_parser = duration::span, allow_hyphen_values = true)]
    pub grace: Option<Duration>,

    /// Its health check.
    #[command(flatten)]
    pub health: HealthOptions,

    /// Let the store notice a crash of this process, so that the next replica does not wait for the ttl. Use it only if
    /// the resource checks fencing tokens.
    #[arg(long)]
    pub crash_witness: bool,
}

impl Holding {
    /// Returns the grace period: the time between TERM and KILL.
    ///
    /// The default is 2 s or a fifth of the ttl, whichever is less. For example, `--ttl 5s` gives 1 s. This
    /// keeps a short `--ttl` valid without `--grace`.
    #[must_use]
    pub fn grace(&self) -> Duration {
        self.grace.unwrap_or_else(|| MAX_DEFAULT_GRACE.min(self.ttl / 5))
    }

    /// Builds a validated [`Timing`] from the ttl and the grace period.
    ///
    /// # Errors
    /// If the ttl is out of range, or the grace period is too long for it.
    pub fn timing(&self) -> Result<Timing, TimingError> {
        Timing::new(self.ttl)?.with_grace(self.grace())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Verb, parse};
    use super::*;

    fn holding(options: &[&str]) -> Holding {
        let line = ["leasehold", "run", "n"].iter().chain(options).chain(&["--", "true"]);
        match parse(line.map(Into::into)).unwrap().cli.verb {
            Verb::Run(run) => run.holding,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn grace_scales_with_ttl_unless_set_explicitly() {
        for (ttl, grace_ms) in [("50ms", 10), ("300ms", 60), ("1s", 200), ("10s", 2000), ("24h", 2000)] {
            let holding = holding(&["--ttl", ttl]);
            assert_eq!(holding.timing().map(|t| t.grace()), Ok(Duration::from_millis(grace_ms)), "{ttl}");
        }
        assert_eq!(holding(&["--ttl=10s", "--grace=5s"]).timing().unwrap().grace(), Duration::from_secs(5));
    }
}
