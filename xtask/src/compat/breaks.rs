//! Decides which breaks a change may make: a name that the last release's manual shows may go or change only if
//! the changelog names it. Every other name changes freely.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};

use super::release::{LAST, stdout};
use crate::step;

/// The pages that tell users what to write, as pathspecs of git.
const MANUAL: [&str; 6] = [
    "README.md",
    "crates/*/README.md",
    "docs/*.md",
    ":!docs/archive",
    ":!docs/contributing",
    ":!docs/upgrading.md",
];

pub(super) struct Breaks {
    /// The words of each page of the last release's manual.
    pages: Vec<BTreeSet<String>>,
    /// The words that the changelog's first section sets as code.
    announced: BTreeSet<String>,
}

impl Breaks {
    pub(super) fn read() -> Result<Self> {
        // An empty pattern matches each line, so this lists the files of a commit by pathspecs.
        let mut list = step::at_root("git");
        list.args(["grep", "--files-with-matches", "", LAST.commit, "--"]).args(MANUAL);
        let pages = stdout(&mut list)?
            .lines()
            .map(|page| stdout(step::at_root("git").args(["show", page])))
            .collect::<Result<Vec<_>>>()?;
        let changelog = fs::read_to_string(crate::root().join("CHANGELOG.md")).context("CHANGELOG.md")?;
        Ok(Self::new(&pages, &changelog))
    }

    fn new(pages: &[String], changelog: &str) -> Self {
        let section = changelog.split("\n## ").nth(1).unwrap_or_default();
        Self {
            pages: pages.iter().map(|page| words(page).collect()).collect(),
            announced: section.split('`').skip(1).step_by(2).flat_map(words).collect(),
        }
    }

    /// Fails if the manual shows one of these breaks, and the changelog does not name it. `name` returns the name
    /// in a description, such as `Type::method` or `--flag`.
    pub(super) fn ensure_announced<'a>(
        &self,
        breaks: impl IntoIterator<Item = &'a str>,
        name: fn(&str) -> &str,
    ) -> Result<()> {
        let silent: Vec<_> = breaks.into_iter().filter(|found| !self.allows(name(found))).collect();
        ensure!(
            silent.is_empty(),
            "the manual of the last release shows these names. Keep them, or set each as code in the first \
             section of CHANGELOG.md, with its upgrade step: {silent:#?}"
        );
        Ok(())
    }

    /// A path is known by its last two words, because pages seldom spell out the modules. A page shows it if it
    /// has both.
    fn allows(&self, name: &str) -> bool {
        let all: Vec<_> = words(name).collect();
        let last = &all[all.len().saturating_sub(2)..];
        let has_it = |text: &BTreeSet<String>| last.iter().all(|word| text.contains(word));
        has_it(&self.announced) || !self.pages.iter().any(has_it)
    }
}

/// Identifiers, numbers and flags.
fn words(text: &str) -> impl Iterator<Item = String> {
    let is_in_word = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-');
    text.split(move |character| !is_in_word(character)).filter(|word| !word.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn breaks(changelog: &str) -> Breaks {
        let pages = ["Add a `Layer`, and call `.marks(store)`.", "Pass `--try`, or use `Guard`."];
        Breaks::new(&pages.map(str::to_owned), changelog)
    }

    #[test]
    fn a_name_that_no_page_shows_may_go() {
        for name in ["a::Layer::optional", "a::Guard::marks", "a::Old", "--try-harder"] {
            assert!(breaks("").allows(name), "{name}");
        }
    }

    #[test]
    fn a_name_that_a_page_shows_may_go_only_if_the_first_section_sets_it_as_code() {
        for (name, code) in [("a::http::Layer::marks", "`Layer::marks`"), ("--try", "`run --try`")] {
            let prose = code.replace('`', "");
            assert!(breaks(&format!("# Changelog\n## 2\n{code} is gone.\n## 1\n")).allows(name));
            assert!(!breaks(&format!("# Changelog\n## 2\n{prose} is gone.\n## 1\n")).allows(name));
            assert!(!breaks(&format!("# Changelog\n## 2\n## 1\n{code} is new.\n")).allows(name));
        }
    }

    #[test]
    fn the_error_lists_only_the_silent_breaks() {
        let error = breaks("").ensure_announced(["--try", "--other"], |name| name).unwrap_err().to_string();
        assert!(error.contains("--try") && !error.contains("--other"), "{error}");
    }
}
