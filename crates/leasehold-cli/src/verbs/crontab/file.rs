//! Turns the text of crontabs into jobs.
//!
//! Each job is translated into a command line of `leasehold cron`, and parsed as such, so both accept the
//! same options. Reading continues after a bad line, so that all problems are reported at once.

use super::{
    annotation::{Annotations, is_annotation},
    fields,
    line::{self, CrontabLine, JobLine},
    options::JobParser,
    problem::{Problem, Severity},
    shell::{Command, Shell},
    sources::Source,
};
use crate::{
    child::{Account, Order, Variables, display_program},
    cli::{Cron, Crontab},
    verbs::{cron::missing_program, timetable},
};
use leasehold::{
    LeaseName,
    schedule::{Slot, Timetable},
};
use leasehold_core::{Timing, internal::name::has_password};
use sha2::{Digest, Sha256};
use std::{collections::HashMap, sync::Arc};

/// The maximum number of variables in a file. It bounds memory, because each job may need a copy of them.
const MAX_VARIABLES: usize = 256;
/// The maximum number of words in a file's default options, which are parsed again for each job.
const MAX_DEFAULT_WORDS: usize = 256;

/// How many characters of the program's name a generated job name includes.
const NAME_PROGRAM_CHARS: usize = 24;
/// How many bytes of the hash a generated job name includes.
const NAME_HASH_BYTES: usize = 6;

const MISPLACED_ANNOTATION: &str =
    "a `# leasehold:` comment at the end of a line has no effect: put it on a line of its own, above the job";

/// A parsed and validated job of a crontab.
pub(super) struct Job {
    pub(super) file: Arc<str>,
    pub(super) line: usize,
    /// When the file was last changed.
    pub(super) changed_at: Slot,
    /// The name that the line has without a `# leasehold:` comment. It stands for the time and the command.
    pub(super) default_name: String,
    pub(super) cron: Cron,
    /// The options that were given, for `--check`.
    pub(super) options: Vec<String>,
    pub(super) timing: Timing,
    pub(super) timetable: Timetable,
    pub(super) definition: Definition,
}

/// The settings that a reload compares to tell whether a job has changed.
#[derive(PartialEq)]
pub(super) struct Definition {
    arguments: Vec<String>,
    variables: Variables,
    input: String,
    pub(super) user: Option<Arc<Account>>,
}

impl Job {
    /// Returns the job's command, with its variables, input and user.
    pub(super) fn spec(&self) -> Order {
        let Definition { variables, input, user, .. } = &self.definition;
        Order::new(self.cron.command[0].clone(), self.cron.command[1..].to_vec())
            .with_variables(variables.clone())
            // Set `SHELL` as cron does. Tools such as `flock -c` run `$SHELL`, which would otherwise be
            // `nologin` under a service account.
            .with("SHELL", &self.cron.command[0])
            .with_input(input)
            .with_user(user.clone())
    }

    /// Returns an error that points to this job's file and line.
    pub(super) fn error(&self, text: impl ToString) -> Problem {
        Problem { file: self.file.clone(), ..Problem::new(Severity::Error, self.line, text) }
    }
}

/// Parses crontab files one after another, and collects their jobs and problems.
pub(super) struct Reader<'a> {
    crontab: &'a Crontab,
    parser: JobParser,
    /// The options of `--defaults` on the command line.
    common_defaults: Vec<String>,
    /// The file and line of each name.
    names: HashMap<LeaseName, (Arc<str>, usize)>,
    /// A cache of user lookups. `None` means that there is no such user.
    accounts: HashMap<String, Option<Arc<Account>>>,
    file: FileState,
    pub(super) jobs: Vec<Job>,
    pub(super) problems: Vec<Problem>,
}

/// What the earlier lines of one file have set.
#[derive(Default)]
struct FileState {
    path: Arc<str>,
    /// The number of the current line.
    line: usize,
    variables: Variables,
    defaults: Vec<String>,
    annotations: Annotations,
}

impl<'a> Reader<'a> {
    /// Creates a reader. Fails if an option of the command line is invalid.
    pub(super) fn new(crontab: &'a Crontab) -> Result<Self, String> {
        validate_zone(crontab.tz.as_deref())?;
        let mut parser = JobParser::new();
        let common_defaults = shlex::split(crontab.defaults.as_deref().unwrap_or_default())
            .ok_or("in --defaults: a quote is not closed")?;
        parser.parse_defaults(&common_defaults).map_err(|error| format!("in --defaults: {error}"))?;
        Ok(Self {
            crontab,
            parser,
            common_defaults,
            names: HashMap::new(),
            accounts: HashMap::new(),
            file: FileState::default(),
            jobs: Vec::new(),
            problems: Vec::new(),
        })
    }

    /// Reads one file, and appends to `jobs` and `problems`.
    pub(super) fn read(&mut self, source: &Source) {
        self.file = FileState { path: source.path.as_str().into(), ..FileState::default() };
        let first_problem = self.problems.len();
        let (content, is_malformed) = leasehold_core::internal::text::decode(&source.bytes);
        let end_of_line = if content.contains('\n') { '\n' } else { '\r' };
        for text in content.split(end_of_line) {
            self.file.line += 1;
            if let Err(error) = self.read_line(text, is_malformed, source.changed_at) {
                self.file.annotations = Annotations::default();
                self.problems.push(Problem::new(Severity::Error, self.file.line, error));
            }
        }
        self.problems.extend(self.file.annotations.finish());
        let problems = &mut self.problems[first_problem..];
        for problem in problems.iter_mut() {
            problem.file = self.file.path.clone();
        }
        problems.sort_by_key(|problem| problem.line);
    }

    fn warn(&mut self, text: impl ToString) {
        self.problems.push(Problem::new(Severity::Warning, self.file.line, text));
    }

    fn read_line(&mut self, text: &str, is_malformed: bool, changed_at: Slot) -> Result<(), String> {
        let FileState { line, annotations, .. } = &mut self.file;
        match line::parse(text, is_malformed, self.crontab.system)? {
            CrontabLine::Blank => annotations.on_blank(),
            CrontabLine::Comment(text) => annotations.on_comment(*line, text, &mut self.parser),
            CrontabLine::Annotation(words) => self.problems.extend(annotations.on_annotation(*line, words)),
            CrontabLine::Defaults(options) if options.is_empty() => self.file.defaults.clear(),
            CrontabLine::Defaults(options) => self.add_defaults(&options)?,
            CrontabLine::Variable { name, value } => self.set_variable(name, value)?,
            CrontabLine::Job(job) => {
                let (words, problems) = annotations.take_for(*line, &job);
                self.problems.extend(problems);
                self.add_job(&job, &words, changed_at)?;
            }
        }
        Ok(())
    }

    /// Validates `options`, alone and together with the earlier defaults, and applies them to the rest of the
    /// file.
    fn add_defaults(&mut self, options: &[String]) -> Result<(), String> {
        if self.file.defaults.len() + options.len() > MAX_DEFAULT_WORDS {
            return Err(format!(
                "the defaults may add up to at most {MAX_DEFAULT_WORDS} words: clear them with `# leasehold: \
                 --defaults` alone"
            ));
        }
        self.parser.parse_defaults(options)?;
        let cron =
            self.parser.parse_defaults(&[&self.common_defaults, &self.file.defaults, options].concat())?;
        self.warn_of_unused(&cron, options);
        self.file.defaults.extend_from_slice(options);
        Ok(())
    }

    /// Sets a variable for the rest of the file. Fails if it is not allowed, and warns if it may not have the
    /// intended effect.
    fn set_variable(&mut self, name: &str, value: &str) -> Result<(), String> {
        let variables = &self.file.variables;
        match name {
            _ if name.starts_with("LEASEHOLD_") => {
                return Err(format!(
                    "{name} cannot be set in a crontab: set it in the environment of leasehold"
                ));
            }
            _ if variables.len() >= MAX_VARIABLES && !variables.contains_key(name) => {
                return Err(format!("a crontab may set at most {MAX_VARIABLES} variables"));
            }
            _ if value.split(" #").skip(1).any(is_annotation) => return Err(MISPLACED_ANNOTATION.to_owned()),
            _ if value.is_empty() => {}
            "CRON_TZ" if has_password(value) => {
                return Err("CRON_TZ contains an address with a password".to_owned());
            }
            "CRON_TZ" => validate_zone(Some(value))?,
            "MAILTO" => self.warn(
                "no mail is sent: commands write to the output of leasehold, and --on-failure can report a \
                 failed job",
            ),
            "RANDOM_DELAY" if value != "0" => {
                self.warn("RANDOM_DELAY has no effect: give a job the option --jitter");
            }
            "TZ" if self.crontab.tz.is_none() && !variables.contains_key("CRON_TZ") && !is_utc(value) => {
                self.warn("TZ is only passed to the commands: CRON_TZ sets the zone of the times");
            }
            "PATH" if value.contains('$') => {
                self.warn("variables are not expanded in a crontab: write out the directories");
            }
            _ => {}
        }
        Arc::make_mut(&mut self.file.variables).insert(name.into(), value.into());
        Ok(())
    }

    /// Validates a job and adds it, unless it is skipped with a warning. `words` come from its `# leasehold:`
    /// comment.
    fn add_job(&mut self, job: &JobLine, words: &[String], changed_at: Slot) -> Result<(), String> {
        let in_comment = |error| format!("in the comment above: {error}");
        // Check this first: a parse error would quote a fragment of the address, too short to be masked.
        if has_password(&job.expression) {
            return Err("the time of the job contains an address with a password".to_owned());
        }
        let (given_name, options) = split_annotation(words).map_err(in_comment)?;

        let Some(expression) = self.resolve_expression(job, given_name)? else { return Ok(()) };
        let variables = self.file.variables.clone();
        let zone = variables.get("CRON_TZ").map(|zone| &**zone).filter(|zone| !zone.is_empty());
        let is_interval = expression.to_ascii_lowercase().starts_with("@every");
        let zone = if is_interval { None } else { zone.or(self.crontab.tz.as_deref()) };
        let timetable = timetable::of_expression(&expression, zone)?;

        let shell = Shell::new(&variables);
        let command = Command::scan(&job.command);
        if command.comment.is_some_and(is_annotation) {
            return Err(MISPLACED_ANNOTATION.to_owned());
        }
        let user = match &job.user {
            Some(user) => Some(self.resolve_user(user)?),
            None => None,
        };

        // Build the equivalent `cron` command line: the common defaults, the file's defaults, then the job's
        // options.
        let default_name = default_name(&timetable, job);
        let name = given_name.unwrap_or(&default_name);
        let mut arguments = vec![format!("{}{name}", self.crontab.prefix)];
        arguments.extend([&self.common_defaults, &self.file.defaults, options].concat());
        arguments.push(format!("--schedule={expression}"));
        arguments.extend(zone.map(|zone| format!("--tz={zone}")));
        arguments.extend(["--", shell.program(), "-c", &shell.script(&command)].map(str::to_owned));
        let (cron, shown_options) = self.parser.parse(&arguments).map_err(in_comment)?;
        let timing = cron.holding.timing().map_err(|error| error.to_string())?;

        self.check_for_user_column(job, &shell)?;
        self.warn_of_command(job, &shell, &command);
        self.register_name(&cron)?;
        self.warn_of_unused(&cron, options);
        if let Some(warning) = missing_program(&cron) {
            self.warn(warning);
        }
        // Only `--check` needs this warning, because a schedule logs it when it starts.
        if self.crontab.check
            && let Some(warning) = timetable.ambiguity()
        {
            self.warn(warning);
        }

        let definition =
            Definition { arguments, variables, input: job.input.clone().unwrap_or_default(), user };
        let file = self.file.path.clone();
        let line = self.file.line;
        self.jobs.push(Job {
            file,
            line,
            changed_at,
            default_name,
            cron,
            options: shown_options,
            timing,
            timetable,
            definition,
        });
        Ok(())
    }

    /// Returns the job's time expression in the syntax that [`Timetable`] accepts.
    ///
    /// Records a warning and returns `None` if the job must be skipped: it is `@reboot`, or its date never
    /// occurs.
    fn resolve_expression(&mut self, job: &JobLine, name: Option<&String>) -> Result<Option<String>, String> {
        if line::is_reboot(&job.expression) {
            self.warn(
                "@reboot is skipped, because hosts start at different times: leave it to each host's own \
                 cron or service manager, or keep it running on one host with `leasehold elect`",
            );
            return Ok(None);
        }
        // Seed random values (`~`) with the job's name if it has one, so that editing the command does not
        // change when the job runs.
        let seed = format!("{}{}", self.crontab.prefix, name.unwrap_or(&job.whole_command));
        let fields::ResolvedExpression { expression, warning } = fields::resolve(&job.expression, &seed)?;
        if let Some(warning) = warning {
            self.warn(warning);
        }
        if fields::is_never_due(&expression) {
            self.warn(
                "the job is skipped, because its date never comes: correct it, or comment the line out",
            );
            return Ok(None);
        }
        Ok(Some(expression))
    }

    /// Looks up a user, and caches the result. Returns `None` if there is no such user.
    fn lookup_account(&mut self, name: &str) -> Result<Option<Arc<Account>>, String> {
        if !self.accounts.contains_key(name) {
            let entry =
                Account::named(name).map_err(|error| format!("the users cannot be looked up: {error}"))?;
            self.accounts.insert(name.to_owned(), entry.map(Arc::new));
        }
        Ok(self.accounts[name].clone())
    }

    /// Looks up the user of a job in a system crontab, and checks that this process can run jobs as that
    /// user.
    fn resolve_user(&mut self, name: &str) -> Result<Arc<Account>, String> {
        let is_first_lookup = !self.accounts.contains_key(name);
        let account = self.lookup_account(name)?.ok_or_else(|| {
            format!(
                "there is no user {} on this host: create it, or leave out --system if the file has no \
                 column of users",
                display_program(name.as_ref())
            )
        })?;
        match account.missing_privileges().map(|remedy| format!("the job must run as {name}: {remedy}")) {
            // Under `--check` no job runs, so missing privileges only cause a warning, once per user.
            Some(text) if !self.crontab.check => return Err(text),
            Some(text) if is_first_lookup => self.warn(text),
            _ => {}
        }
        Ok(account)
    }

    /// Detects a system crontab that is read without `--system`, so that its user column is taken for the
    /// command. Fails if that is nearly certain. If the user's name is also a program, it only warns, and
    /// only if the next word looks like a command.
    fn check_for_user_column(&mut self, job: &JobLine, shell: &Shell<'_>) -> Result<(), String> {
        if job.user.is_some() {
            return Ok(());
        }
        let mut words = job.command.split_ascii_whitespace();
        let first = words.next().unwrap_or_default();
        let second = words.next().unwrap_or_default();
        let may_be_user =
            !first.contains('/') && !second.is_empty() && !second.starts_with(['-', '>', '&', '|', ';']);
        let is_user = first == "root" || (may_be_user && matches!(self.lookup_account(first), Ok(Some(_))));
        if !is_user {
            return Ok(());
        }

        // These standard account names are also program names. The program may exist on the hosts that run
        // the job even if it is missing here.
        let may_be_program = ["backup", "ftp", "list", "lp", "mail", "man", "news", "proxy"].contains(&first);
        let is_followed_by_command = second.contains("bin/") || ["cd", "test", "["].contains(&second);
        let text = format!(
            "{first} is a user: add --system if the file has a column of users, or write the program's path"
        );
        let is_program = shell.can_run(first);
        if first == "root" {
            return Err(text);
        }
        if !is_program && (!may_be_program || is_followed_by_command || shell.can_run(second)) {
            return Err(text);
        }
        if is_program && is_followed_by_command {
            self.warn(text);
        }
        Ok(())
    }

    /// Warns of a command that cannot work, or that behaves differently than under cron.
    fn warn_of_command(&mut self, job: &JobLine, shell: &Shell<'_>, command: &Command<'_>) {
        if let Some(mistake) = shell.find_mistake(command, job.input.as_deref()) {
            self.warn(mistake);
        }
        // The backslashes may be intended, so only `--check` warns of them.
        if self.crontab.check && job.command.contains(r"\\") {
            self.warn(
                "the shell gets \\\\ as it is, while Debian's cron makes it \\: if the line comes from \
                 there, write one",
            );
        }
        let is_relative =
            command.program().is_some_and(|program| program.contains('/') && !program.starts_with('/'));
        if is_relative && job.user.is_none() && self.file.variables.contains_key("HOME") {
            self.warn(
                "unlike cron, leasehold starts this command in its own directory: write `cd && ` before \
                 it for HOME",
            );
        }
    }

    /// Registers the job's name. Fails if it is taken, or too long for the leases `NAME~N` of overlapping
    /// runs.
    fn register_name(&mut self, cron: &Cron) -> Result<(), String> {
        let name = &cron.holding.name;
        // Each concurrent run uses a numbered lane, and the last lane has the longest lease name.
        let last_lane = cron.when.overlap().lanes() - 1;
        if last_lane > 0 {
            LeaseName::new(format!("{name}~{last_lane}").as_str()).map_err(|error| error.to_string())?;
        }
        let previous = self.names.insert(name.clone(), (self.file.path.clone(), self.file.line));
        let Some((file, line)) = previous else { return Ok(()) };
        let file = if Arc::ptr_eq(&file, &self.file.path) { String::new() } else { format!(" in {file}") };
        Err(format!(
            "the job of line {line}{file} is also named {name}: put `# leasehold: NAME` above one of them"
        ))
    }

    /// Warns if any of `options` has no effect. Inherited defaults are not checked, because they need not
    /// apply to every job.
    fn warn_of_unused(&mut self, cron: &Cron, options: &[String]) {
        for warning in [cron.promised.unused(), cron.when.unused()].into_iter().flatten() {
            // A warning begins with the options that it is about.
            let unused = warning.split(" have no effect").next().unwrap_or_default();
            let mut flags = options.iter().filter_map(|word| word.split('=').next());
            if flags.any(|flag| flag.starts_with("--") && unused.contains(flag)) {
                self.warn(warning);
            }
        }
    }
}

/// Splits the words of a `# leasehold:` comment into the job's name, if it has one, and its options.
fn split_annotation(words: &[String]) -> Result<(Option<&String>, &[String]), String> {
    JobParser::check_allowed(words)?;
    let (name, options) = match words.split_first() {
        Some((name, options)) if !name.starts_with('-') => (Some(name), options),
        _ => (None, words),
    };
    if options.first().is_some_and(|word| !word.starts_with('-')) {
        let error = "`# leasehold:` takes a name of one word, and then options: if this is a remark, remove \
                     `leasehold:`";
        return Err(error.to_owned());
    }
    Ok((name, options))
}

/// Checks a time zone by building an arbitrary timetable in it.
fn validate_zone(zone: Option<&str>) -> Result<(), String> {
    timetable::of_expression("@daily", zone).map(drop)
}

fn is_utc(zone: &str) -> bool {
    ["UTC", "Etc/UTC"].contains(&zone)
}

/// Generates a name for an unnamed job from its program and a hash of its timetable, command, input and user.
/// The algorithm must never change, because all hosts and versions have to derive the same name.
fn default_name(timetable: &Timetable, job: &JobLine) -> String {
    let JobLine { command, input, user, .. } = job;
    // Do not look past a leading `NAME=value` for the program: the next word may be part of a quoted
    // password.
    let path =
        command.split_ascii_whitespace().next().filter(|word| !word.contains('=') && !has_password(word));
    let file_name = path.and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let program: String = file_name
        .chars()
        .skip_while(|c| !c.is_alphanumeric())
        .take_while(|c| c.is_alphanumeric() || "._-".contains(*c))
        .take(NAME_PROGRAM_CHARS)
        .collect();

    // The input ends with a newline, so the hashed text needs no separator before the user.
    let input = input.as_deref().unwrap_or_default();
    let user = user.as_deref().unwrap_or_default();
    let hash = Sha256::digest(format!("{timetable}\n{command}\n{input}{user}"));
    let hash: String = hash[..NAME_HASH_BYTES].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{hash}", if program.is_empty() { "job" } else { &program })
}
