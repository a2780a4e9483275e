//! The table of leases on the overview, and the page of a single lease.

use super::Query;
use crate::verbs::{
    status::{Row, seats, semaphores},
    ui::{
        Console,
        command::Commands,
        html::{self, Page, badge, duration, or_none},
        listing::Listing,
        sources::Problem,
        table::{TableRow, row, short, table},
    },
};
use leasehold::{LeaseName, SharedStore, store::name::masked};
use maud::{Markup, html};

/// How many of the replicas that wait for a lease are named in a table.
const MAX_CANDIDATES_IN_TABLE: usize = 3;
/// How many of them are named on the page of the lease.
const MAX_CANDIDATES: usize = 100;
/// How many holders of a shared lease are named in a table.
const MAX_SHARERS_IN_TABLE: usize = 3;

/// Renders the table of leases, or the text `if_empty` if there are none.
pub(super) fn summary(listing: &Listing, if_empty: &str) -> Markup {
    let headings = ["Lease", "State", "Holder", "Token", "Held for", "Remaining", "Last term", "Candidates"];
    let rows = listing.leases.iter().map(|lease| {
        let name = row![html::link("/lease", &lease.lease)];
        name.followed_by(cells(lease)).followed_by(row![candidates(lease, MAX_CANDIDATES_IN_TABLE)])
    });
    let if_empty = if listing.is_complete { if_empty } else { "The first leases are all shards." };
    let is_truncated = listing.count > listing.leases.len();
    html! {
        (html::damaged(&listing.damaged))
        (table(&headings, rows, if_empty))
        @if is_truncated || !listing.is_complete {
            p.note {
                @if !listing.is_complete { "The console has read only the first leases of the store. " }
                @if is_truncated {
                    "These are " (listing.leases.len()) " of " (listing.count)
                    " leases, with the abandoned and the held ones first. "
                }
                "Filter by the beginning of a name to see others."
            }
        }
    }
}

/// Returns the state, holder, token, age, remaining time and last term.
pub(super) fn cells(lease: &Row) -> TableRow {
    row![
        badge(lease.shown_state()),
        or_none(lease.holders(MAX_SHARERS_IN_TABLE)),
        or_none(lease.fence),
        short(&or_none(lease.held_for_ms.map(duration))),
        short(&or_none(lease.remaining_ms.map(duration))),
        last_term(lease),
    ]
}

/// Renders how the previous term ended, and who held it.
fn last_term(row: &Row) -> Markup {
    let predecessor = &row.predecessor;
    html! {
        (badge(predecessor.shown_fate()))
        @if let Some(replica) = &predecessor.replica { " " (html::text(replica)) }
        @if let Some(fence) = predecessor.past.fence { " " span.note { "token " (fence) } }
        @if let (Some(by), Some(reason)) = (&predecessor.by, &predecessor.reason) {
            ", by " (html::text(by)) ": " (html::error(reason))
        }
        @if let Some(failure) = &predecessor.failure { span.error { (html::text(&failure.details())) } }
    }
}

/// Names the first `limit` replicas that wait for the lease, and counts the rest.
fn candidates(row: &Row, limit: usize) -> String {
    let mut names =
        Vec::from_iter(row.candidates.iter().take(limit).map(|waiter| html::text(&waiter.text())));
    if row.candidates.len() > limit {
        names.push(format!("and {} more", row.candidates.len() - limit));
    }
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

/// What the page of a lease shows.
struct LeaseDetails {
    row: Row,
    /// Whether the lease belongs to a semaphore or a schedule, whose holders refuse a handoff.
    refuses_handoff: bool,
}

/// Builds the page of one lease. If it is held, the page also offers commands that end the term.
pub(in crate::verbs::ui) async fn page(console: &Console, query: &Query) -> Result<Page, Problem> {
    let name = &query.lease_name()?;
    let mut page = Page::new("Lease", &masked(name.as_str()));
    let read = console.sources.read_store(|store| async move {
        let (record, candidates) = tokio::try_join!(store.inspect(name), store.candidates(name))?;
        if record.counter.is_none() && candidates.is_empty() {
            return Err(Problem::NotFound("The store knows no term of this lease.".into()));
        }
        let refuses_handoff = semaphores::place(&record).is_some() || belongs_to_schedule(name, &store).await;
        let mut row = Row::of(&record, &candidates);
        seats::read(std::slice::from_mut(&mut row), &store).await?;
        Ok(LeaseDetails { row, refuses_handoff })
    });
    let commands = Commands::of_store(&console.sources);
    page.add_read(&read.await, |LeaseDetails { row, refuses_handoff }| {
        html! {
            (render_details(row))
            @if row.state == "held" {
                (html::section("Commands", &render_commands(row, *refuses_handoff, &commands)))
            }
        }
    });
    Ok(page)
}

/// Returns whether the lease belongs to a schedule, whose overlapping runs hold `NAME~1` and so on. A read
/// error counts as false, so that it does not hide the lease.
async fn belongs_to_schedule(lease: &LeaseName, store: &SharedStore) -> bool {
    let lane = lease.as_str().rsplit_once('~').filter(|(_, lane)| lane.parse::<u32>().is_ok());
    let schedule = lane.and_then(|(schedule, _)| LeaseName::from_stored(schedule).ok());
    matches!(store.ledger(schedule.as_ref().unwrap_or(lease)).await, Ok(Some(_)))
}

/// Renders the commands that end the term. A handoff is offered unless it is known to be refused. It comes
/// with a caveat, because the store cannot distinguish an election from `leasehold run`.
fn render_commands(row: &Row, refuses_handoff: bool, commands: &Commands) -> Markup {
    let release_options = "--force --reason 'the holder is stuck'";
    html! {
        @if !refuses_handoff && row.shared.is_none() {
            (commands.show("Hand over, if it is an election", "handoff", &[&row.lease], ""))
            p.note {
                "Elections and shards hand over. "
                "Work that runs once, as under " code { "leasehold run" } ", refuses."
            }
        }
        (commands.show("End the term by force", "release", &[&row.lease], release_options))
        (commands.hint())
    }
}

fn render_details(row: &Row) -> Markup {
    let role = match row.shown_state() {
        "reserved" => "Successor",
        "shared" => "Sharers",
        _ => "Holder",
    };
    // The holders need no clipping, because the size of the store's entry limits them.
    let holders = crate::escape::line(row.holders(usize::MAX).as_deref().unwrap_or("-"));
    html::facts(&[
        ("State", badge(row.shown_state())),
        (role, html! { (holders) }),
        ("Token", html! { (or_none(row.fence)) }),
        ("Held for", html! { (or_none(row.held_for_ms.map(duration))) }),
        ("Remaining", html! { (or_none(row.remaining_ms.map(duration))) }),
        ("Crash witness", html! { @if row.crash_witness { "yes" } @else { "no" } }),
        ("Last term", last_term(row)),
        ("Candidates", html! { (candidates(row, MAX_CANDIDATES)) }),
    ])
}
