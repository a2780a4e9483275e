//! What happens to a fleet. In an election, replica 0 leads, and the others wait in the order of their numbers.

use std::future::pending;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;

use super::fleet::{Fleet, SETTLE};
use super::worker::{WarmUpFault, Workload};
use crate::link::LinkState;
use crate::scenario::{MS, SECOND};

/// The time from the start of a replica to the next step of a deploy.
const READY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// Each new replica starts before an old one stops, and each step waits for that stop.
    Deploy,
    /// No step waits for the stop before it, as in a Deployment of Kubernetes.
    OverlappingDeploy,
    /// Like that, but an old replica stops only when the new one has loaded its copies.
    DeployWhenWarm,
    /// Each replica stops, and then starts under the same id, as in a StatefulSet.
    Restart,
    ScaleOut,
    Stop,
    /// The successor is stopped during its warm-up, or just after it.
    StopTwo {
        is_successor_ready: bool,
    },
    StopAll,
    StopBesideFault(WarmUpFault),
    StopBesideCrash,
    /// The links of all replicas change as the stop begins.
    StopWithLinks(LinkState),
    Crash,
    Outage(Duration),
}

impl Event {
    pub(super) const ALL: [(&str, Self); 19] = [
        ("deploy", Self::Deploy),
        ("deploy-overlapping", Self::OverlappingDeploy),
        ("deploy-when-warm", Self::DeployWhenWarm),
        ("restart", Self::Restart),
        ("scale-out", Self::ScaleOut),
        ("stop", Self::Stop),
        ("stop-two", Self::StopTwo { is_successor_ready: false }),
        ("stop-two-when-ready", Self::StopTwo { is_successor_ready: true }),
        ("stop-all", Self::StopAll),
        ("successor-hangs", Self::StopBesideFault(WarmUpFault::Hangs)),
        ("successor-fails", Self::StopBesideFault(WarmUpFault::Fails)),
        ("successor-dies", Self::StopBesideCrash),
        ("stop-store-slow", Self::StopWithLinks(LinkState::SLOW)),
        ("stop-store-silent", Self::StopWithLinks(LinkState::Silent)),
        ("stop-store-refuses", Self::StopWithLinks(LinkState::Refusing)),
        ("crash", Self::Crash),
        ("outage-2s", Self::Outage(Duration::from_secs(2))),
        ("outage-10s", Self::Outage(Duration::from_secs(10))),
        ("outage-15s", Self::Outage(Duration::from_secs(15))),
    ];

    /// Without a warm-up, some events are the same as others.
    pub(super) fn applies_to(self, workload: &Workload) -> bool {
        if matches!(self, Self::DeployWhenWarm) {
            return workload.keeps_warm;
        }
        let needs_warm_up =
            matches!(self, Self::StopBesideFault(_) | Self::StopTwo { is_successor_ready: true });
        !needs_warm_up || workload.has_warm_up()
    }

    pub(super) async fn play(self, fleet: &Fleet) -> Result<()> {
        let replicas = fleet.layout.replicas();
        let stop_after = async |delay, replica| {
            sleep(delay).await;
            fleet.stop(replica).await;
        };
        let replace_after = async |delay, old| {
            sleep(delay).await;
            fleet.add(replicas + old).await?;
            stop_after(READY, old).await;
            anyhow::Ok(())
        };
        match self {
            Self::Deploy => {
                for old in 0..replicas {
                    replace_after(SECOND, old).await?;
                }
            }
            Self::OverlappingDeploy => {
                try_join_all((0..replicas).map(|old| replace_after(old * (SECOND + READY), old))).await?;
            }
            Self::DeployWhenWarm => {
                let mut stops = FuturesUnordered::new();
                for old in 0..replicas {
                    let start = async {
                        fleet.add(replicas + old).await?;
                        sleep(READY).await;
                        fleet.until_warm(replicas + old).await;
                        anyhow::Ok(())
                    };
                    // The stops of earlier steps go on meanwhile.
                    let finish_stops = async {
                        while stops.next().await.is_some() {}
                        pending::<()>().await;
                    };
                    tokio::select! {
                        result = start => result?,
                        () = finish_stops => {}
                    }
                    stops.push(stop_after(READY, old));
                }
                while stops.next().await.is_some() {}
            }
            Self::Restart => {
                for replica in 0..replicas {
                    stop_after(READY, replica).await;
                    sleep(SECOND).await;
                    fleet.add(replica).await?;
                }
            }
            Self::ScaleOut => {
                for new in replicas..2 * replicas {
                    fleet.add(new).await?;
                    sleep(READY).await;
                }
                sleep(SETTLE).await;
            }
            Self::Stop => fleet.stop(0).await,
            Self::StopTwo { is_successor_ready } => {
                let warm_up = if is_successor_ready { fleet.workload.warm_up } else { Duration::ZERO };
                tokio::join!(fleet.stop(0), stop_after(warm_up + 200 * MS, 1));
            }
            Self::StopAll => {
                join_all((0..replicas).map(|replica| stop_after(replica * 200 * MS, replica))).await;
            }
            Self::StopBesideFault(fault) => {
                fleet.break_warm_ups(1, fault);
                fleet.stop(0).await;
            }
            Self::StopBesideCrash => {
                let crash = async {
                    sleep(SECOND).await;
                    fleet.kill(1);
                };
                tokio::join!(fleet.stop(0), crash);
            }
            Self::StopWithLinks(state) => {
                fleet.set_links(state);
                // The fault has a fixed length, so that a quicker stop does not shorten it.
                tokio::join!(fleet.stop(0), sleep(20 * SECOND));
                fleet.set_links(LinkState::HEALTHY);
            }
            Self::Crash => fleet.kill(0),
            Self::Outage(length) => {
                fleet.set_links(LinkState::Silent);
                sleep(length).await;
                fleet.set_links(LinkState::HEALTHY);
            }
        }
        Ok(())
    }
}
