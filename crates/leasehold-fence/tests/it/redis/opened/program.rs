//! Opens Redis under token 1, and appends three numbers. It is built only with a release.

use leasehold_fence::redis::Database;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let client = redis::Client::open(std::env::args().nth(1).unwrap()).unwrap();
    let database = Database::new(client.get_connection_manager().await.unwrap());
    let node = leasehold::Node::connect("memory:").await.unwrap();
    let guard = node.lease("l").acquire().await.unwrap();
    let data = guard.term().open("d", database).await.unwrap();
    for number in 1..=3 {
        data.list_push("{d}:list", number).await.unwrap();
    }
}
