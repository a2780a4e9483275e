//! The page of one entity: its state, its waiting work and its history.
//!
//! An *entity* is a virtual actor whose state is a database row. A *turn* is one run of its handler.

use super::{Query, causes, messages};
use crate::{
    cli::TraceUrl,
    escape,
    verbs::{
        status::Row,
        ui::{
            Console,
            command::{self, Commands},
            html::{self, Page, badge, or_none},
            sources::Problem,
            table::{row, table},
        },
    },
};
use leasehold_core::internal::name::masked;
use leasehold_entity::extension::admin::{Admin, Cursor, Entity, Filter, HistoryRow};
use maud::{Html, html};
use std::sync::Arc;

/// The maximum number of turns on one page of the history.
const MAX_HISTORY: usize = 50;
/// The length at which the displayed state is truncated.
const MAX_STATE_BYTES: usize = 32 << 10;
/// The maximum nesting depth that is indented. Deeper values stay on one line, to bound the size of the
/// output.
const MAX_INDENT_DEPTH: usize = 6;

/// Builds the page of the entity that the parameters `kind` and `key` name.
pub(in crate::verbs::ui) async fn page(console: &Console, query: &Query) -> Result<Page, Problem> {
    let kind = query.required("kind")?;
    let key = query.required("key")?;
    let before = query.number("before")?;
    let mut page = Page::new("Entity", &format!("{kind} {key}"));

    let sources = &console.sources;
    let read = sources
        .read_database(|admin| async move { Ok(admin.entity(kind, key, messages::MAX_ROWS + 1).await?) });
    let entity = match read.await {
        Ok(entity) => entity,
        Err(problem) => return Ok(page.with_problem(&problem)),
    };
    let lease = &entity.lease;
    let unfiltered = Filter::default();
    let (owner, failures, history) = tokio::join!(
        sources.read_store(|store| async move { Ok(Row::of(&store.inspect(lease).await?, &[])) }),
        causes::read(sources, kind, Some(key), &unfiltered),
        sources.read_database(|admin| read_history(admin, kind, key, before)),
    );

    let commands = Commands::of_database(sources);
    page.add(render_details(&entity, owner.as_ref().ok()));
    // The details already show the owner, so this only adds the error if the store could not be read.
    page.add_read(&owner, |_| Html::default());
    // Summarize the failures, because the truncated lists below may leave out a failing timer or task.
    let is_healthy = failures.as_ref().is_ok_and(|failures| failures.groups.is_empty());
    if !is_healthy {
        let key_option = format!("--key={}", command::quote(key));
        page.add_section("Failures by cause", &failures, |failures| {
            html! {
                (causes::summary(kind, "", failures))
                details #repair-all {
                    summary { "Repair this key" }
                    (causes::revive_and_retry(kind, &key_option, &commands))
                }
            }
        });
    }
    page.add(html::section("State", &render_state(&entity, &commands)));

    add_waiting_work(&mut page, kind, key, &entity, &commands);
    page.add_section("History", &history, |history| {
        render_history(&entity, history, console.trace_url.as_ref())
    });
    Ok(page)
}

/// Adds a section for each list of messages, tasks, timers or dead letters that is not empty, or a note if
/// all are empty.
fn add_waiting_work(page: &mut Page, kind: &str, key: &str, entity: &Entity, commands: &Commands) {
    let [timers, tasks, waiting, dead] = &entity.rows;
    for (heading, rows) in [("Messages", waiting), ("Tasks", tasks), ("Timers", timers)] {
        if !rows.is_empty() {
            page.add(html::section(heading, &messages::waiting(kind, rows, commands)));
        }
    }
    if !dead.is_empty() {
        page.add(html::section("Dead letters", &messages::dead_letters(kind, dead, commands)));
    }
    if entity.rows.iter().any(|rows| rows.len() > messages::MAX_ROWS) {
        page.add(commands.show("List more", "entity show", &[kind, key], "--limit=1000"));
    }
    if entity.rows.iter().all(Vec::is_empty) {
        let nothing = html::note("There are no messages, tasks, timers or dead letters.");
        page.add(html::section("Waiting work", &nothing));
    } else {
        page.add(commands.hint());
    }
}

/// Some consecutive turns, the latest first.
struct HistoryPage {
    turns: Vec<HistoryRow>,
    /// Whether the page begins with the latest turn.
    is_first: bool,
    /// The parameter `before` of the next page, or `None` if there are no earlier turns.
    next_before: Option<i64>,
}

/// Reads the turns before the sequence number `before`, or the latest ones.
async fn read_history(
    admin: Arc<Admin>,
    kind: &str,
    key: &str,
    before: Option<i64>,
) -> Result<HistoryPage, Problem> {
    let turns = admin.history(kind, key, Cursor::Before(before.unwrap_or(i64::MAX)), MAX_HISTORY).await?;
    let is_first = before.is_none();
    // Large values end a page early, so its length does not tell whether it is the last.
    let Some(last) = turns.last().map(|turn| turn.sequence) else {
        return Ok(HistoryPage { turns, is_first, next_before: None });
    };
    let has_more = !admin.history(kind, key, Cursor::Before(last), 1).await?.is_empty();
    Ok(HistoryPage { turns, is_first, next_before: has_more.then_some(last) })
}

/// Renders the summary of an entity. `lease` is that of its shard, or `None` if the store was not read.
fn render_details(entity: &Entity, lease: Option<&Row>) -> Html {
    let owner = html! {
        @match lease {
            Some(Row { state: "held", replica, .. }) => (or_none(replica.as_ref())),
            Some(lease) => (badge(lease.state)),
            None => "unknown",
        }
    };
    let alarm = html! {
        @match &entity.alarm {
            Some(alarm) => {
                (html::time(alarm.due_at_ms))
                @if alarm.failures > 0 { ", failures: " (alarm.failures) }
                @if alarm.failing_since_at_ms.is_some() { ", since " (html::time(alarm.failing_since_at_ms)) }
                @if let Some(error) = &alarm.error { div.error { (html::error(error)) } }
            }
            None => "-",
        }
    };
    html::facts(&[
        ("Kind", html::link("/kind", &entity.kind)),
        ("Shard", html::link("/lease", &masked(entity.lease.as_str()))),
        ("Owner", owner),
        ("Token", html! { (or_none(entity.fence)) }),
        ("Version", html! { (or_none(entity.state.as_ref().map(|state| state.version))) }),
        ("Alarm (UTC)", alarm),
    ])
}

fn render_state(entity: &Entity, commands: &Commands) -> Html {
    let Some(state) = &entity.state else { return html::note("This key has no stored state.") };
    let indented = indent(&state.json);
    html! {
        pre tabindex="0" { (escape::lines(&html::clip(&indented, MAX_STATE_BYTES))) }
        @if indented.len() > MAX_STATE_BYTES {
            (commands.show("Print all of it", "entity show", &[&entity.kind, &entity.key], ""))
        }
    }
}

/// Indents JSON. It changes only the blanks between tokens, because parsing would round numbers and reorder
/// fields. Invalid JSON is returned unchanged.
fn indent(json: &str) -> String {
    if serde_json::from_str::<serde::de::IgnoredAny>(json).is_err() {
        return json.to_owned();
    }
    let mut text = String::new();
    let mut depth = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut last = ' ';
    for c in json.chars() {
        if is_in_string {
            is_in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            text.push(c);
        } else if !c.is_whitespace() {
            let follows_opener = matches!(last, '{' | '[');
            let is_closer = matches!(c, '}' | ']');
            // Break after an opening bracket and before a closing one, but keep `[]` and `{}` together.
            let starts_line = follows_opener != is_closer || last == ',';
            if starts_line && depth <= MAX_INDENT_DEPTH {
                text.push('\n');
                text.push_str(&"  ".repeat(depth - usize::from(is_closer)));
            } else if last == ':' {
                text.push(' ');
            }
            if matches!(c, '{' | '[') {
                depth += 1;
            } else if is_closer {
                depth -= 1;
            }
            last = c;
            is_in_string = c == '"';
            text.push(c);
        }
    }
    text
}

/// Renders the table of turns, with links to the latest and to earlier ones.
fn render_history(entity: &Entity, history: &HistoryPage, trace_url: Option<&TraceUrl>) -> Html {
    let rows = history.turns.iter().map(|turn| {
        let sender = match (&turn.sender_kind, &turn.sender_key) {
            (Some(kind), Some(key)) => messages::sender(kind, key),
            _ => html! { "-" },
        };
        let trace = match turn.trace_id.as_ref().and_then(|id| Some((id, trace_url?.for_trace(id)?))) {
            Some((id, url)) => {
                html! { a href=(url) rel="noreferrer" target="_blank" { code { (html::text(id)) } } }
            }
            None => html! { code { (or_none(turn.trace_id.as_ref())) } },
        };
        row![
            turn.sequence,
            html::time(Some(turn.at_ms)),
            html::text(&turn.trigger),
            or_none(turn.variant.as_ref()),
            sender,
            html! { code { (or_none(turn.values.as_ref())) } },
            trace,
        ]
    });
    let headings = ["Turn", "Time (UTC)", "Trigger", "Variant", "Sender", "Values", "Trace"];
    let if_empty = "No turns are recorded. A kind keeps a history only if its service turns that on.";
    let page_before = |before: &str| {
        html::href("/entity", &[("kind", &entity.kind), ("key", &entity.key), ("before", before)])
            + "#history"
    };
    html! {
        (table(&headings, rows, if_empty))
        p.pages {
            @if !history.is_first { a href=(page_before("")) { "Latest turns" } }
            @if let Some(before) = history.next_before {
                a href=(page_before(&before.to_string())) { "Earlier turns" }
            }
        }
        @if trace_url.is_none() && history.turns.iter().any(|turn| turn.trace_id.is_some()) {
            (html::note("To link the traces to your viewer, start the console with --trace-url."))
        }
    }
}

#[test]
fn indentation_changes_no_token() {
    let json = r#"{"z":[],"a":[1e400, "x\\",{"\"{,":340282366920938463463374607431768211455}]}"#;
    let expected = r#"{
  "z": [],
  "a": [
    1e400,
    "x\\",
    {
      "\"{,": 340282366920938463463374607431768211455
    }
  ]
}"#;
    assert_eq!(indent(json), expected);
    assert_eq!(indent("]} not json"), "]} not json");
    assert!(indent(&("[".repeat(1000) + &"]".repeat(1000))).len() < 2200);
}
