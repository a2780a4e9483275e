//! One replica of an election, as a process: leads whenever it may, and hands over when it is told to.

use crate::takeover::{Replica, say, say_at};
use anyhow::{Context as _, bail};
use leasehold::{Node, handoff::To, store::Moment};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader};

const NAME: &str = "handed";
const TTL: Duration = Duration::from_secs(10);
/// Where candidates poll, they answer after seconds.
const WITHIN: Duration = Duration::from_secs(60);

pub(super) fn start(url: &str) -> anyhow::Result<Replica> {
    Replica::start(&["mover", url])
}

/// The process itself.
#[tokio::main]
pub(crate) async fn mover(arguments: &[&str]) -> anyhow::Result<()> {
    let [url] = arguments else { bail!("mover URL") };
    let node = Node::builder(leasehold::connect(url).await?).start().await?;
    let work = |term: leasehold::Term| async move {
        say("leads");
        term.quiescing().await;
        say("ended");
    };
    let election = node.election(NAME).ttl(TTL).lead(work).await?;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while commands.next_line().await?.is_some() {
        let handover = election.hand_off(To::Anyone, WITHIN, "measured").await?;
        let gap = handover.gap.with_context(|| format!("not handed over: {}", handover.ending))?;
        let nanos = u64::try_from(gap.as_nanos())?;
        say_at("handed", Moment::from_nanos(nanos));
    }
    Ok(())
}
