//! Reads the options of a job with the parser of `leasehold cron`.

use crate::cli::{Cron, match_arguments, redact_error};
use clap::{ArgMatches, Args, FromArgMatches, parser::ValueSource};

/// Options of `cron` that a `# leasehold:` comment must not set, because their values come from the crontab
/// itself or from the command line.
const RESERVED_OPTIONS: [&str; 5] = ["--", "--schedule", "--every", "--tz", "--drain"];

/// The argument parser of `leasehold cron`, built once and reused for all jobs.
pub(super) struct JobParser(clap::Command);

impl JobParser {
    pub(super) fn new() -> Self {
        let command =
            Cron::augment_args(clap::Command::new("cron")).no_binary_name(true).disable_help_flag(true);
        // A job's options come after the defaults, and override them.
        Self(command.args_override_self(true))
    }

    /// Refuses the options that a comment cannot set.
    pub(super) fn check_allowed(words: &[String]) -> Result<(), String> {
        let mut names = words.iter().filter_map(|word| word.split('=').next());
        match names.find(|name| RESERVED_OPTIONS.contains(name)) {
            Some(option) => Err(format!("{option} is not an option of a single job")),
            None => Ok(()),
        }
    }

    /// Parses default options. The parser requires a name, a time and a command, so placeholders are added.
    pub(super) fn parse_defaults(&mut self, options: &[String]) -> Result<Cron, String> {
        Self::check_allowed(options)?;
        let mut arguments = vec!["job".to_owned()];
        arguments.extend_from_slice(options);
        arguments.extend(["--every=1s", "--", "true"].map(str::to_owned));
        self.parse(&arguments).map(|(cron, _)| cron)
    }

    /// Parses a whole command line. Returns the job, and its explicit options as `--check` lists them.
    pub(super) fn parse(&mut self, arguments: &[String]) -> Result<(Cron, Vec<String>), String> {
        let matches = match_arguments(&mut self.0, arguments).map_err(one_line)?;
        Ok((Cron::from_arg_matches(&matches).map_err(one_line)?, self.given_options(&matches)))
    }

    fn given_options(&self, matches: &ArgMatches) -> Vec<String> {
        self.0.get_arguments().filter_map(|option| format_option(option, matches)).collect()
    }
}

/// Formats an option for `--check`. Returns `None` if it was not given, or is shown in another column.
fn format_option(option: &clap::Arg, matches: &ArgMatches) -> Option<String> {
    let id = option.get_id().as_str();
    let long = option.get_long()?;
    let is_shown_elsewhere = ["promise", "schedule", "tz"].contains(&long);
    if is_shown_elsewhere || matches.value_source(id)? != ValueSource::CommandLine {
        return None;
    }
    if !option.get_action().takes_values() {
        return Some(format!("--{long}"));
    }
    Some(match option.get_value_names() {
        // Options that take a shell command declare the value name `CMD`. Their values may contain passwords,
        // so they are hidden.
        Some([name]) if name == "CMD" => format!("--{long}=…"),
        _ => format!("--{long}={}", matches.get_raw(id)?.next_back()?.display()),
    })
}

/// Returns the first paragraph of clap's message as one line, with secrets redacted.
fn one_line(error: clap::Error) -> String {
    let message = redact_error(error);
    let problem = message.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    problem.map(str::trim).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_value_error_names_the_option() {
        let options = ["--at-most-for", "--missed", "catch-up"].map(str::to_owned);
        let error = JobParser::new().parse_defaults(&options).err().unwrap();
        assert!(error.contains("a value is required for '--at-most-for"), "{error}");
    }
}
