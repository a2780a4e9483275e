//! The flags, exit statuses and event fields in `interface.txt` are offered. `cargo xtask check snapshots` judges
//! the lines that leave that file.

use leasehold_cli::{
    events::{self, Event, Past},
    exit::Exit,
};
use serde_json::Value;
use std::collections::BTreeSet;

fn of_command(path: &str, command: &clap::Command, lines: &mut BTreeSet<String>) {
    lines.insert(format!("command {path}"));
    for arg in command.get_arguments() {
        let value = if arg.get_action().takes_values() { "=" } else { "" };
        for long in arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default()) {
            let flag = format!("flag {path} --{long}{value}");
            if arg.get_action().takes_values() {
                lines.extend(
                    arg.get_possible_values().iter().map(|word| format!("{flag}{}", word.get_name())),
                );
            }
            lines.insert(flag);
        }
        lines.extend(arg.get_short().map(|short| format!("flag {path} -{short}")));
        lines.extend(arg.get_env().map(|name| format!("variable {}", name.display())));
    }
    for help in command.get_after_help().into_iter().chain(command.get_after_long_help()) {
        let help = help.to_string();
        let statuses = help.lines().filter_map(|line| line.split_whitespace().next()?.parse::<u8>().ok());
        lines.extend(statuses.map(|status| format!("status {path} {status}")));
    }
    for verb in command.get_subcommands() {
        of_command(&format!("{path} {}", verb.get_name()), verb, lines);
    }
}

fn of_json(path: &str, value: &Value, lines: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Object(fields) => {
            return fields.iter().for_each(|(name, field)| of_json(&format!("{path}.{name}"), field, lines));
        }
        Value::Array(_) => "array",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("event {path} {kind}"));
}

/// Each event, with all its optional fields.
fn every_event() -> Vec<Event> {
    let (text, past) = (String::new, || Past { fate: "", fence: Some(1) });
    vec![
        Event::Campaigning,
        Event::Acquired { predecessor: past(), waited_ms: Some(1), trusted_ms: Some(1) },
        Event::Jeopardy { cause: text(), remaining_ms: 1 },
        Event::Renewed { remaining_ms: 1 },
        Event::ClockAnomaly { asked_ms: 1, remaining_ms: 1 },
        Event::Lost { cause: text() },
        Event::Quiescing { by: text(), reason: text() },
        Event::WorkerEnded { outcome: "", status: Some(1) },
        Event::Overrun { waited_ms: 1 },
        Event::Released { successor: Some(text()) },
        Event::Handoff {
            id: text(),
            step: "".into(),
            to: Some(text()),
            why: Some(text()),
            elapsed_ms: 1,
            gap_us: Some(1),
        },
        Event::Vacant { predecessor: past() },
        Event::Forced { by: text(), reason: text() },
        Event::Flapping { changes: 1, within_ms: 1, cause: "" },
        Event::Slot { slot: text(), outcome: "", attempt: 1, why: Some(text()), again: true },
        Event::SlotsSkipped { first: text(), last: text(), count: 1, outcome: "" },
        Event::StaleRefused { resource: text(), presented: 1, highest: 1 },
    ]
}

fn offered() -> BTreeSet<String> {
    use Exit::{Aborted, Done, Internal, NotExecutable, NotFound, Stale, Unreachable, Usage, Vacated};
    let mut lines = BTreeSet::new();
    of_command("leasehold", &leasehold_cli::cli::command(), &mut lines);
    let exits = [Done, Usage, Unreachable, Internal, Stale, Aborted, Vacated, NotExecutable, NotFound];
    lines.extend(exits.map(|exit| format!("exit {exit:?} {}", exit.code())));
    lines.extend([Exit::Failing, Exit::Unknown].map(|exit| format!("exit {exit:?} {}", exit.code())));
    lines.extend([format!("exit NotAcquired {}", Exit::NOT_ACQUIRED), format!("exit Lost {}", Exit::LOST)]);
    let (lease, replica) = ("job".try_into().unwrap(), leasehold::ReplicaId::shared());
    for event in every_event() {
        let line =
            events::line(jiff::Timestamp::UNIX_EPOCH, &lease, Some(&replica), 1_u64.try_into().ok(), &event);
        let line: Value = serde_json::from_str(&line).unwrap();
        of_json(line["event"].as_str().unwrap(), &line, &mut lines);
    }
    lines
}

#[test]
fn released_flags_statuses_and_event_fields_are_still_offered() {
    let offered = offered();
    let gone: Vec<_> =
        include_str!("interface.txt").lines().filter(|line| !offered.contains(*line)).collect();
    assert!(gone.is_empty(), "these are gone; if you mean that, delete them from interface.txt: {gone:#?}");
    if std::env::var_os("LEASEHOLD_RECORD_INTERFACE").is_some() {
        let text: String = offered.into_iter().map(|line| line + "\n").collect();
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/interface.txt"), text).unwrap();
    }
}
