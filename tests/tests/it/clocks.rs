//! Wall clocks that jump or disagree affect no lease, and local trust ends before the store's ttl (cases B08, B09).
#![cfg(target_os = "linux")] // The wall clock is stepped through the dynamic loader.

use leasehold_tests::{Replica, Site, WallClock, What};

const HOUR: f64 = 3600.0;

/// Case B08. An hour is more than the ttl: by a clock that is ahead a live lease has expired, and by one that is behind an
/// expired lease is live.
pub(crate) fn a_stepped_wall_clock_moves_neither_trust_nor_expiry(site: &Site) {
    let (clock_of_a, clock_of_b) = (WallClock::new(site.dir(), "a"), WallClock::new(site.dir(), "b"));
    let mut a = site.replica("a").renewing_often().under(&clock_of_a).elect();
    let first = a.acquired().fence;
    clock_of_b.step_to(HOUR);
    let mut b = site.replica("b").under(&clock_of_b).elect();
    site.wait_until_in_line(&b);
    for (of_a, of_b) in [(HOUR, 0.0), (-HOUR, 0.0), (0.0, HOUR), (0.0, -HOUR), (HOUR, -HOUR)] {
        clock_of_a.step_to(of_a);
        clock_of_b.step_to(of_b);
        a.renews(2);
    }
    assert_eq!(site.fence(), first);
    let trouble =
        |what: &What| matches!(what, What::Lost { .. } | What::Jeopardy { .. } | What::ClockAnomaly);
    assert_eq!((a.count(trouble), b.count(trouble)), (0, 0));
    assert!(widest_step(&a) > 3_000_000, "the wall clock was not stepped");

    // A new holder, because a renewal of the first one could arrive after its death and undo the shortening.
    b.stop();
    a.stop();
    let mut holder = site.replica("c").elect();
    let mut fence = holder.acquired().fence;
    for (id, skew) in [("ahead", HOUR), ("behind", -HOUR)] {
        holder.kill();
        let expiry = site.shorten_ttl();
        clock_of_b.step_to(skew);
        holder = site.replica(id).under(&clock_of_b).elect();
        let next = holder.acquired();
        assert_eq!(next.after, ("expired".into(), Some(fence)), "{id}");
        assert!(next.at >= expiry, "I3: {id} was granted at {}, before {expiry}", next.at);
        fence = next.fence;
    }
}

/// How far the wall clock of a replica moved against the boot clock, in milliseconds.
fn widest_step(replica: &Replica) -> i64 {
    let offsets: Vec<_> = replica
        .said()
        .into_iter()
        .filter_map(|said| Some(said.wall_ms? - i64::try_from(said.at / 1_000_000).ok()?))
        .collect();
    offsets.iter().max().zip(offsets.iter().min()).map_or(0, |(most, least)| most - least)
}

mod real_deadline {
    use leasehold_tests::{FencedLog, Order, WallClock, What};
    use std::time::Duration;

    const TTL: Duration = Duration::from_secs(8);

    /// Case B09, with wall clocks that differ by half a ttl. The holder blocks its only runtime thread, so nothing renews, and
    /// no timer ends its trust. Another thread checks the lease every millisecond.
    #[test]
    fn trust_ends_a_margin_before_the_next_grant_and_the_blocked_write_is_refused() {
        let (site, log) = (crate::redis(), FencedLog::open());
        let [behind, ahead] = ["a", "b"].map(|id| WallClock::new(site.dir(), id));
        behind.step_to(-TTL.as_secs_f64() / 4.0);
        ahead.step_to(TTL.as_secs_f64() / 4.0);
        let mut a =
            site.replica("a").ttl(TTL).under(&behind).writing_to(&log).flags("--one-thread --sample").hold();
        let first = a.acquired().fence;
        a.block_before_writing("by a");

        let mut b = site.replica("b").under(&ahead).writing_to(&log).hold();
        let second = b.acquired();
        assert_eq!(second.after, ("expired".into(), Some(first)));
        let trusted = a.heard("the end of trust", |said| matches!(said.what, What::TrustedUntil { .. }));
        let What::TrustedUntil { last } = trusted.what else { unreachable!() };
        assert!(last > 0, "a never trusted its lease");
        let margin = TTL.as_nanos() as u64 / 10;
        assert!(last + margin <= second.at, "I4: a trusted at {last}, b was granted at {}", second.at);

        b.write("by b");
        a.order(Order::Go);
        let has_released =
            crate::pause::is_refused_and_harms_nobody(&site, &log, (a, first), (b, second.fence));
        assert!(has_released, "its blocked runtime could not learn of the loss from the store");
    }
}
