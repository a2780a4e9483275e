//! The jobs of a crontab, as `--check` shows them. Commands are left out, because they may contain passwords.

use super::file::Job;
use crate::{
    cli::{Crontab, Promise},
    verbs::{
        status::{json, table},
        timetable::now,
    },
};

/// Renders the jobs as a table, or as one JSON object per line.
pub(super) fn list(jobs: &[Job], crontab: &Crontab) -> String {
    if crontab.json {
        return json(&jobs.iter().map(job_json).collect::<Vec<_>>());
    }
    let has_one_file = matches!(&crontab.files[..], [file] if !file.is_dir());
    let to_row = |job: &Job| {
        let Job { file, line, cron, options, timetable, .. } = job;
        let mut shown_options = Vec::new();
        if let Some(name) = user(job) {
            shown_options.push(format!("as {name}"));
        }
        shown_options.extend_from_slice(options);
        [
            if has_one_file { line.to_string() } else { format!("{file}:{line}") },
            cron.holding.name.to_string(),
            timetable.to_string(),
            timetable.next(now()).map_or_else(table::none, |next| timetable.local(next)),
            promise(job).to_owned(),
            if shown_options.is_empty() { table::none() } else { shown_options.join(" ") },
        ]
    };
    table::render(["LINE", "SCHEDULE", "DUE", "NEXT", "PROMISE", "OPTIONS"], jobs.iter().map(to_row))
}

fn job_json(job: &Job) -> serde_json::Value {
    serde_json::json!({
        "file": *job.file,
        "line": job.line,
        "schedule": job.cron.holding.name.as_str(),
        "due": job.timetable,
        "next": job.timetable.next(now()),
        "promise": promise(job),
        "options": job.options,
        "user": user(job),
    })
}

/// Returns how often the job is guaranteed to run each time it is due, spelled as for `--promise`.
const fn promise(job: &Job) -> &'static str {
    match job.cron.promised.promise {
        Some(Promise::AtMostOnce) => "at-most-once",
        Some(Promise::AtLeastOnce) | None => "at-least-once",
    }
}

/// Returns the user that the job runs as. Only system crontabs name one.
fn user(job: &Job) -> Option<&str> {
    job.definition.user.as_ref().map(|user| user.name.as_str())
}
