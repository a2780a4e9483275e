//! The tokens of names that a release has forgotten keep rising (I2).

use leasehold::Node;

#[tokio::test]
async fn a_name_that_a_release_has_forgotten_returns_with_a_higher_token() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("leases.db");
    let recording = include_str!("../stored/c97a501/forgotten.sql");
    assert!(!recording.contains("order/forgotten"));
    rusqlite::Connection::open(&path).unwrap().execute_batch(recording).unwrap();

    let node = Node::connect(&format!("sqlite:{}", path.display())).await.unwrap();
    for (name, last_token) in [("order/forgotten", 9), ("order/kept", 14)] {
        let guard = node.lease(name).acquire().await.unwrap();
        assert!(guard.term().fence().get() > last_token, "I2: {name} has {}", guard.term().fence());
        guard.release().await.unwrap();
    }
}
