async fn example() -> Result<(), Box<dyn std::error::Error>> {
// The example goes here.
Ok(())
}
