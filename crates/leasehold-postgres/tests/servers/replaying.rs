//! Makes PgBouncer accept the options of a login, and set them in a shared session, as PgDog does.

use leasehold_core::internal::sync::AbortOnDrop;
use std::{io, net::SocketAddr};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

const READY_FOR_QUERY: u8 = b'Z';

/// Listens in front of `pooler`. Returns the URL of a store, and the task that accepts connections.
pub(crate) async fn in_front_of(pooler: SocketAddr) -> (String, AbortOnDrop) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://postgres@{}/postgres?sslmode=disable", listener.local_addr().unwrap());
    let task = tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, pooler));
        }
    });
    (url, task.into())
}

async fn serve(mut client: TcpStream, pooler: SocketAddr) -> io::Result<()> {
    let login = read_body(&mut client).await?;
    let (version, parameters) = login.split_at(4);
    let mut fields = str::from_utf8(parameters).unwrap().split('\0');
    let options = fields.find(|field| *field == "options").and_then(|_| fields.next()).unwrap_or_default();
    let mut replay = String::new();
    for (name, value) in options.split("-c ").filter_map(|option| option.split_once('=')) {
        replay +=
            &["SELECT set_config('", name, "', '", &value.trim().replace('\\', ""), "', false);"].concat();
    }

    let mut server = TcpStream::connect(pooler).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let plain_login = [version, b"user\0postgres\0database\0postgres\0\0"].concat();
    let welcome = ask(&mut server, &message(b"", &plain_login)).await?;
    ask(&mut server, &message(b"Q", (replay + "\0").as_bytes())).await?;
    client.write_all(&welcome).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// Sends a request, and returns all messages of its answer.
async fn ask(server: &mut TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
    server.write_all(request).await?;
    let mut answer = Vec::new();
    loop {
        let tag = server.read_u8().await?;
        answer.extend(message(&[tag], &read_body(server).await?));
        if tag == READY_FOR_QUERY {
            return Ok(answer);
        }
    }
}

async fn read_body(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut body = vec![0; stream.read_u32().await? as usize - 4];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

fn message(tag: &[u8], body: &[u8]) -> Vec<u8> {
    [tag, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}
