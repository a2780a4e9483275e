//! Leadership that is handed over between real processes, and everything that can go wrong with it (cases B71, B92, B95; I1
//! to I8).
//!
//! A replica can be told to stand still at any step of a handoff. So what is done to it, to the other one, or to their
//! store is done at exactly that step, and not a little before or after.

mod asks;
mod crashes;
mod deploys;
mod messages;
mod outages;
mod pauses;
mod scene;
