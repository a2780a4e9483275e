//! The jobs of a crontab, as `--check` shows them. Commands are left out, because they may contain passwords.

use super::file::Job;
use crate::{
    cli::{Crontab, Promise},
    verbs::{
        status::{json, table},
        timetable::now,
    },
};

pub(super) fn list(jobs: &[Job], crontab: &Crontab) -> String {
    if crontab.json {
        return json(&jobs.iter().map(row).collect::<Vec<_>>());
    }
    let has_one_file = matches!(&crontab.files[..], [file] if !file.is_dir());
    let cells = |job: &Job| {
        let Job { file, line, cron, options, timetable, .. } = job;
        let options = user(job).map(|user| format!("as {user}")).into_iter().chain(options.iter().cloned());
        [
            if has_one_file { line.to_string() } else { format!("{file}:{line}") },
            cron.holding.name.to_string(),
            timetable.to_string(),
            timetable.next(now()).map_or_else(table::none, |next| timetable.local(next)),
            promise(job).to_owned(),
            options.reduce(|all, next| format!("{all} {next}")).unwrap_or_else(table::none),
        ]
    };
    table::render(["LINE", "SCHEDULE", "DUE", "NEXT", "PROMISE", "OPTIONS"], jobs.iter().map(cells))
}

fn row(job: &Job) -> serde_json::Value {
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

const fn promise(job: &Job) -> &'static str {
    match job.cron.promised.promise {
        Promise::AtMostOnce => "at-most-once",
        Promise::AtLeastOnce => "at-least-once",
    }
}

fn user(job: &Job) -> Option<&str> {
    job.definition.user.as_ref().map(|user| user.name.as_str())
}
