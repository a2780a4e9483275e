//! A connection to a real server, on which a test decides when a command arrives, and how often.

use crate::redis::connect;
use leasehold_core::BoxFuture;
use redis::{
    Cmd, Pipeline, RedisFuture, Value,
    aio::{ConnectionLike, MultiplexedConnection},
};
use std::{
    io,
    sync::{Arc, Mutex},
};

pub(super) enum Fault {
    /// The caller gets a timeout, and the command waits for [`Link::deliver`].
    Late,
    /// The command is sent after this future.
    After(BoxFuture<'static, ()>),
    /// The command is sent before and after this future, and the caller gets the second reply.
    Around(BoxFuture<'static, ()>),
}

#[derive(Clone)]
pub(super) struct Link {
    connection: MultiplexedConnection,
    fault: Arc<Mutex<Option<Fault>>>,
    late: Arc<Mutex<Option<Cmd>>>,
}

impl Link {
    pub(super) async fn to(url: &str) -> Self {
        Self { connection: connect(url).await, fault: Arc::default(), late: Arc::default() }
    }

    pub(super) fn fail_next(&self, fault: Fault) {
        *self.fault.lock().unwrap() = Some(fault);
    }

    pub(super) async fn deliver(&self) {
        let command = self.late.lock().unwrap().take().unwrap();
        command.exec_async(&mut self.connection.clone()).await.unwrap();
    }
}

impl ConnectionLike for Link {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        let fault = self.fault.lock().unwrap().take();
        Box::pin(async move {
            match fault {
                Some(Fault::Late) => {
                    *self.late.lock().unwrap() = Some(command.clone());
                    return Err(io::Error::from(io::ErrorKind::TimedOut).into());
                }
                Some(Fault::After(other)) => other.await,
                Some(Fault::Around(other)) => {
                    self.connection.req_packed_command(command).await?;
                    other.await;
                }
                None => {}
            }
            self.connection.req_packed_command(command).await
        })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.connection.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.connection.get_db()
    }
}
