//! The [`Storage`] trait behind a journal, and its implementations for fenced files and objects.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease.

use leasehold_core::{FencedError, Writer};

/// A single stored value whose writes are fenced, and which the next holder can read. You can implement it
/// for a database row, for example.
pub trait Storage: Send + Sync {
    /// Raises the mark to the writer's fencing token, and then reads the value, which writers with lower
    /// tokens can no longer change. A value that was never written is returned as `None` or as empty.
    ///
    /// # Errors
    /// Fails with [`FencedError`] if the fencing token is refused, or if the value cannot be read.
    fn take_over(
        &self,
        writer: &impl Writer,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, FencedError>> + Send;

    /// Replaces the value, unless a higher fencing token than the writer's was accepted.
    ///
    /// # Errors
    /// Fails with [`FencedError`] if the fencing token is refused, or if the value may not have been written.
    fn replace(
        &self,
        writer: &impl Writer,
        content: Vec<u8>,
    ) -> impl Future<Output = Result<(), FencedError>> + Send;
}

#[cfg(feature = "object")]
impl Storage for crate::object::Fenced {
    async fn take_over(&self, writer: &impl Writer) -> Result<Option<Vec<u8>>, FencedError> {
        self.raise_mark(writer).await?;
        Ok(self.get().await?.map(Into::into))
    }

    async fn replace(&self, writer: &impl Writer, content: Vec<u8>) -> Result<(), FencedError> {
        self.put(writer, content).await
    }
}

#[cfg(feature = "file")]
mod file {
    use super::{FencedError, Storage, Writer};
    use crate::{file::Fenced, refusal};
    use leasehold_core::{Fence, Grant, Lost, Mark, Stale};
    use std::time::Duration;

    /// The writer's fencing token and time limit, for use on another thread.
    struct DetachedWriter {
        fence: Fence,
        trusted_for: Option<Duration>,
        grant: Option<Grant>,
    }

    impl Writer for DetachedWriter {
        fn present(&self) -> Result<(Fence, Option<Duration>), Lost> {
            match &self.grant {
                Some(grant) => grant.present(),
                None => Ok((self.fence, self.trusted_for)),
            }
        }

        fn live_grant(&self) -> Option<&Grant> {
            self.grant.as_ref()
        }

        // `run_blocking` tells the real writer.
        fn refused(&self, _: &Mark, _: Stale) {}
    }

    /// Runs `write` on tokio's blocking pool, once earlier writes through `file` and its clones have
    /// finished.
    async fn run_blocking<T: Send + 'static>(
        file: &Fenced,
        writer: &impl Writer,
        write: impl FnOnce(Fenced, DetachedWriter) -> Result<T, FencedError> + Send + 'static,
    ) -> Result<T, FencedError> {
        let order_guard = file.write_order.clone().lock_owned().await;
        let (fence, trusted_for) = file.mark.present(writer)?;
        let detached = DetachedWriter { fence, trusted_for, grant: writer.live_grant().cloned() };
        let own_file = file.clone();
        let task = move || {
            // The task owns the guard, so the next write waits for this one even if its caller is dropped.
            let _order_guard = order_guard;
            write(own_file, detached)
        };
        let result = tokio::task::spawn_blocking(task).await;
        refusal::report(writer, &file.mark, result.map_err(FencedError::unknown)?)
    }

    impl Storage for Fenced {
        async fn take_over(&self, writer: &impl Writer) -> Result<Option<Vec<u8>>, FencedError> {
            run_blocking(self, writer, |file, writer| {
                // An empty append raises the mark, and creates a missing file.
                file.append(&writer, "")?;
                file.read().map(Some)
            })
            .await
        }

        async fn replace(&self, writer: &impl Writer, content: Vec<u8>) -> Result<(), FencedError> {
            run_blocking(self, writer, |file, writer| file.replace(&writer, content)).await
        }
    }
}
