//! Reads a script, plays its commands, and compares, or rewrites, what they answer.

use super::command::{Command, Mistake};
use std::{env, fmt::Write, fs, path::Path};

/// Plays each `testdata/MACHINE/*.txt` on a new stage.
///
/// # Panics
/// If a command answers something else than its script says, with every difference.
pub(crate) fn play_all<S: Default>(machine: &str, act: fn(&mut S, Command) -> Result<String, Mistake>) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(machine);
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let scripts: Vec<_> = paths.filter(|path| path.extension() == Some("txt".as_ref())).collect();
    assert!(!scripts.is_empty(), "{machine} has no scripts");
    let complaints: String = scripts.iter().map(|path| play(path, act)).collect();
    assert!(complaints.is_empty(), "{complaints}\n(LEASEHOLD_REWRITE=1 accepts what the machine says)");
}

/// Returns the differences that were not written into the script.
fn play<S: Default>(path: &Path, act: fn(&mut S, Command) -> Result<String, Mistake>) -> String {
    let (text, mut stage) = (fs::read_to_string(path).unwrap(), S::default());
    let rewrite = env::var_os("LEASEHOLD_REWRITE").is_some_and(|v| v == "1");
    let (mut rewritten, mut complaints, mut played) = (String::new(), String::new(), 0);
    let mut commands = Vec::new();
    let mut lines = text.lines().enumerate().peekable();
    while let Some((number, line)) = lines.next() {
        let _ = writeln!(rewritten, "{line}");
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        if line != "----" {
            commands.push(line);
            continue;
        }
        let mut expected = String::new();
        while let Some((_, line)) = lines.next_if(|(_, line)| !line.trim().is_empty()) {
            let _ = writeln!(expected, "{line}");
        }
        let mut actual = String::new();
        for command in commands.drain(..) {
            played += 1;
            let answer = Command::parse(command).and_then(|command| act(&mut stage, command));
            actual += &answer
                .unwrap_or_else(|mistake| panic!("{}:{}: {command}: {mistake}", path.display(), number));
        }
        rewritten += &actual;
        if actual != expected {
            let _ = write!(
                complaints,
                "\n{}:{}\nthe script says:\n{expected}the machine says:\n{actual}",
                path.display(),
                number + 1
            );
        }
    }
    assert!(commands.is_empty(), "{}: no ---- after {commands:?}", path.display());
    assert!(played > 0, "{}: no command", path.display());
    if rewrite && rewritten != text {
        fs::write(path, rewritten).expect("LEASEHOLD_REWRITE=1 needs a writable checkout");
        complaints.clear();
    }
    complaints
}
