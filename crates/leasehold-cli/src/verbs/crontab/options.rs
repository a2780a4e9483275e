//! Reads the options of a job with the parser of `leasehold cron`.

use crate::cli::{Cron, match_arguments, redact_error};
use clap::{ArgMatches, Args, FromArgMatches, parser::ValueSource};

/// Options of `cron` that the lines of the file or the command line of `crontab` decide.
const NOT_FOR_JOBS: [&str; 5] = ["--", "--schedule", "--every", "--tz", "--drain"];

pub(super) struct JobParser(clap::Command);

impl JobParser {
    pub(super) fn new() -> Self {
        let command =
            Cron::augment_args(clap::Command::new("cron")).no_binary_name(true).disable_help_flag(true);
        // A job's options come after the defaults, and override them.
        Self(command.args_override_self(true))
    }

    /// Refuses the options that a comment cannot set.
    pub(super) fn allows(words: &[String]) -> Result<(), String> {
        match words.iter().filter_map(|word| word.split('=').next()).find(|word| NOT_FOR_JOBS.contains(word))
        {
            Some(option) => Err(format!("{option} is not an option of a single job")),
            None => Ok(()),
        }
    }

    /// Checks options that have no job.
    pub(super) fn defaults(&mut self, options: &[String]) -> Result<Cron, String> {
        Self::allows(options)?;
        let [name, rest @ ..] = ["job", "--every=1s", "--", "true"].map(str::to_owned);
        self.parse(&[&[name], options, &rest].concat()).map(|(cron, _)| cron)
    }

    /// Returns the job, and the options that were given for it other than its promise, as they may be shown.
    pub(super) fn parse(&mut self, arguments: &[String]) -> Result<(Cron, Vec<String>), String> {
        let matches = match_arguments(&mut self.0, arguments).map_err(one_line)?;
        Ok((Cron::from_arg_matches(&matches).map_err(one_line)?, self.given_options(&matches)))
    }

    fn given_options(&self, matches: &ArgMatches) -> Vec<String> {
        let show = |option: &clap::Arg| {
            let id = option.get_id().as_str();
            let long = option.get_long()?;
            if ["promise", "schedule", "tz"].contains(&long)
                || matches.value_source(id)? != ValueSource::CommandLine
            {
                return None;
            }
            Some(match option.get_value_names() {
                _ if !option.get_action().takes_values() => format!("--{long}"),
                // A command may contain a password.
                Some([name]) if name == "CMD" => format!("--{long}=…"),
                _ => format!("--{long}={}", matches.get_raw(id)?.next_back()?.display()),
            })
        };
        self.0.get_arguments().filter_map(show).collect()
    }
}

fn one_line(error: clap::Error) -> String {
    let error = redact_error(error);
    let problem = error.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
    problem.map(str::trim).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_duration_is_named() {
        let options = ["--at-most-for", "--missed", "catch-up"].map(str::to_owned);
        let error = JobParser::new().defaults(&options).err().unwrap();
        assert!(error.contains("a value is required for '--at-most-for"), "{error}");
    }
}
