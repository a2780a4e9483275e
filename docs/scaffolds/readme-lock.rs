use leasehold::{BoxError, Term};
async fn send_invoices(_: Term) -> Result<u32, BoxError> { Ok(3) }
async fn back_up(_: Term) {}
async fn transfer(_: Term) {}
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
// The example goes here.
assert!(sent == 3 && backup.lost.is_none() && paid.lost.is_none());
Ok(())
}
