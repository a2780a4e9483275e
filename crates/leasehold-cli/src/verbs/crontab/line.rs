//! The grammar of one line of a crontab.

use leasehold::store::schedule::Timetable;

pub(super) enum Line<'a> {
    /// Empty, or an ordinary comment.
    Blank,
    /// A job that was commented out. Its name and options must not go to the next one.
    Disabled,
    /// `# leasehold: NAME --option …`, for the next job.
    Options(Vec<String>),
    Variable(&'a str, &'a str),
    Job {
        expression: String,
        command: String,
        input: String,
    },
}

/// The longest line, in bytes. The kernel takes no argument or variable of twice this length.
const LONGEST: usize = 64 * 1024;

pub(super) fn parse(bytes: &[u8]) -> Result<Line<'_>, &'static str> {
    let bytes = bytes.trim_ascii();
    let options = bytes.strip_prefix(b"#").map(|comment| comment.trim_ascii().strip_prefix(b"leasehold:"));
    if bytes.is_empty() || options == Some(None) {
        return Ok(if is_disabled_job(&String::from_utf8_lossy(bytes)) {
            Line::Disabled
        } else {
            Line::Blank
        });
    }
    if bytes.len() > LONGEST {
        return Err("the line is longer than 64 KiB");
    }
    let text = str::from_utf8(options.flatten().unwrap_or(bytes)).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("the line is not text in UTF-8")?;
    if options.is_some() {
        return shlex::split(text).map(Line::Options).ok_or("a quote is not closed");
    }
    variable(text).map_or_else(|| job(text), Ok)
}

fn is_disabled_job(comment: &str) -> bool {
    matches!(job(comment.trim_start_matches('#').trim_ascii()), Ok(Line::Job { expression, .. }) if Timetable::cron(&expression, "UTC").is_ok())
}

fn variable(text: &str) -> Option<Line<'_>> {
    let (name, value) = text.split_once('=').map(|(name, value)| (name.trim_ascii(), value.trim_ascii()))?;
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then(|| Line::Variable(name, unquoted.unwrap_or(value)))
}

fn job(text: &str) -> Result<Line<'_>, &'static str> {
    let words: Vec<_> = text.split_ascii_whitespace().take(8).collect();
    let fields = match words[..] {
        [first, _, ref more @ ..] if first.eq_ignore_ascii_case("@every") => {
            2 + more.iter().take_while(|word| is_duration(word)).count()
        }
        [first, ..] if first.starts_with('@') => 1,
        [_, _, _, _, _, sixth, seventh, ..] if is_field(sixth) && is_field(seventh) => 7,
        [_, _, _, _, _, sixth, ..] if is_field(sixth) => {
            return Err(
                "crons disagree about six fields: write five, or seven with the second in front and * for the year",
            );
        }
        _ => 5,
    };
    match words.get(fields) {
        None => return Err("expected NAME=value, or five fields of a time and then a command"),
        Some(&"root") => {
            return Err("there is no column for users: remove `root`; jobs run as the user of leasehold");
        }
        Some(_) => {}
    }
    let rest = words[..fields].iter().fold(text, |rest, word| rest[word.len()..].trim_ascii_start());
    let (command, input) = split_input(rest);
    Ok(Line::Job { expression: words[..fields].join(" "), command, input })
}

/// Whether a word goes on with an interval, perhaps in a unit that is then refused. `7z` and `2to3` are commands.
fn is_duration(word: &str) -> bool {
    word.parse::<u64>().is_ok() || humantime::parse_duration(&word.to_ascii_lowercase()).is_ok()
}

/// Whether a word is a field of weekdays or years, and no command.
fn is_field(word: &str) -> bool {
    word.split([',', '-', '/', '#']).all(|part| {
        let names = ["*", "?", "SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
        let part = part.trim_start_matches('+').trim_end_matches('L');
        part.parse::<u16>().is_ok() || names.iter().any(|name| name.eq_ignore_ascii_case(part))
    })
}

/// The first `%` ends the command, and the rest is its input, with a new line for each further one. `\%` is a plain `%`.
fn split_input(text: &str) -> (String, String) {
    let (mut lines, mut chars) = (String::new(), text.chars());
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
    let (command, input) = lines.split_once('\n').unwrap_or((&lines, ""));
    (command.to_owned(), input.lines().flat_map(|line| [line, "\n"]).collect())
}
