//! A step between the beginning of a term and the first line of the user's code.

use crate::term::Term;
use leasehold_core::BoxFuture;
use std::{fmt, sync::Arc};

type Step = dyn Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync;

/// It runs on the worker's runtime, while the lease is renewed. The default does nothing.
#[derive(Clone, Default)]
pub(crate) struct BeforeWork(Option<Arc<Step>>);

impl BeforeWork {
    pub(crate) fn new(step: impl Fn(&Term) -> BoxFuture<'static, ()> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(step)))
    }

    pub(super) async fn run(self, term: &Term) {
        if let Some(step) = self.0 {
            step(term).await;
        }
    }
}

impl fmt::Debug for BeforeWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BeforeWork")
    }
}
