//! The store over a server: its contract, other clients beside it, rights, and what it does when the server fails.
//!
//! `LEASEHOLD_TEST_KUBECONFIG` names the kubeconfig of somebody who may do everything in a real cluster: then these tests run there, each in
//! a namespace of its own. Else they run on a kube-apiserver of their own. The testkit's stand-in gives only the answers
//! that a real one cannot be made to give.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod client_go;
mod conformance;
mod costs;
mod documents;
mod manifests;
mod others;
mod outages;
mod place;
mod rival;
