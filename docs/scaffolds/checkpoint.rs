use leasehold_entity::{Entity, Storage};
async fn feed<Inbox: Entity>(storage: Storage, term: leasehold::Term, read: impl AsyncFn(u64) -> (String, Inbox::Protocol)) -> Result<(), leasehold::BoxError> {
// The example goes here.
Ok(()) }
