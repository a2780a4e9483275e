// The example goes here.

async fn feed(term: leasehold::Term) {
    term.quiescing().await;
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let node = Node::connect("memory:").await?;
    // A signal that comes before the example listens must not end the process.
    let _signals = shutdown::Signals::install()?;
    tokio::spawn(async {
        loop {
            tokio::time::sleep(Duration::from_millis(50)).await;
            std::process::Command::new("kill").arg(std::process::id().to_string()).status().unwrap();
        }
    });
    serve(node).await
}
