//! Groups: a grid of shards for each, and the page of one.
//!
//! A *group* is a set of leases, its shards, which replicas spread among themselves. Each cell of the grid is
//! a shard, in the colour of the replica that holds it.

use super::{Query, attention::Concern, feeds, leases};
use crate::verbs::{
    status::{
        Row,
        groups::{AbandonedShards, FailingShard, LACKS_SETTING},
    },
    ui::{
        Console,
        command::Commands,
        html::{self, Page, badge, duration},
        labels,
        listing::{Grid, Listing, MAX_LEASES, Shard},
        palette::Palette,
        sources::Problem,
        table::{row, table},
    },
};
use leasehold_core::internal::name::masked;
use maud::{Html, html};
use std::collections::BTreeMap;

/// How long a shard stays highlighted after its holder changes.
const RECENT_MS: u64 = 30_000;
/// Grids with more shards than this have cells that are too small for labels.
const MAX_LABELLED: usize = 128;
/// How many recent moves are listed.
const MAX_MOVES: usize = 4;
/// The maximum number of replicas in a legend.
const MAX_REPLICAS: usize = 100;
/// The maximum number of paused shards listed. Those with the most crashes come first.
const MAX_PAUSES: usize = 16;
/// The maximum number of failing shards listed. Those with the most failures come first.
const MAX_FAILING: usize = 4;
/// The maximum number of replicas listed that have lost shards which are still vacant.
const MAX_ABANDONED: usize = 4;

/// The number of each replica's CSS colour class.
type Colours<'a> = BTreeMap<&'a str, usize>;
/// The short name of each replica in the cells of a grid. Empty if the cells are too small.
type Labels<'a> = BTreeMap<&'a str, String>;

/// A shard whose holder changed within the last [`RECENT_MS`].
struct Move<'a> {
    age_ms: u64,
    shard: &'a Shard,
    lease: &'a Row,
}

/// Renders the groups on the overview page.
pub(super) fn summary(listing: &Listing, palette: &Palette, if_empty: &str) -> Html {
    let colours = assign_colours(&listing.grids, palette);
    html! {
        div.groups {
            @for grid in &listing.grids {
                article { h3 { (html::link("/group", &grid.row.group)) } (render_grid(grid, &colours)) }
            }
        }
        @if !listing.other_groups.is_empty() {
            p { "These further groups have no grid here. Those with failing or vacant shards come first." }
            ul.keys {
                @for name in listing.other_groups.iter().take(MAX_LEASES) {
                    li { (html::link("/group", &masked(name))) }
                }
            }
            @if listing.other_groups.len() > MAX_LEASES {
                p.note {
                    "These are " (MAX_LEASES) " of " (listing.other_groups.len())
                    ". Filter by the beginning of a name to see others."
                }
            }
        }
        @if listing.grids.is_empty() {
            (html::note(if listing.search.is_none() { if_empty } else { "None was found." }))
        }
    }
}

/// Returns the groups with a grid whose shards or members are in trouble. Those that are only vacant come last.
pub(super) fn concerns(listing: &Listing) -> Vec<Concern> {
    let mut concerns = Vec::from_iter(listing.grids.iter().filter_map(concern));
    concerns.sort_by_key(|concern| concern.state == "vacant");
    concerns
}

fn concern(grid: &Grid) -> Option<Concern> {
    let row = &grid.row;
    let (state, why) = if let Some(error) = grid.damaged.first() {
        ("unreadable", html! { span.error { (html::error(error)) } })
    } else if let Some(failing) = row.failing.first() {
        ("failing", render_failing(failing))
    } else if let Some(abandoned) = row.abandoned.first() {
        ("abandoned", render_abandoned(abandoned))
    } else if let Some(member) = row.replicas.iter().find(|member| member.state == "quarantined") {
        let cause = html::or_none(member.cause.as_ref());
        ("quarantined", html! { (html::text(&member.replica)) ": " span.error { (cause) } })
    } else if !row.vacant.is_empty() {
        ("vacant", html! { "No replica leads " (html::count(row.vacant.len(), "shard")) "." })
    } else {
        return None;
    };
    Some(Concern { link: html::link("/group", &row.group), category: "group", state, why })
}

fn render_failing(failing: &FailingShard) -> Html {
    html! {
        "Shard " (html::text(&failing.shard.to_string())) " has " (badge("failed"))
        (leases::failure_details(&failing.failure))
    }
}

fn render_abandoned(abandoned: &AbandonedShards) -> Html {
    html! {
        (html::text(&abandoned.replica)) " " (badge(abandoned.fate)) " and left "
        (html::count(abandoned.shards.len(), "shard")) " vacant"
    }
}

fn assign_colours<'a>(grids: &'a [Grid], palette: &Palette) -> Colours<'a> {
    palette.assign(&grids.iter().flat_map(|grid| &grid.row.replicas).map(|member| &*member.replica).collect())
}

/// Renders the grid, followed by its legend, its failing and paused shards, the latest moves and any unreadable records.
fn render_grid(grid: &Grid, colours: &Colours<'_>) -> Html {
    let is_labelled = grid.shards.len() <= MAX_LABELLED;
    let holders = grid.shards.iter().filter_map(|shard| shard.lease.as_ref()?.replica.as_deref());
    let members = grid.row.replicas.iter().map(|member| &*member.replica);
    let labels = if is_labelled { labels::assign(&holders.chain(members).collect()) } else { Labels::new() };
    html! {
        div.grid.dense[!is_labelled] {
            @for shard in &grid.shards { (render_cell(shard, colours, is_labelled.then_some(&labels))) }
        }
        @if grid.left_out > 0 {
            p.note {
                (grid.left_out) " further partitions are left out. "
                code { "leasehold status --json" } " lists all."
            }
        }
        (render_legend(grid, colours, &labels))
        (render_pauses_and_moves(grid))
        (html::damaged(&grid.damaged))
    }
}

/// Renders the replicas with their colours. The list is truncated, so those with problems come first.
fn render_legend(grid: &Grid, colours: &Colours<'_>, labels: &Labels<'_>) -> Html {
    let mut failed_shards = BTreeMap::<&str, usize>::new();
    for failing in &grid.row.failing {
        *failed_shards.entry(&failing.failure.replica).or_default() += 1;
    }
    let mut members = Vec::from_iter(&grid.row.replicas);
    members.sort_by_key(|member| {
        let has_failed = failed_shards.contains_key(&*member.replica);
        member.state == "active" && member.balance_by_load != Some(false) && !has_failed
    });
    html! {
        ul.legend {
            @for member in members.iter().take(MAX_REPLICAS) {
                li {
                    span class={ "swatch c" (colours[&*member.replica]) } {}
                    @if let Some(label) = labels.get(&*member.replica) {
                        @if !member.replica.contains(label) { (label) " " }
                    }
                    (html::text(&member.replica)) " " span.note { "leads " (member.shards.len()) }
                    @if let Some(load) = member.load { span.note { ", load " (load) } }
                    @if let Some(weight @ 2..) = member.weight { span.note { ", weight " (weight) } }
                    @if member.state != "active" { " " (badge(member.state)) }
                    @if member.balance_by_load == Some(false) { " " span.error { (LACKS_SETTING) } }
                    @if let Some(cause) = &member.cause { " " span.error { (html::text(cause)) } }
                    @if let Some(count) = failed_shards.get(&*member.replica) {
                        " " span.badge.bad { (html::count(*count, "shard")) " failed here" }
                    }
                }
            }
            @if grid.row.replicas.len() > MAX_REPLICAS {
                li { "and " (grid.row.replicas.len() - MAX_REPLICAS) " more" }
            }
            @if !grid.row.vacant.is_empty() { li { span.swatch.vacant {} (grid.row.vacant.len()) " vacant" } }
        }
    }
}

/// Returns the recent moves: those whose previous term ended abnormally, then the rest, each newest first.
/// Failing shards are left out, because they have their own lines.
fn recent_moves(grid: &Grid) -> Vec<Move<'_>> {
    let mut moves = Vec::new();
    for shard in &grid.shards {
        if let Some(lease) = &shard.lease
            && let Some(age_ms) = age_of_move(lease)
            && !shard.is_failing
        {
            moves.push(Move { age_ms, shard, lease });
        }
    }
    moves.sort_by_key(|Move { age_ms, lease, .. }| {
        (html::tone(lease.predecessor.shown_fate()) != "bad", *age_ms)
    });
    moves
}

fn render_pauses_and_moves(grid: &Grid) -> Html {
    let moves = recent_moves(grid);
    html! {
        ul.moves {
            @for failing in grid.row.failing.iter().take(MAX_FAILING) { li { (render_failing(failing)) } }
            @if grid.row.failing.len() > MAX_FAILING {
                li.note { (grid.row.failing.len() - MAX_FAILING) " more have failed" }
            }
            @for abandoned in grid.row.abandoned.iter().take(MAX_ABANDONED) { li { (render_abandoned(abandoned)) } }
            @if grid.row.abandoned.len() > MAX_ABANDONED {
                li.note { (grid.row.abandoned.len() - MAX_ABANDONED) " more have left shards vacant" }
            }
            @for pause in grid.row.paused.iter().take(MAX_PAUSES) {
                li {
                    "Shard " (html::text(&pause.shard.to_string())) " is " (badge("paused")) " "
                    (pause.explanation())
                }
            }
            @if grid.row.paused.len() > MAX_PAUSES {
                li.note { (grid.row.paused.len() - MAX_PAUSES) " more are paused" }
            }
            @for recent in moves.iter().take(MAX_MOVES) {
                @let lease = recent.lease;
                li {
                    "Shard " (html::text(&recent.shard.label)) ": "
                    (html::or_none(lease.predecessor.replica.as_ref())) " "
                    (badge(lease.predecessor.shown_fate())) " → " (html::or_none(lease.replica.as_ref())) " "
                    span.note { (duration(recent.age_ms)) " ago" }
                }
            }
            @if moves.len() > MAX_MOVES {
                li.note { "and " (moves.len() - MAX_MOVES) " more in the last " (RECENT_MS / 1000) " s" }
            }
        }
    }
}

/// Returns the age of the current term in milliseconds, if it is below [`RECENT_MS`] and there was a previous
/// term.
fn age_of_move(lease: &Row) -> Option<u64> {
    lease.held_for_ms.filter(|age| *age < RECENT_MS && lease.predecessor.past.fence.is_some())
}

/// Renders one cell of a grid. Cells are not tab stops, because there may be thousands. The table on the
/// group's page has the same links.
fn render_cell(shard: &Shard, colours: &Colours<'_>, labels: Option<&Labels<'_>>) -> Html {
    let lease = shard.lease.as_ref();
    let state = if shard.is_damaged { "damaged" } else { lease.map_or("vacant", |lease| lease.state) };
    let replica = lease.and_then(|lease| lease.replica.as_deref());
    let colour = if state == "held" { replica.and_then(|replica| colours.get(replica)) } else { None };
    let fill = colour.map_or_else(|| state.to_owned(), |colour| format!("c{colour}"));

    // Show how the previous term ended, unless the shard has had its current holder for a while.
    let fate = match lease {
        Some(lease) if state != "held" || age_of_move(lease).is_some() => {
            Some(lease.predecessor.shown_fate())
        }
        _ => None,
    };
    let failure = lease.and_then(|lease| lease.predecessor.failure.as_ref());
    // A red outline would blame the holder for the failure of another replica.
    let has_failed_elsewhere =
        failure.zip(replica).is_some_and(|(failure, holder)| failure.replica != holder);
    let highlight = match fate {
        Some(fate) if html::tone(fate) == "bad" && !has_failed_elsewhere => " lost",
        Some(_) if state != "vacant" => " moved",
        _ => "",
    };

    let mut title = format!("shard {}: {state}", shard.label);
    if let Some(replica) = replica {
        title += &format!(" {} {replica}", if state == "held" { "by" } else { "for" });
    }
    if let Some(load) = shard.load {
        title += &format!("; load {load}");
    }
    if let Some(fate) = fate {
        title += &format!("; last term: {fate}");
        if let Some(previous) = lease.and_then(|lease| lease.predecessor.replica.as_ref()) {
            title += &format!(" on {previous}");
        }
    }
    html! {
        a class={ "shard " (fill) (highlight) } title=(html::text(&title)) tabindex="-1"
            href=[lease.map(|lease| html::href("/lease", &[("name", &lease.lease)]))] {
            @if let Some(labels) = labels {
                b { (html::text(&shard.label)) } " " (html::or_none(replica.and_then(|name| labels.get(name))))
            }
        }
    }
}

/// Builds the page of one group: its grid, and a table of its shards.
pub(in crate::verbs::ui) async fn page(console: &Console, query: &Query) -> Result<Page, Problem> {
    let name = &query.lease_name()?;
    let from = query.number("from")?.and_then(|from| usize::try_from(from).ok());
    let mut page = Page::new("Group", &masked(name.as_str()));
    let read = console.sources.read_store(|store| async move {
        let grid = Grid::read(&store, name.as_str()).await?;
        grid.ok_or_else(|| Problem::NotFound("The store knows no such group.".into()))
    });
    let commands = Commands::of_store(&console.sources);
    let (read, consumers) = tokio::join!(read, Box::pin(feeds::section_for(&console.sources, name.as_str())));
    page.add_read(&read, |grid| {
        html! {
            (render_grid(grid, &assign_colours(std::slice::from_ref(grid), &console.palette)))
            @if !grid.row.paused.is_empty() {
                (commands.show("End the pauses", "resume", &[&grid.row.group], ""))
                (commands.hint())
            }
            (consumers)
            (html::section("Shards", &render_shard_table(grid, from.unwrap_or(0))))
        }
    });
    Ok(page)
}

/// Renders one page of the table of shards, beginning at the position `from`.
fn render_shard_table(grid: &Grid, from: usize) -> Html {
    let has_loads = grid.row.loads.is_some();
    let rows = grid.shards.iter().skip(from).take(MAX_LEASES).map(|shard| {
        let label = html::text(&shard.label);
        match &shard.lease {
            Some(lease) => {
                let link = html! { a href=(html::href("/lease", &[("name", &lease.lease)])) { (label) } };
                let first = if has_loads { row![link, html::or_none(shard.load)] } else { row![link] };
                first.followed_by(leases::cells(lease))
            }
            None if shard.is_damaged => row![label, "not readable"],
            None => row![label, "never led"],
        }
    });
    let mut headings = vec!["Shard", "State", "Holder", "Token", "Held for", "Remaining", "Last term"];
    if has_loads {
        headings.insert(1, "Load");
    }
    let next = from.saturating_add(MAX_LEASES);
    let page_from =
        |from: usize| html::href("/group", &[("name", &grid.row.group), ("from", &from.to_string())]);
    html! {
        (table(&headings, rows, "There are no further shards."))
        p.pages {
            @if from > 0 { a href=(page_from(0)) { "First shards" } }
            @if from > MAX_LEASES { a href=(page_from(from - MAX_LEASES)) { "Previous shards" } }
            @if next < grid.shards.len() { a href=(page_from(next)) { "Next shards" } }
        }
    }
}
