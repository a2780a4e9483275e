//! Only Linux binds a thread to cores. This lets the workspace compile elsewhere.

use std::io;

pub(crate) enum Cores {}

impl Cores {
    pub(crate) fn share_out() -> io::Result<Self> {
        Err(io::Error::other("this benchmark needs Linux"))
    }

    pub(crate) async fn server<T>(&self, begin: impl Future<Output = T>) -> io::Result<T> {
        Ok(begin.await)
    }
}
