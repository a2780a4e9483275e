//! Work that is spread over the replicas: one election for each shard, balanced by handoffs.
//!
//! Start with [`Node::shards`](crate::Node::shards) for a fixed number of shards, or
//! [`Node::partitions`](crate::Node::partitions) for a changing set of names. Both return a
//! [`ShardsBuilder`], which joins the *group* and yields a [`Shards`] handle. [`Layout`] maps application
//! keys to shards.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let node = leasehold::Node::connect("memory:").await?;
//! let feeds = node
//!     .shards("feeds", 16)
//!     .lead(|shard, term| async move {
//!         println!("reading shard {shard} with the fencing token {}", term.fence());
//!         term.quiescing().await;
//!     })
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! There is no coordinator. Each replica computes the same assignment from the group's members and the
//! shards' holders. It campaigns for the shards that it should lead or stand by for, and hands over those
//! that another replica should lead. Each shard's lease still guarantees mutual exclusion, so a disagreement
//! between replicas can only cause delays.
//!
//! A *member* is a replica that has joined the group. A shard's *standby* is the member that takes over if
//! the holder fails. A [*crash witness*](ShardsBuilder::crash_witness) lets the store notice a crash at once.
//!
//! Join a group once on each node. Its members need distinct replica ids, which they have by default.
//!
//! # When shards move
//!
//! In a steady state, each replica is within one shard of its share. Shards that keep failing count towards
//! the share too. A group can also [balance by load](ShardsBuilder::balance_by_load).
//!
//! | event | what happens |
//! |---|---|
//! | the group starts | the replicas wait 0.3 s for each other. With more than 64 shards, they wait until no replica has joined for 1 s, but at most 10 s. During the first [settle time](ShardsBuilder::settle), shards are rebalanced a second after each join |
//! | a replica joins | it gets its share once it has taken part for the settle time, whoever joins later. As few shards as possible move by handoff, at most 8 at a time from each replica |
//! | a replica leaves or restarts, or over a quarter of the partitions change | all moves for balance wait for the settle time |
//! | a weight or at most a quarter of the partitions change, a quarantine begins, or a new replica leaves before it had a shard | only replicas that had no shard to give away wait for the settle time, so such changes cannot postpone a pending move |
//! | a replica gets weight 0 | it hands over at once. It keeps the shards that no other replica takes, and takes no vacant one |
//! | a replica shuts down | it hands over 32 shards at a time, or more if that is needed to start all handoffs within the first sixth of its shutdown timeout. Each shard [stops like an election](crate::Election::stop), with the members that accept shards as candidates |
//! | a replica crashes, is paused or is cut off | the standbys take over after the ttl; after a crash with a crash witness, at once |
//! | a standby is gone too | with a crash witness, others take over at once. Otherwise it takes up to 1⅓ ttls, and up to three on a store without a clock |
//! | a worker fails or returns | the standby takes over. After a failure, the shard is not moved for balance for 30 s. A shard that fails everywhere is retried by each replica after pauses of up to 20 s, and displaces no other |
//! | an operator hands a shard over | it can go only to its standby, and the group then restores its balance |
//!
//! A move is a handoff, so on a slow store it needs a longer [`move_within`](ShardsBuilder::move_within).
//! Moves do not count as flapping. A worker that cannot begin can call
//! [`Term::pass_on`](crate::Term::pass_on), so that the [note](crate::Term::leave_note) of the previous
//! holder is not lost.
//!
//! # Who is blamed
//!
//! The group attributes a failure to the member if different shards fail on it, or if the failed shard then
//! works on another member. It attributes the failure to the shard if that shard fails on different members.
//!
//! A faulty member is put in *quarantine*. It keeps its shards, but takes another only if that shard has
//! failed and has been vacant for half a ttl. If all members are in quarantine, they all take shards as
//! usual.
//!
//! | evidence | consequence | when it ends |
//! |---|---|---|
//! | three times, a shard fails on a member within 30 s, and then works on one that had no failure | quarantine | after 1 minute, doubling up to 16; after 5 s if all members are in quarantine |
//! | a member's terms expire, and a member without expired terms takes over | this counts as one of the three failures above, at most once per ttl | as above |
//! | a member has crashed twice in a row under one id. A crash counts for 20 to 30 minutes, or until an orderly stop | it starts in quarantine | as above; after about a minute if it and others in quarantine are half of the members |
//! | the warm-up for a move fails, or is too slow | the holder offers another shard of about that load. With the weight 0, it asks another member | with the term |
//! | warm-ups of three different shards fail in a row on a member | quarantine, and again after each further failure | after 1 minute, or a success. When another member leaves, it is suspended for 30 s, or up to 5 minutes while warm-ups run. For 3 minutes afterwards, the member gets moves, but leaves vacant shards to the others |
//! | three such warm-ups are cancelled after two fifths of [`move_within`](ShardsBuilder::move_within), while no member leaves | the same, because a slow warm-up looks like one that hangs | as above |
//! | three holders of a shard die in a row | with [`pause_after_crashes`](ShardsBuilder::pause_after_crashes), the shard stays vacant | after a ttl and 15 to 30 s, doubling up to 16 minutes |
//! | two standbys of a shard in a row are lost within two minutes each | with that setting and [`keep_warm`](ShardsBuilder::keep_warm), the members that saw it stand by cold | after 16 minutes |
//!
//! # Unhealthy members
//!
//! A member that fails a health check, for example because it cannot reach its database, offers each of its
//! shards to the standby. After 10 s, it also asks the other members, one at a time and 2 s apart, unless the
//! shard is suspected of crashing its holders. Each member has about 15 s to warm up, so each one that hangs
//! delays the move by 17 s. On a store that is polled, each member adds about two polls. Four members that
//! hang exceed the time that invariant I19 allows, and so do six that fail on a store that is polled every
//! 5 s.
//!
//! * Without [`keep_warm`](ShardsBuilder::keep_warm), a warm-up that needs longer leaves the shard with the
//!   unhealthy member. The standby is asked again every 40 s, which adds 17 s each time if it hangs.
//! * With it, the next member is asked only after a warm-up has failed or timed out, and the standby is asked
//!   again only after all others. When the source of the warm-ups returns after an outage, a further member
//!   and the standby may both load the shard.
//!
//! # Large groups
//!
//! With more than 64 shards and more than four members, a replica watches only the shards that it leads,
//! should lead or stands by for, and one of each other member. It learns of other changes within about a
//! third of the ttl, and its count of vacant shards may be that old.
//!
//! So that renewals still get through, a replica begins by requesting at most 8 shards at a time. That limit
//! rises to 128 while the store keeps up, and falls to 2 when its responses are late.
//!
//! # If the store loses its data
//!
//! The running members write the shard count to the store again. A starting replica that finds no record of
//! the group waits 0.5 s for them to do so, or up to 4 s on a store that is polled.
//!
//! If the running members are cut off for longer, new replicas can start with a different count. When the
//! original members return, they revoke the new count. The new replicas then drop their workers and leave the
//! group, and their [`Shards::failed`] resolves.
//!
//! # Names
//!
//! These names belong to the group. Do not use them for leases, elections or anything else:
//!
//! | name | what it holds |
//! |---|---|
//! | `GROUP/shard/…`, `GROUP/partition/…` | the leases of the shards |
//! | `GROUP/members` | the members and their weights |
//! | `GROUP/layout`, `GROUP/layout/…` | the lock and the record of the number of shards |
//! | `GROUP/database`, `GROUP/kind` | the database and the kind of the group's entities |
//! | `GROUP/rivals`, `GROUP/successor` | the groups that are to take over its entities, or have done so |
//! | `holdings~…`, `loads~…`, `quarantine~…`, `starts~…`, `suspects~…` | records about members and shards, under a hash or an id |
//!
//! `GROUP/layout` is only a lock, so `leasehold prune` may remove it. The count is stored in a name below it,
//! which stays.
//!
//! The group and a lease that is named just `GROUP` [exclude each other](ShardsBuilder::replacing_lease).
//! A group's name has at most 181 bytes.

mod assignment;
mod builder;
mod change_log;
mod copies;
mod error;
mod group;
mod handle;
mod invitation;
mod joining;
mod layout;
pub(crate) mod loads;
mod local_shard;
mod marker;
mod membership;
mod message;
mod moves;
mod requests;
mod seat;
mod sources;
mod starts;
pub(crate) mod suspects;
mod view;
mod view_sync;

pub use builder::ShardsBuilder;
pub use error::ShardsError;
pub use handle::Shards;
pub use layout::Layout;
pub(crate) use layout::hash;

/// The largest number of shards or partitions in a group.
pub const MAX_SHARDS: u32 = 4_096;
/// The longest name of a group that leaves room for the suffix `/layout/4096-sha256` in a lease name.
const MAX_GROUP_BYTES: usize = 181;
