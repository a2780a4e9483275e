use leasehold::{BoxError, Fence, Node};
use tokio::{io::{AsyncReadExt, AsyncWriteExt}, net::{TcpListener, TcpStream}, sync::mpsc};
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
let node = Node::connect("memory:").await?;
let listener = TcpListener::bind("127.0.0.1:0").await?;
let address = listener.local_addr()?;
let fence = Fence::new(2)?;
// The example goes here.
assert!(device.write(Fence::new(1)?, |queue| queue.try_send(b"late\n".to_vec())).await.is_err());
device.write(fence, |queue| queue.try_send(b"shut\n".to_vec())).await??;
let mut received = [0; 10];
listener.accept().await?.0.read_exact(&mut received).await?;
assert_eq!(&received, b"open\nshut\n");
Ok(())
}
