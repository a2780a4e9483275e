//! Turns a crontab into jobs, each as `cron` would get it from its command line.

use super::line::{self, Line};
use crate::{
    child::Variables,
    cli::{Cron, Crontab},
    verbs::{cron::warnings, timetable},
};
use clap::{Args, FromArgMatches};
use leasehold::{
    LeaseName,
    schedule::Timetable,
    store::{
        Timing,
        name::{has_password, masked},
    },
};
use sha2::{Digest, Sha256};
use std::{
    collections::HashMap,
    fs::File,
    io::{self, Read},
    sync::Arc,
};

/// The largest file, in bytes.
const LARGEST: u64 = 1 << 20;
/// The most variables. A job that follows an assignment has a list of its own.
const VARIABLES: usize = 256;

pub(super) struct Job {
    pub(super) line: usize,
    pub(super) cron: Cron,
    pub(super) timing: Timing,
    pub(super) timetable: Timetable,
    pub(super) source: Source,
}

/// All that defines a job. If it is the same after a reload, so is the job.
#[derive(PartialEq)]
pub(super) struct Source {
    arguments: Vec<String>,
    pub(super) variables: Variables,
    pub(super) input: String,
}

/// Problems come with the number of their line.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) jobs: Vec<Job>,
    pub(super) warnings: Vec<(usize, String)>,
    pub(super) errors: Vec<(usize, String)>,
}

/// What earlier lines have set.
struct Reader<'a> {
    crontab: &'a Crontab,
    parser: clap::Command,
    variables: Variables,
    options: Option<(usize, Vec<String>)>,
    names: HashMap<LeaseName, usize>,
    contents: Contents,
}

pub(super) fn read(crontab: &Crontab) -> io::Result<Contents> {
    let mut bytes = Vec::new();
    File::open(&crontab.files[0])?.take(LARGEST + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > LARGEST {
        return Err(io::Error::other("a crontab may have at most 1 MiB"));
    }
    let mut reader = Reader {
        crontab,
        parser: Cron::augment_args(clap::Command::new("cron")).no_binary_name(true).disable_help_flag(true),
        variables: Variables::default(),
        options: None,
        names: HashMap::new(),
        contents: Contents::default(),
    };
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    let end_of_line = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    for (number, text) in (1..).zip(bytes.split(|byte| *byte == end_of_line)) {
        if let Err(error) = reader.take(number, text) {
            reader.options = None;
            reader.contents.errors.push((number, masked(&error).into()));
        }
    }
    reader.set_options(None);
    Ok(reader.contents)
}

impl Reader<'_> {
    fn take(&mut self, number: usize, text: &[u8]) -> Result<(), String> {
        match line::parse(text)? {
            Line::Blank => {}
            Line::Disabled => self.options = None,
            Line::Options(words) => self.set_options(Some((number, words))),
            Line::Variable(name, value) => self.assign(number, name, value)?,
            Line::Job { expression, command, input } => {
                let arguments = self.arguments(&expression, command, &input)?;
                self.add(number, Source { arguments, variables: self.variables.clone(), input })?;
            }
        }
        Ok(())
    }

    fn set_options(&mut self, options: Option<(usize, Vec<String>)>) {
        if let Some((unused, _)) = std::mem::replace(&mut self.options, options) {
            self.contents.errors.push((unused, "no job follows this `# leasehold:` comment".to_owned()));
        }
    }

    fn assign(&mut self, number: usize, name: &str, value: &str) -> Result<(), String> {
        let mut warn = |text: &str| self.contents.warnings.push((number, text.to_owned()));
        match name {
            _ if name.starts_with("LEASEHOLD_") => return Err(format!("{name} cannot be set in a crontab")),
            _ if self.variables.len() >= VARIABLES && !self.variables.contains_key(name) => {
                return Err(format!("a crontab may set at most {VARIABLES} variables"));
            }
            _ if value.is_empty() => {}
            "CRON_TZ" if has_password(value) => {
                return Err("CRON_TZ contains an address with a password".to_owned());
            }
            "CRON_TZ" => drop(timetable::of_expression("@daily", Some(value))?),
            "MAILTO" => warn("no mail is sent: commands write to the output of leasehold"),
            "RANDOM_DELAY" => warn("RANDOM_DELAY has no effect: give a job the option --jitter"),
            "TZ" if self.crontab.tz.is_none() && !self.variables.contains_key("CRON_TZ") => {
                warn("TZ is only passed to the commands: CRON_TZ sets the zone of the times");
            }
            _ => {}
        }
        Arc::make_mut(&mut self.variables).insert(name.into(), value.into());
        Ok(())
    }

    /// The command line of `cron` for a job.
    fn arguments(&mut self, expression: &str, command: String, input: &str) -> Result<Vec<String>, String> {
        let mut words = self.options.take().map(|(_, words)| words).unwrap_or_default();
        // The errors of a timetable quote parts of a field, in which no password can be recognised.
        if has_password(expression) {
            return Err("the time of the job contains an address with a password".to_owned());
        }
        let of_the_file = ["--", "--schedule", "--every", "--tz", "--drain"];
        if let Some(option) =
            words.iter().filter_map(|word| word.split('=').next()).find(|word| of_the_file.contains(word))
        {
            return Err(format!("in the comment above: {option} is not an option of a single job"));
        }
        let variable =
            |name| self.variables.get(name).map(|value| &**value).filter(|value| !value.is_empty());
        let is_interval = expression.to_ascii_lowercase().starts_with("@every");
        let zone = variable("CRON_TZ").or(self.crontab.tz.as_deref()).filter(|_| !is_interval);
        if words.first().is_none_or(|first| first.starts_with('-')) {
            words.insert(0, name_of(&timetable::of_expression(expression, zone)?, &command, input));
        }
        words[0].insert_str(0, &self.crontab.prefix);
        words.push(format!("--schedule={expression}"));
        words.extend(zone.map(|zone| format!("--tz={zone}")));
        words.extend(["--", variable("SHELL").unwrap_or("/bin/sh"), "-c"].map(str::to_owned));
        words.push(command);
        Ok(words)
    }

    fn add(&mut self, line: usize, source: Source) -> Result<(), String> {
        let matches = self.parser.try_get_matches_from_mut(&source.arguments);
        let cron = matches.and_then(|matches| Cron::from_arg_matches(&matches)).map_err(|error| {
            let error = crate::cli::complaint(error);
            let problem = error.trim_start_matches("error: ").lines().take_while(|line| !line.is_empty());
            format!("in the comment above: {}", problem.map(str::trim).collect::<Vec<_>>().join(" "))
        })?;
        let (name, timetable) = (&cron.holding.name, timetable::of(&cron.when)?);
        let timing = cron.holding.timing().map_err(|error| error.to_string())?;
        if let last @ 1.. = cron.when.overlap().lanes() - 1 {
            LeaseName::new(format!("{name}~{last}").as_str()).map_err(|error| error.to_string())?;
        }
        if let Some(first) = self.names.insert(name.clone(), line) {
            return Err(format!(
                "the job of line {first} is also named {name}: put `# leasehold: NAME` above one of them"
            ));
        }
        // A schedule that starts logs its ambiguity by itself.
        let ambiguity = timetable.ambiguity().filter(|_| self.crontab.check).map(str::to_owned);
        self.contents.warnings.extend(warnings(&cron).chain(ambiguity).map(|warning| (line, warning)));
        self.contents.jobs.push(Job { line, cron, timing, timetable, source });
        Ok(())
    }
}

/// The name of a job that has none: its program, and a hash of its times and command. All hosts and versions must agree about it.
fn name_of(timetable: &Timetable, command: &str, input: &str) -> String {
    // What follows an assignment may be the rest of a password.
    let program =
        command.split_ascii_whitespace().next().filter(|word| !word.contains('=') && !has_password(word));
    let program = program.and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let program = program.chars().skip_while(|c| !c.is_alphanumeric());
    let program: String =
        program.take_while(|c| c.is_alphanumeric() || "._-".contains(*c)).take(24).collect();
    let hash = Sha256::digest(format!("{timetable}\n{command}\n{input}"));
    let hash: String = hash[..6].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{hash}", if program.is_empty() { "job" } else { &program })
}
