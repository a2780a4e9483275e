use leasehold::{BoxError, Term};
async fn send_invoices(_: Term) -> Result<u32, BoxError> { Ok(3) }
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
// The example goes here.
assert_eq!(sent, 3);
Ok(())
}
