//! `scripts` leads one arbiter through each rule. `model` runs several of them against a store, and checks
//! what callers see.

mod model;
mod scripts;
mod values;
