//! Replicas that lead one after the other, and what must be true of it at the end.

use leasehold_testkit::history::{What as Happened, safety};
use leasehold_tests::{Casting, Deadline, FencedLog, History, Replica, Site, Verdict, What};
use std::time::Duration;

/// No test waits for it: whoever is killed is followed since its session has ended.
pub(crate) const LONG: Duration = Duration::from_secs(30);
/// For a pause to be longer than.
pub(crate) const SHORT: Duration = Duration::from_secs(2);
/// Half of it is for finding a successor.
pub(crate) const WITHIN: Duration = Duration::from_secs(2);

/// All replicas of one test work at one log, all the time.
pub(crate) struct Scene<'a> {
    pub(crate) site: &'a Site,
    pub(crate) log: FencedLog,
    ttl: Duration,
    history: History,
    born: usize,
    gone: Vec<Replica>,
}

impl<'a> Scene<'a> {
    pub(crate) fn open(site: &'a Site, ttl: Duration) -> Self {
        let (log, history) = (FencedLog::open(), History::new(ttl));
        Self { site, log, ttl, history, born: 0, gone: Vec::new() }
    }

    /// A replica to be started.
    pub(crate) fn casting(&mut self) -> Casting {
        self.born += 1;
        self.again(&format!("r{}", self.born))
    }

    /// A replica to be started under an id that another process had.
    pub(crate) fn again(&self, id: &str) -> Casting {
        let casting = self.site.replica(id).ttl(self.ttl);
        let casting = if self.site.sees_crashes() { casting.crash_witness() } else { casting };
        casting.writing_to(&self.log).writing_every(Duration::from_millis(5))
    }

    /// The first one: it leads.
    pub(crate) fn leader(&mut self) -> Replica {
        let mut leader = self.casting().elect();
        leader.acquired();
        leader
    }

    /// One more, which waits in line while another leads.
    pub(crate) fn candidate(&mut self) -> Replica {
        let mut candidate = self.casting().elect();
        candidate.campaigning();
        self.site.wait_until_in_line(&[&candidate]);
        candidate
    }

    /// Waits until work is done under this fence, or a higher one.
    pub(crate) fn goes_on(&self, fence: u64) {
        let so_far = self.log.journal().len();
        self.log.wait_behind(so_far, &format!("work under fence {fence} or above"), |entry| {
            entry.fence >= fence && entry.verdict == Verdict::Taken
        });
    }

    pub(crate) fn kill(&mut self, mut replica: Replica) {
        let from = History::now();
        replica.kill();
        self.history.mark(from, replica.id(), 0, Happened::Unwanted);
        // Its claim may end from here on, since its session does.
        let last = replica.said().iter().rev().find_map(|said| said.fence);
        self.history.mark(from, replica.id(), last.unwrap_or(0), Happened::Vacated);
        self.gone.push(replica);
    }

    /// Not in the middle of a write, which would stop a SQLite store for everybody.
    pub(crate) fn pause(&mut self, replica: &Replica) {
        let from = History::now();
        replica.pause();
        while !self.site.takes_writes() {
            replica.resume();
            replica.pause();
        }
        self.history.mark(from, replica.id(), 0, Happened::Paused);
        self.history.mark(from, replica.id(), 0, Happened::Unwanted);
    }

    pub(crate) fn resume(&mut self, replica: &Replica) {
        replica.resume();
        let now = History::now();
        self.history.mark(now, replica.id(), 0, Happened::Resumed);
        self.history.mark(now, replica.id(), 0, Happened::Wanted);
    }

    /// Waits for the end of one that was told to end, and that it ends in order.
    pub(crate) fn see_off(&mut self, mut replica: Replica) {
        assert!(replica.exit().success(), "{}", replica.complaints());
        let clean = What::Stopped { how: "clean".into() };
        replica.heard("a clean end", |said| said.what == clean);
        self.gone.push(replica);
    }

    /// Waits until one that was paused or cut off campaigns again. The roster may still have its old entry, while it has yet to end a term
    /// that it lost; a shutdown would then report that term's killed worker.
    pub(crate) fn rejoins(&self, replica: &Replica) {
        Deadline::patient().poll("it campaigns again", || {
            let said = replica.said();
            let last =
                said.iter().rfind(|said| matches!(said.what, What::Campaigning | What::Acquired { .. }))?;
            (last.what == What::Campaigning).then_some(())
        });
        self.site.wait_until_in_line(&[replica]);
    }

    /// Ends whoever is left, in order, and judges everything that was done.
    pub(crate) fn judge(mut self, left: impl IntoIterator<Item = Replica>) {
        for replica in left {
            replica.terminate();
            self.see_off(replica);
        }
        for replica in &self.gone {
            assert!(!replica.complaints().contains("panicked"), "{}", replica.complaints());
            self.history.add_replica(replica);
        }
        self.history.add_log(&self.log);
        let violations: Vec<_> = safety(&self.history.events()).iter().map(ToString::to_string).collect();
        assert!(violations.is_empty(), "{}", violations.join("\n"));
    }
}
