//! Leases: their table, and the page of one.

use super::Query;
use crate::verbs::{
    status::Row,
    ui::{
        Console,
        command::Commands,
        html::{self, Page, badge, duration, or_none},
        listing::Listing,
        sources::Problem,
    },
};
use leasehold::store::name::masked;
use maud::{Markup, html};

/// The most candidates that are named in a table, and on the page of their lease.
const FEW_CANDIDATES: usize = 3;
const MAX_CANDIDATES: usize = 100;

pub(super) fn summary(listing: &Listing) -> Markup {
    let headings = ["Lease", "State", "Holder", "Token", "Held for", "Remaining", "Last term", "Candidates"];
    let rows = listing.leases.iter().map(|row| {
        html! { tr { th scope="row" { (html::link("/lease", &row.lease)) } (cells(row)) td { (candidates(row, FEW_CANDIDATES)) } } }
    });
    let if_empty = if listing.has_more {
        "The first leases are all shards."
    } else {
        "There are no leases outside of groups."
    };
    html! {
        (html::damaged(&listing.damaged))
        (html::table(&headings, rows, if_empty))
        @if listing.has_more { (html::note("These are only the first leases. Filter by the beginning of a name to see others.")) }
    }
}

/// The state, holder, token, age, remaining time and last term.
pub(super) fn cells(row: &Row) -> Markup {
    html! {
        td { (badge(row.state)) }
        td { (or_none(row.replica.as_ref())) }
        td { (or_none(row.fence)) }
        td.short { (or_none(row.held_for_ms.map(duration))) }
        td.short { (or_none(row.remaining_ms.map(duration))) }
        td { (last_term(row)) }
    }
}

fn last_term(row: &Row) -> Markup {
    let before = &row.predecessor;
    html! {
        (badge(before.past.fate))
        @if let Some(replica) = &before.replica { " " (html::text(replica)) }
        @if let Some(fence) = before.past.fence { " " span.note { "token " (fence) } }
        @if let (Some(by), Some(reason)) = (&before.by, &before.reason) { ", by " (html::text(by)) ": " (html::error(reason)) }
    }
}

fn candidates(row: &Row, limit: usize) -> String {
    let mut names =
        Vec::from_iter(row.candidates.iter().take(limit).map(|waiting| html::text(&waiting.replica)));
    names
        .extend((row.candidates.len() > limit).then(|| format!("and {} more", row.candidates.len() - limit)));
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

pub(in crate::verbs::ui) async fn page(console: &Console, query: &Query) -> Result<Page, Problem> {
    let name = &query.lease_name()?;
    let mut page = Page::new("Lease", &masked(name.as_str()));
    let read = console.sources.read_store(|store| async move {
        let (record, candidates) = tokio::try_join!(store.inspect(name), store.candidates(name))?;
        if record.counter.is_none() && candidates.is_empty() {
            return Err(Problem::NotFound("The store knows no term of this lease.".into()));
        }
        Ok(Row::of(&record, &candidates))
    });
    page.add_read(&read.await, |row| details(row, &Commands::of_store(&console.sources)));
    Ok(page)
}

fn details(row: &Row, commands: &Commands) -> Markup {
    let facts = html::facts(&[
        ("State", badge(row.state)),
        (
            if row.state == "reserved" { "Successor" } else { "Holder" },
            html! { (or_none(row.replica.as_ref())) },
        ),
        ("Token", html! { (or_none(row.fence)) }),
        ("Held for", html! { (or_none(row.held_for_ms.map(duration))) }),
        ("Remaining", html! { (or_none(row.remaining_ms.map(duration))) }),
        ("Crash witness", html! { @if row.crash_witness { "yes" } @else { "no" } }),
        ("Last term", last_term(row)),
        ("Candidates", html! { (candidates(row, MAX_CANDIDATES)) }),
    ]);
    let repairs = html! {
        (commands.show("Ask the holder to hand over", "handoff", &[&row.lease], ""))
        (commands.show("End the term by force", "release", &[&row.lease], "--force --reason 'the holder is stuck'"))
        (commands.hint())
    };
    html! { (facts) @if row.state == "held" { (html::section("Commands", &repairs)) } }
}
