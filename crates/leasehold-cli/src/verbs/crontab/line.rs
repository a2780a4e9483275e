//! The grammar of one line of a crontab.

use leasehold_core::{internal::text, schedule::Timetable};

/// One parsed line of a crontab.
pub(super) enum CrontabLine<'a> {
    Blank,
    /// An ordinary comment, without its first `#`.
    Comment(&'a str),
    /// `# leasehold: NAME --option …`, for the next job.
    Annotation(Vec<String>),
    /// `# leasehold: --defaults --option …`, for all jobs below.
    Defaults(Vec<String>),
    Variable {
        name: &'a str,
        value: &'a str,
    },
    Job(JobLine),
}

/// The parts of a line that defines a job.
pub(super) struct JobLine {
    /// The time fields, joined by single spaces.
    pub(super) expression: String,
    /// The user column, which only a system crontab has.
    pub(super) user: Option<String>,
    pub(super) command: String,
    /// The command's standard input: the text after the first unescaped `%`, if any.
    pub(super) input: Option<String>,
    /// Everything after the time fields, verbatim, including the user and the input.
    pub(super) whole_command: String,
}

/// The maximum length of a line in bytes: half of the kernel's limit for one argument or variable.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// The number of time fields from the minute to the day of the week.
const CLASSIC_FIELDS: usize = 5;
/// The number of time fields if the second and the year are given too.
const EXTENDED_FIELDS: usize = 7;
/// How many more words may follow the first duration of `@every`, as in `@every 1h 30m`.
const MAX_EXTRA_DURATIONS: usize = 6;
/// How many words decide the form of a job: the time fields, the user, and the program.
const LEADING_WORDS: usize = EXTENDED_FIELDS + 2;

/// Parses a line. `is_malformed` says whether its file had malformed bytes, and `has_user` whether jobs have a
/// user column.
pub(super) fn parse(line: &str, is_malformed: bool, has_user: bool) -> Result<CrontabLine<'_>, &'static str> {
    // Any line may begin with a byte order mark, because files can be joined.
    let line = line.strip_prefix('\u{feff}').unwrap_or(line).trim_ascii();
    let comment = line.strip_prefix('#');
    let annotation = comment.and_then(|comment| comment.trim_ascii().strip_prefix("leasehold:"));
    if line.is_empty() {
        return Ok(CrontabLine::Blank);
    }
    if let Some(comment) = comment
        && annotation.is_none()
    {
        return Ok(CrontabLine::Comment(comment));
    }
    if line.len() > MAX_LINE_BYTES {
        return Err("the line is longer than 64 KiB: move its command into a script");
    }
    if line.contains('\0') || (is_malformed && text::check(line).is_err()) {
        return Err("the line is not text in UTF-8: convert the file, for example with iconv");
    }

    let text = annotation.unwrap_or(line);
    if annotation.is_some() {
        let words = shlex::split(text).ok_or("a quote is not closed")?;
        refuse_no_break_spaces(words.first())?;
        return Ok(match words.split_first() {
            Some((first, options)) if first == "--defaults" => CrontabLine::Defaults(options.to_vec()),
            _ => CrontabLine::Annotation(words),
        });
    }

    if text.strip_prefix("export ").is_some_and(|rest| rest.contains('=')) {
        return Err("a crontab is not a shell script: write NAME=value without `export`");
    }
    match parse_variable(text) {
        Some(CrontabLine::Variable { name, .. }) if name.contains(is_invisible) => {
            Err(INVISIBLE_CHARACTER_ERROR)
        }
        Some(variable) => Ok(variable),
        None => parse_job(text, has_user).map(CrontabLine::Job),
    }
}

const INVISIBLE_CHARACTER_ERROR: &str =
    "the line has an invisible character, such as a zero-width space: type it again";

/// Returns whether `c` is the soft hyphen, or a zero-width, bidirectional or byte order mark. A word with
/// such a character looks like another word.
pub(super) const fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    )
}

/// Returns the text after the time fields if a comment looks like a commented-out job.
///
/// Time fields with a wildcard need not be valid, since a mistake may be why the job was commented out. If
/// such a line does not parse at all, the returned text is empty.
pub(super) fn commented_job(text: &str) -> Option<String> {
    let words: Vec<_> = text.split_ascii_whitespace().take(CLASSIC_FIELDS + 1).collect();
    let is_numeric = |word: &&str| word.chars().all(|c| c.is_ascii_digit() || "*,-/~?LW".contains(c));
    // Test only the minute, hour and day, because the month and the weekday may be names.
    let has_time_fields = words.len() > CLASSIC_FIELDS && words[..3].iter().all(is_numeric);
    if !has_time_fields && !text.starts_with(['@', '-']) {
        return None;
    }
    let has_wildcard =
        has_time_fields && words[..CLASSIC_FIELDS].iter().any(|word| word.starts_with(['*', '~']));
    match parse_job(text.trim_ascii(), false) {
        Ok(JobLine { expression, whole_command, .. }) => {
            let is_job =
                has_wildcard || is_reboot(&expression) || Timetable::cron(&expression, "UTC").is_ok();
            is_job.then_some(whole_command)
        }
        Err(_) => has_wildcard.then(String::new),
    }
}

pub(super) fn is_reboot(expression: &str) -> bool {
    expression.eq_ignore_ascii_case("@reboot")
}

/// Parses `NAME=value`. As in cron, a name may contain any character except `=`, but must be quoted if it
/// contains whitespace.
fn parse_variable(text: &str) -> Option<CrontabLine<'_>> {
    let (name, value) = text.split_once('=').map(|(name, value)| (name.trim_ascii(), value.trim_ascii()))?;
    let is_word = !name.contains(|c: char| c.is_whitespace() || c.is_control());
    let name = match strip_quotes(name) {
        Some(unquoted) => unquoted,
        None if is_word => name,
        None => return None,
    };
    if name.is_empty() {
        return None;
    }
    Some(CrontabLine::Variable { name, value: strip_quotes(value).unwrap_or(value) })
}

fn strip_quotes(text: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote))
}

/// Splits a job into its time fields, its user if `has_user` is set, its command and its input. The values of
/// the time fields are not validated here.
fn parse_job(text: &str, has_user: bool) -> Result<JobLine, &'static str> {
    // Ignore a leading `-`, with which cronie keeps a job out of the system log.
    let text = text.strip_prefix('-').filter(|rest| !rest.starts_with(char::is_whitespace)).unwrap_or(text);
    let words: Vec<_> = text.split_ascii_whitespace().take(LEADING_WORDS).collect();
    let is_shorthand = text.trim_start_matches(is_invisible).starts_with('@');
    let time_words = || words.iter().take(if is_shorthand { 1 } else { CLASSIC_FIELDS });
    refuse_no_break_spaces(time_words())?;
    if time_words().any(|word| word.contains(is_invisible)) {
        return Err(INVISIBLE_CHARACTER_ERROR);
    }

    let field_count = count_time_fields(&words, has_user)?;
    if words.len() <= field_count + usize::from(has_user) {
        return Err(if has_user {
            "expected NAME=value, or five fields of a time, a user and then a command"
        } else {
            "expected NAME=value, or five fields of a time and then a command"
        });
    }

    let text_after =
        |count| words[..count].iter().fold(text, |rest, word: &&str| rest[word.len()..].trim_ascii_start());
    let rest = text_after(field_count + usize::from(has_user));
    // Ignore `-n`, with which cronie sends mail only after a failure.
    let rest = rest
        .strip_prefix("-n")
        .filter(|rest| rest.starts_with([' ', '\t']))
        .map_or(rest, str::trim_ascii_start);
    let (command, input) = split_input(rest);
    Ok(JobLine {
        expression: words[..field_count].join(" "),
        user: has_user.then(|| words[field_count].to_owned()),
        command,
        input,
        whole_command: text_after(field_count).to_owned(),
    })
}

/// Returns how many of a job's leading words belong to its time expression.
fn count_time_fields(words: &[&str], has_user: bool) -> Result<usize, &'static str> {
    let field_count = match words[..] {
        [first, _, ref more @ ..] if first.eq_ignore_ascii_case("@every") => {
            // `@every` and its first duration, plus any further durations.
            2 + more.iter().take(MAX_EXTRA_DURATIONS).take_while(|word| is_duration(word)).count()
        }
        [first, ..] if first.starts_with('@') => 1,
        [_, _, _, _, _, sixth, seventh, ..] if is_weekday_or_year(sixth) && is_weekday_or_year(seventh) => {
            EXTENDED_FIELDS
        }
        // A lowercase word in the user column is a user, even if it looks like a weekday, such as `mon`.
        [_, _, _, _, _, sixth, ..] if has_user && sixth.chars().all(|c| c.is_ascii_lowercase()) => {
            CLASSIC_FIELDS
        }
        [_, _, _, _, _, sixth, ..] if is_weekday_or_year(sixth) => {
            return Err(
                "crons disagree about six fields: write five, or seven with the second in front and * for \
                 the year; if the sixth word is the command, write its path",
            );
        }
        _ => CLASSIC_FIELDS,
    };
    Ok(field_count)
}

/// Refuses no-break spaces, which text from a web page may have. They look like the spaces between words.
fn refuse_no_break_spaces(words: impl IntoIterator<Item: AsRef<str>>) -> Result<(), &'static str> {
    if words.into_iter().any(|word| word.as_ref().contains(['\u{a0}', '\u{202f}'])) {
        Err("the line has a no-break space: replace it by a plain one")
    } else {
        Ok(())
    }
}

/// Returns whether a word is part of an `@every` interval, as opposed to a command such as `7z` or `2to3`.
/// Whether its unit is supported is checked later.
fn is_duration(word: &str) -> bool {
    word.parse::<u64>().is_ok() || humantime::parse_duration(&word.to_ascii_lowercase()).is_ok()
}

/// Returns whether a word looks like a field of weekdays or years rather than a command.
fn is_weekday_or_year(word: &str) -> bool {
    word.split([',', '-', '/', '#', '~']).all(|part| {
        let names = ["*", "?", "SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
        let part = part.trim_start_matches('+').trim_end_matches('L');
        part.parse::<u16>().is_ok() || names.iter().any(|name| name.eq_ignore_ascii_case(part))
    })
}

/// Splits a command from its standard input, as cron does. The first `%` ends the command, and each further
/// one begins a new line of input. `\%` is a plain `%`.
fn split_input(text: &str) -> (String, Option<String>) {
    let mut lines = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '%' => lines.push('\n'),
            '\\' => match chars.next() {
                Some('%') => lines.push('%'),
                next => lines.extend([c].into_iter().chain(next)),
            },
            _ => lines.push(c),
        }
    }
    match lines.split_once('\n') {
        Some((command, input)) => {
            (command.to_owned(), Some(input.lines().flat_map(|line| [line, "\n"]).collect()))
        }
        None => (lines, None),
    }
}
