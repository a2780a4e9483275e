//! The tokens of names that a release has forgotten keep rising (I2).

use leasehold::Node;

#[tokio::test]
async fn a_name_that_a_release_has_forgotten_returns_with_a_higher_token() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("leases.db");
    let recording = include_str!("../stored/c97a501/forgotten.sql");
    assert!(!recording.contains("order/forgotten"));
    let db = rusqlite::Connection::open(&path).unwrap();
    db.execute_batch(recording).unwrap();
    // The recorded tokens are moved ahead of the clock, which would otherwise be enough.
    let ahead: u64 = 5_000_000_000_000;
    for field in ["$.floor", "$.forgotten", "$.fence", "$.forget.fence"] {
        let shift = format!("json_set(value, ?1, (value ->> ?1) + {ahead})");
        db.execute(&format!("UPDATE entry SET value = {shift} WHERE value ->> ?1 IS NOT NULL"), [field])
            .unwrap();
    }

    let node = Node::connect(&format!("sqlite:{}", path.display())).await.unwrap();
    for (name, last_token) in [("order/forgotten", 9), ("order/kept", 14)] {
        let guard = node.lease(name).acquire().await.unwrap();
        assert!(guard.term().fence().get() > ahead + last_token, "I2: {name} has {}", guard.term().fence());
        guard.release().await.unwrap();
    }
}
