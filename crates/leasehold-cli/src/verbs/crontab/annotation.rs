//! Decides which job a `# leasehold:` comment belongs to, and reports cases where an edit has made that
//! ambiguous.
//!
//! Such a comment, an *annotation*, gives the next job its name and options. If someone comments that job out
//! or misspells the keyword, a job could silently run with the wrong ones. [`Annotations`] therefore sees
//! every line, and reports an error where a mistake is nearly certain, and a warning where it is only likely.

use super::{
    line::{self, JobLine},
    options::JobParser,
    problem::{Problem, Severity},
};
use std::ops::RangeInclusive;

/// A word of this length that begins with `lea` is taken for a misspelling of `leasehold`.
const TYPO_LENGTHS: RangeInclusive<usize> = 7..=11;
/// How many word boundaries of a comment are tried as the start of a commented-out job.
const MAX_PREFIX_BOUNDARIES: usize = 12;

/// Tracks the comments since the last job, to find the annotation of the next one.
#[derive(Default)]
pub(super) struct Annotations {
    pending: Option<PendingAnnotation>,
    orphaned: Option<OrphanedAnnotation>,
    near_miss: Option<NearMiss>,
}

/// An annotation whose job has not been read yet.
struct PendingAnnotation {
    line: usize,
    words: Vec<String>,
    is_followed_by_blank: bool,
    /// A later comment that has a job after some words, such as `# OFF 0 1 * * * bill`.
    prefixed_job: Option<PrefixedJob>,
}

/// A commented-out job with words in front of its time.
struct PrefixedJob {
    line: usize,
    command: String,
    /// Whether the prefix has a word such as `off` or `disabled`. If not, the comment may just be prose.
    is_off: bool,
}

/// An annotation whose job was commented out.
struct OrphanedAnnotation {
    line: usize,
    /// The line of the first commented-out job.
    job_line: usize,
    /// The commands of the commented-out jobs, up to the next blank line.
    commands: Vec<String>,
    is_followed_by_blank: bool,
}

/// A comment that looks like a misspelled `# leasehold:`.
struct NearMiss {
    line: usize,
    severity: Severity,
    /// Whether the comment has options. A comment without options may be just a heading, so it is not
    /// reported if a blank line separates it from the job.
    has_options: bool,
}

impl Annotations {
    /// Records an annotation. Returns an error if the previous one is still waiting for its job.
    pub(super) fn on_annotation(&mut self, line: usize, words: Vec<String>) -> Option<Problem> {
        let unused = self.finish();
        // The job has a real annotation now, so keep a near miss only if its options would clearly be lost.
        self.near_miss.take_if(|miss| !miss.has_options || miss.severity == Severity::Warning);
        self.orphaned = None;
        self.pending =
            Some(PendingAnnotation { line, words, is_followed_by_blank: false, prefixed_job: None });
        unused
    }

    /// Returns an error for a `# leasehold:` comment that is still waiting for its job.
    pub(super) fn finish(&mut self) -> Option<Problem> {
        let text = "no job follows this `# leasehold:` comment: remove it, or join it with the next one";
        self.pending.take().map(|unused| Problem::new(Severity::Error, unused.line, text))
    }

    /// Records a blank line.
    pub(super) fn on_blank(&mut self) {
        if let Some(pending) = &mut self.pending {
            pending.is_followed_by_blank = true;
        }
        if let Some(orphaned) = &mut self.orphaned {
            orphaned.is_followed_by_blank = true;
        }
        self.near_miss.take_if(|miss| !miss.has_options);
    }

    /// Records an ordinary comment. `text` excludes its first `#`.
    pub(super) fn on_comment(&mut self, line: usize, text: &str, parser: &mut JobParser) {
        if let Some(miss) = detect_near_miss(line, text, parser) {
            // A misspelled annotation.
            self.near_miss = Some(miss);
        } else if let Some(command) = line::commented_job(text.trim_start_matches(['#', ' ', '\t'])) {
            // A commented-out job. An annotation above it, even a misspelled one, belongs to that job.
            self.near_miss = None;
            if let Some(pending) = self.pending.take() {
                let commands = Vec::new();
                self.orphaned = Some(OrphanedAnnotation {
                    line: pending.line,
                    job_line: line,
                    commands,
                    is_followed_by_blank: false,
                });
            }
            if let Some(orphaned) = &mut self.orphaned
                && !orphaned.is_followed_by_blank
            {
                orphaned.commands.push(command);
            }
        } else if let Some(pending) = &mut self.pending
            && pending.prefixed_job.is_none()
        {
            // Prose, unless a job follows its first few words.
            pending.prefixed_job = parse_prefixed_job(line, text);
        }
    }

    /// Returns the words of this job's annotation and the problems of the comments above it, and resets the
    /// state for the next job.
    pub(super) fn take_for(&mut self, line: usize, job: &JobLine) -> (Vec<String>, Vec<Problem>) {
        let Self { pending, orphaned, near_miss } = std::mem::take(self);
        let misspelled = near_miss.map(|miss| {
            let text = format!(
                "this comment has no effect on the job of line {line}: begin it with exactly `# leasehold:`, \
                 or reword it"
            );
            Problem::new(miss.severity, miss.line, text)
        });
        let problems = [
            misspelled,
            orphaned.and_then(|orphaned| orphaned.problem(line, job)),
            pending.as_ref().and_then(|pending| pending.problem(line, job)),
        ];
        (pending.map(|pending| pending.words).unwrap_or_default(), problems.into_iter().flatten().collect())
    }
}

impl PendingAnnotation {
    /// Returns a problem if something between the annotation and `job` suggests that it was meant for another
    /// job.
    fn problem(&self, line: usize, job: &JobLine) -> Option<Problem> {
        let (severity, gap) = match &self.prefixed_job {
            Some(prefixed) if prefixed.command != job.whole_command => {
                let severity = if prefixed.is_off { Severity::Error } else { Severity::Warning };
                (severity, format!("what looks like a job in line {}", prefixed.line))
            }
            _ if self.is_followed_by_blank => (Severity::Warning, "an empty line".to_owned()),
            _ => return None,
        };
        let text = format!(
            "this `# leasehold:` comment reaches over {gap} to the job of line {line}: move it directly \
             above its job, or remove it"
        );
        Some(Problem::new(severity, self.line, text))
    }
}

/// Returns whether `command` is the placeholder in a legend such as `# * * * * * command to execute`.
fn is_legend(command: &str) -> bool {
    let command = command.trim_start_matches(['<', '[']).to_ascii_lowercase();
    let first_word = command.split(' ').next().unwrap_or_default();
    let has_options = command.contains(" -");
    ["command", "command>", "user-name", "command-to-execute"].contains(&first_word) && !has_options
}

impl OrphanedAnnotation {
    /// Returns a problem if the annotation may have been meant for `job`. That is an error if the
    /// commented-out line has the same command, or is only a legend.
    fn problem(&self, line: usize, job: &JobLine) -> Option<Problem> {
        let severity = match &self.commands[..] {
            commands if commands.contains(&job.whole_command) => Severity::Error,
            [first, ..] if is_legend(first) => Severity::Error,
            _ if self.is_followed_by_blank => return None,
            _ => Severity::Warning,
        };
        let text = format!(
            "this `# leasehold:` comment belongs to line {}, which is commented out, so the job of line \
             {line} does not get it: move it directly above that job, or remove it",
            self.job_line
        );
        Some(Problem::new(severity, self.line, text))
    }
}

/// Returns whether the text after a `#` begins with `leasehold:`, ignoring case and spaces around the
/// keyword.
pub(super) fn is_annotation(text: &str) -> bool {
    text.split_once(':').is_some_and(|(keyword, _)| keyword.trim().eq_ignore_ascii_case("leasehold"))
}

/// Detects a comment that was probably meant as a `# leasehold:` comment, but is misspelled.
fn detect_near_miss(line: usize, comment: &str, parser: &mut JobParser) -> Option<NearMiss> {
    let text = comment.replace(char::is_whitespace, " ").replace(line::is_invisible, "");
    let text = text.trim_start_matches(['#', ' ']);
    let (keyword, rest) = text.split_at(text.find([':', ';', '=', ' '])?);
    let keyword = keyword.to_ascii_lowercase();
    let is_exact = keyword == "leasehold";
    let is_typo = keyword.starts_with("lea") && TYPO_LENGTHS.contains(&keyword.len());
    if !is_typo && !keyword.starts_with("leasehold") {
        return None;
    }

    let has_separator = rest.trim_start().starts_with([':', ';', '=']);
    let words = shlex::split(rest.trim_start_matches([':', ';', '=', ' ']))?;
    let has_name = !words.first()?.starts_with('-');
    let options = if has_name { &words[1..] } else { &words[..] };
    let has_options = options.first().is_some_and(|option| option.starts_with("--"));

    let has_exact_prefix = is_exact && has_separator;
    // After a misspelled keyword, the options must be valid. Otherwise the comment may be prose.
    let loses_options = has_options && (has_exact_prefix || parser.parse_defaults(options).is_ok());
    let severity = match &words[..] {
        _ if loses_options => Severity::Error,
        [defaults, ..] if defaults == "--defaults" => Severity::Error,
        [_] if has_exact_prefix => Severity::Error,
        // `# leasehold backup` probably lacks its colon, whereas `# leasehold jobs` is a heading.
        [name] if is_exact && !["crontab", "cron", "jobs"].contains(&name.as_str()) => Severity::Warning,
        _ => return None,
    };
    // `## leasehold:` may have been disabled on purpose, so it only gets a warning.
    let severity = if comment.trim_start().starts_with('#') { Severity::Warning } else { severity };
    Some(NearMiss { line, severity, has_options })
}

/// Finds a commented-out job after a few leading words, as in `# OFF 0 1 * * * bill`.
fn parse_prefixed_job(line: usize, comment: &str) -> Option<PrefixedJob> {
    let mut starts =
        comment.match_indices([' ', '\t', ':', '#']).map(|(at, _)| at + 1).take(MAX_PREFIX_BOUNDARIES);
    let (at, command) = starts.find_map(|at| Some((at, line::commented_job(&comment[at..])?)))?;
    let mut prefix_words = comment[..at].split(|c: char| !c.is_alphabetic());
    let is_off = prefix_words.any(|word| {
        ["off", "disabled", "paused", "removed", "inactive"]
            .iter()
            .any(|off_word| off_word.eq_ignore_ascii_case(word))
    });
    Some(PrefixedJob { line, command, is_off })
}
