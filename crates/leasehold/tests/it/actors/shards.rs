//! Groups of shards. Each replica has a connection of its own to one store, with its own faults.

mod balance;
mod blame;
mod departures;
mod failures;
mod fleet;
mod former_lease;
mod holds;
mod large;
mod layouts;
mod loads;
mod logs;
mod partitions;
mod saturation;
mod standbys;
mod stops;
mod suspects;
mod unfit_holders;
mod unserved;
mod warm_ups;
