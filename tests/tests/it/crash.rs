//! The end of a holder's process, and what its successor learns of it (cases B13, B76; I2).

use leasehold_tests::Site;

pub(crate) fn with_a_crash_witness_a_crash_is_seen_long_before_the_ttl(site: &Site) {
    let mut holder = site.replica("a").flags("--crash-witness").elect();
    let mut fence = holder.acquired().fence;
    // The second holder is itself a successor.
    for id in ["b", "c"] {
        let mut next = site.replica(id).flags("--crash-witness").elect();
        site.wait_until_in_line(&next);
        holder.kill();
        let term = next.acquired();
        assert!(term.fence > fence, "I2");
        assert_eq!(term.after, ("crashed".into(), Some(fence)));
        (holder, fence) = (next, term.fence);
    }
}

/// Case B76: a crash costs what is left of the ttl. Case B13: a newcomer that waited for a whole ttl would fail it.
pub(crate) fn a_killed_holder_is_followed_at_its_expiry_and_no_sooner(site: &Site) {
    let mut a = site.replica("a").elect();
    let first = a.acquired().fence;
    a.kill();
    assert_eq!(site.fence(), first, "without a crash witness the claim stays");
    let expiry = site.shorten_ttl();
    let second = site.replica("b").elect().acquired();
    assert!(second.fence > first, "I2");
    assert_eq!(second.after, ("expired".into(), Some(first)));
    assert!(second.at >= expiry, "I3: granted at {}, before {expiry}", second.at);
}
