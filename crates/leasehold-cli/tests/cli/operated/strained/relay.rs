//! A relay with the latency of a long line. The delays of the testkit's proxy add up, like those of a narrow one.

use leasehold::store::{BootClock, Clock};
use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

pub struct Relay {
    pub addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    delay: Duration,
    turned_away: (usize, String),
    generation: u32,
}

impl Relay {
    pub fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self { addr: listener.local_addr().unwrap(), state: Arc::default() };
        let state = relay.state.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = state.clone();
                thread::spawn(move || serve(&client, server, &state));
            }
        });
        relay
    }

    /// Delays each byte of the server.
    pub fn delay(&self, by: Duration) {
        self.state.lock().unwrap().delay = by;
    }

    /// The next connections get this answer, and are closed.
    pub fn turn_away(&self, connections: usize, answer: &str) {
        self.state.lock().unwrap().turned_away = (connections, answer.to_owned());
    }

    /// No answer gets through the connections that are open now.
    pub fn forget(&self) {
        self.state.lock().unwrap().generation += 1;
    }
}

fn serve(mut client: &TcpStream, server: SocketAddr, state: &Mutex<State>) -> io::Result<()> {
    let (left, answer) = {
        let mut state = state.lock().unwrap();
        let now = state.turned_away.clone();
        state.turned_away.0 = now.0.saturating_sub(1);
        now
    };
    let generation = state.lock().unwrap().generation;
    if left > 0 {
        client.peek(&mut [0])?;
        client.write_all(answer.as_bytes())?;
        client.shutdown(Shutdown::Write)?;
        return io::copy(&mut client, &mut io::sink()).map(drop);
    }
    let mut server = &TcpStream::connect(server)?;
    let (send, on_the_way) = mpsc::channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            io::copy(&mut client, &mut server).ok();
            server.shutdown(Shutdown::Both)
        });
        scope.spawn(move || {
            let mut bytes = [0; 8_192];
            while let Ok(length @ 1..) = server.read(&mut bytes) {
                send.send((BootClock.now().after(state.lock().unwrap().delay), bytes[..length].to_vec()))
                    .ok();
            }
        });
        for (due, bytes) in on_the_way {
            thread::sleep(due.since(BootClock.now()));
            if state.lock().unwrap().generation == generation {
                client.write_all(&bytes).ok();
            }
        }
        client.shutdown(Shutdown::Both)
    })
}
