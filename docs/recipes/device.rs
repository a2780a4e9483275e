//! The guide's opened actor, with a device that compares tokens.

use super::interrupted::{next_holder, under_each_fault};
use leasehold_testkit::Proxy;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

recipe!("opened-actor");

#[derive(Default)]
struct Device {
    mark: u64,
    /// The token of each stamp.
    stamps: Vec<u64>,
}

async fn serve(mut stream: TcpStream, device: Arc<Mutex<Device>>) -> std::io::Result<()> {
    loop {
        let (token, serial) = (stream.read_u64().await?, stream.read_u64().await?);
        let mark = {
            let mut device = device.lock().unwrap();
            device.mark = device.mark.max(token);
            if token == device.mark && serial != 0 {
                device.stamps.push(token);
            }
            device.mark
        };
        stream.write_u64(mark).await?;
    }
}

#[tokio::test]
async fn a_holder_succeeds_only_if_the_device_has_stamped_once_for_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let device = Arc::<Mutex<Device>>::default();
    let shared = device.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, shared.clone()));
        }
    });
    let stamps = |term: &Term| {
        device.lock().unwrap().stamps.iter().filter(|token| **token == term.fence().get()).count()
    };
    let proxy = Proxy::start(address).await.unwrap();
    under_each_fault(&proxy, async |trial| {
        let holders = (next_holder("press").await, next_holder("press").await);
        let (old, new) = (holders.0.guard.term(), holders.1.guard.term());
        let outcome = trial.run(work(old.clone(), proxy.addr()), work(new.clone(), address)).await;
        outcome.rival.unwrap();
        assert_eq!(stamps(new), 1);
        let confirmed = usize::from(matches!(outcome.work, Some(Ok(()))));
        assert!((confirmed..=1).contains(&stamps(old)));
    })
    .await;
}
