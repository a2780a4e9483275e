//! The two actors that run a term (one uninterrupted holding of a lease): the holder, which decides when the
//! lease is released, and its child, the renewer, which stops the user's worker when the lease is lost.

pub(crate) mod holder;
pub(crate) mod renewer;
