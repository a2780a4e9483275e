//! Formats the steps of a handoff as text, for `handoff` and `watch`.
//!
//! A *handoff* is a planned change of leader. The old leader reports each step in a [`News`] message.

use crate::escape;
use leasehold::{LeaseName, ReplicaId};
use leasehold_core::internal::{handoff::request::News, name::masked};

/// Masks passwords in the successor's id and in the reason, because any client of the store may have sent them.
pub(in crate::verbs) fn without_passwords(mut news: News) -> News {
    for text in [&mut news.to, &mut news.why].into_iter().flatten() {
        *text = masked(text).into();
    }
    news
}

/// Describes one step that `leader` reported.
pub(in crate::verbs) fn describe_step(news: &News, lease: &LeaseName, leader: &ReplicaId) -> String {
    let successor = news.to.as_deref().unwrap_or("?");
    let reason_suffix = news.why.as_deref().map(|why| format!(": {why}")).unwrap_or_default();
    escape::line(&match news.step.as_str() {
        "asked" => format!("{leader} was asked to hand over {lease}"),
        "proposed" => format!("{successor} was asked to take over"),
        "declined" => format!("{successor} declined{reason_suffix}"),
        "silent" => format!("{successor} did not answer"),
        "ready" => format!("{successor} is ready"),
        "quiescing" => format!("the worker of {leader} was asked to finish"),
        "resuming" => format!("the worker of {leader} continues"),
        "joined" => format!("the worker of {leader} has ended"),
        "released" if news.to.is_some() => format!("released in favour of {successor}"),
        "released" => "released to anyone".into(),
        "starting" => format!("the worker of {successor} is starting"),
        "done" if news.why.is_some() => {
            format!("{successor} holds the lease, but its start is not confirmed{reason_suffix}")
        }
        "done" => {
            let fence = news.fence.map(|fence| format!(" under fence {fence}")).unwrap_or_default();
            let gap = news.gap_us.map(|us| format!("; no replica led for {} ms", us as f64 / 1000.0));
            format!("{successor} leads{fence}{}", gap.unwrap_or_default())
        }
        "aborted" => format!("{leader} still leads{reason_suffix}"),
        "refused" => format!("{leader} refused the handoff{reason_suffix}"),
        "vacated" => format!("{leader} no longer leads{reason_suffix}"),
        // A newer leader may report steps that this version does not know. Show them as they are.
        step => format!("{step}{reason_suffix}"),
    })
}
