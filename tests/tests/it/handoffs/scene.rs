//! Replicas that lead one after the other, and the checks of their history.

use leasehold_core::internal::handoff::request::Outcome;
use leasehold_testkit::{
    history::{What as Happened, safety},
    steps::blocking_eventually,
};
use leasehold_tests::{Casting, FencedLog, History, Replica, Site, TTL, Verdict, What};
use std::{cell::Cell, time::Duration};

/// The time limit of a handoff that must not run out of time.
pub(crate) const WITHIN: Duration = Duration::from_secs(120);

/// The replicas of one test. Each leader writes to one log all the time.
pub(crate) struct Scene<'a> {
    pub(crate) site: &'a Site,
    pub(crate) log: FencedLog,
    pub(crate) history: History,
    started: Cell<usize>,
    gone: Vec<Replica>,
}

impl<'a> Scene<'a> {
    pub(crate) fn open(site: &'a Site) -> Self {
        Self {
            site,
            log: FencedLog::open(),
            history: History::new(TTL),
            started: Cell::new(0),
            gone: Vec::new(),
        }
    }

    /// A replica with a new id, and the default time limits for handoffs.
    pub(crate) fn casting(&self) -> Casting {
        self.started.set(self.started.get() + 1);
        self.named(&format!("{}-r{}", self.site.lease(), self.started.get()))
    }

    pub(crate) fn named(&self, id: &str) -> Casting {
        self.site.replica(id).writing_to(&self.log).writing_every(Duration::from_millis(25))
    }

    /// Starts the first replica, and waits until it works.
    pub(crate) fn leader(&self) -> Replica {
        self.leading(self.casting().flags("--patient"))
    }

    pub(crate) fn leading(&self, casting: Casting) -> Replica {
        let mut leader = casting.elect();
        self.goes_on(leader.acquired().fence);
        leader
    }

    /// Starts another replica, and waits until it is in line.
    pub(crate) fn candidate(&self) -> Replica {
        self.waiting(self.casting().flags("--patient"))
    }

    pub(crate) fn waiting(&self, casting: Casting) -> Replica {
        let candidate = casting.elect();
        self.site.wait_until_in_line(&candidate);
        candidate
    }

    /// A handoff that must succeed. Returns the new fence.
    pub(crate) fn hand_over(&self, leader: &Replica, next: &mut Replica) -> u64 {
        let before = self.site.fence();
        let end = self.site.hand_over(leader, Some(next.id()), WITHIN).end();
        assert_eq!(end.outcome(), Some(Outcome::Done), "{end:?}");
        let term = next.acquired();
        assert_eq!((Some(term.fence), term.after), (end.fence, ("handed-off".into(), Some(before))));
        self.goes_on(term.fence);
        term.fence
    }

    /// Ends the ttl of the present claim.
    pub(crate) fn expire(&mut self) {
        self.history.mark(History::now(), "test", self.site.fence(), Happened::Revoked);
        self.site.expire(&self.site.lease());
    }

    /// Waits until work is done under this fence, or a higher one.
    pub(crate) fn goes_on(&self, fence: u64) {
        self.log.wait_behind(self.log.count(), &format!("work under fence {fence} or above"), |entry| {
            entry.fence >= fence && entry.verdict == Verdict::Taken
        });
    }

    pub(crate) fn kill(&mut self, mut replica: Replica) {
        self.history.kill(&mut replica);
        self.gone.push(replica);
    }

    /// Waits for the exit of a replica that was asked to stop, and asserts that it was orderly.
    pub(crate) fn see_off(&mut self, mut replica: Replica) {
        assert!(replica.exit().success(), "{}", replica.complaints());
        let clean = What::Stopped { how: "clean".into() };
        replica.heard("a clean end", |said| said.what == clean);
        self.gone.push(replica);
    }

    /// Waits until one that was paused or cut off campaigns again. The roster may still have its old entry, while it has yet to end a term
    /// that it lost; a shutdown would then report that term's killed worker.
    pub(crate) fn rejoins(&self, replica: &Replica) {
        blocking_eventually("it campaigns again", || {
            let said = replica.said();
            let last =
                said.iter().rfind(|said| matches!(said.what, What::Campaigning | What::Acquired { .. }));
            last.is_some_and(|last| last.what == What::Campaigning)
        });
        self.site.wait_until_in_line(replica);
    }

    /// Stops the remaining replicas, and checks the whole history.
    pub(crate) fn judge(mut self, left: impl IntoIterator<Item = Replica>) {
        // Otherwise the last leader would wait for the answer of a killed candidate.
        self.site.clear_roster();
        for replica in left {
            replica.terminate();
            self.see_off(replica);
        }
        for replica in &self.gone {
            let log = replica.complaints();
            assert_eq!(log.find("panicked").map(|at| &log[at..]), None, "{}", replica.id());
            self.history.add_replica(replica);
        }
        self.history.add_log(&self.log);
        let violations: Vec<_> = safety(&self.history.events()).iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{}", violations.join("\n"));
    }
}
