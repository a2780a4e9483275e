//! The arguments of `cargo xtask test --all`: phases, filtersets, and what goes to nextest as it is.

use anyhow::{Context, Result};

use super::phase::Phase;

/// The flags of nextest that take a filterset.
const FILTERSETS: [&str; 3] = ["-E", "--filterset", "--filter-expr"];

#[derive(Debug, Default)]
pub(super) struct Selection {
    phases: Vec<Phase>,
    filtersets: Vec<String>,
    pub(super) others: Vec<String>,
}

impl Selection {
    pub(super) fn parse(words: &[String]) -> Result<Self> {
        let (mut words, mut selection) = (words.iter().map(String::as_str), Self::default());
        while let Some(word) = words.next() {
            let mut value_of = |flag: &str| match word.strip_prefix(flag)? {
                "" => Some(words.next().with_context(|| format!("{flag} needs a value"))),
                joined => Some(Ok(joined.strip_prefix('=').unwrap_or(joined))),
            };
            if let Some(name) = value_of("--phase") {
                selection.phases.push(Phase::named(name?)?);
            } else if let Some(filterset) = FILTERSETS.into_iter().find_map(value_of) {
                selection.filtersets.push(format!("({})", filterset?));
            } else {
                selection.others.push(word.to_owned());
            }
        }
        Ok(selection)
    }

    /// Whether it has every test of its phases.
    pub(super) const fn is_whole(&self) -> bool {
        self.filtersets.is_empty() && self.others.is_empty()
    }

    pub(super) fn has(&self, phase: Phase) -> bool {
        self.phases.is_empty() || self.phases.contains(&phase)
    }

    pub(super) fn has_packages(&self) -> bool {
        self.others.iter().any(|word| word.starts_with("-p") || word.starts_with("--package"))
    }

    pub(super) fn mentions(&self, text: &str) -> bool {
        self.filtersets.iter().chain(&self.others).any(|word| word.contains(text))
    }

    /// nextest runs the tests of any filterset, so the user's are joined with ours into one.
    pub(super) fn within(&self, filter: &str) -> String {
        if self.filtersets.is_empty() {
            filter.to_owned()
        } else {
            format!("({filter}) & ({})", self.filtersets.join(" | "))
        }
    }
}

#[test]
fn filtersets_are_narrowed_to_a_phase_and_other_arguments_are_kept() {
    let words = ["-p", "a", "-E", "x()", "-Ey()", "--phase", "seeds", "--filterset=z(=1)", "name"];
    let selection = Selection::parse(&words.map(str::to_owned)).unwrap();
    assert_eq!(selection.others, ["-p", "a", "name"]);
    assert_eq!(selection.within("phase()"), "(phase()) & ((x()) | (y()) | (z(=1)))");
    assert!(selection.has(Phase::Seeds) && !selection.has(Phase::Main) && !selection.is_whole());
    assert!(Selection::parse(&["--phase=main".into()]).unwrap().is_whole());
    assert!(
        Selection::parse(&["--phase=other".into()]).is_err() && Selection::parse(&["-E".into()]).is_err()
    );
}
