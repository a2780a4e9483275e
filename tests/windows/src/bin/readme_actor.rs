//! The elected actor of the README.

include!(concat!(env!("OUT_DIR"), "/readme_actor.rs"));
