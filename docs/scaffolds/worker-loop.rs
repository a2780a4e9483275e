use leasehold_fence::sqlite::{Database, Opened};
struct Feed;
impl Feed {
    async fn read(&self, offset: i64) -> Result<String, BoxError> { Ok(offset.to_string()) }
}
async fn read_offset(_: &Opened, _lease: &str) -> Result<i64, BoxError> { Ok(0) }
async fn commit(_: &Opened, _lease: &str, _record: String, _next: i64) -> Result<(), BoxError> { Ok(()) }
// The example goes here.
