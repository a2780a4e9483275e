//! `cargo xtask check`: what every change must pass beside the tests. It changes no file outside `target/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::gate::{self, OK, Step, Verdict, cargo, words};
use crate::step;
use crate::tools::{self, NO_TOOL, tool};

/// Cheap and frequent failures come first.
const STEPS: [Step; 12] = [
    ("merges", merges),
    ("fmt", fmt),
    ("circles", crate::circles::check),
    ("unified", crate::features::check),
    ("clippy", clippy),
    ("rustdoc", rustdoc),
    ("api", api),
    ("deny", deny),
    ("book", book),
    ("links", links),
    ("snapshots", crate::compat::snapshots),
    ("guides", crate::guides::check),
];

/// Runs the steps named, or all.
///
/// # Errors
/// When a name is no step.
pub(crate) fn run(named: &[String]) -> Result<bool> {
    gate::run(&STEPS, named)
}

/// A merge leaves such a marker where both sides had changed a line. In a page no compiler sees it.
fn merges() -> Result<Verdict> {
    let mut git = Command::new("git");
    git.current_dir(crate::root()).args(["grep", "--line-number", "--extended-regexp", "^(<{7}|>{7})( |$)"]);
    let found = git.output().context("git is needed to look through the files of the repository")?;
    let found = String::from_utf8_lossy(&found.stdout);
    if found.is_empty() { Ok(OK) } else { bail!("a merge is not finished:\n{found}") }
}

fn fmt() -> Result<Verdict> {
    cargo("fmt --all --check")
}

fn clippy() -> Result<Verdict> {
    cargo("clippy --locked --workspace --all-targets --keep-going -- -D warnings")
}

/// With an example among the targets, dependencies get the features that they have in `clippy`, and are not
/// compiled again.
fn rustdoc() -> Result<Verdict> {
    step::run(
        step::cargo()
            .env("RUSTDOCFLAGS", "-D warnings")
            .args(words("doc --locked --workspace --no-deps --keep-going"))
            .args(words("--lib --example lease"))
            // `--bins` is left out, because the page of a program would replace that of a library with its
            // name.
            .args(words("--bin carts --bin counter --bin replica --bin xtask"))
            .args(words("--bin leasehold-bench --bin leasehold-scenarios")),
    )?;
    Ok(OK)
}

/// It reads the pages of `rustdoc`. If that step has just run, cargo finds nothing to do.
fn api() -> Result<Verdict> {
    rustdoc()?;
    crate::compat::api()?;
    Ok(OK)
}

/// The graph against `deny.toml`. Advisories come from a database on the network, which not every machine
/// reaches: where it cannot be fetched that is said, since passing is then not the same as being clean.
fn deny() -> Result<Verdict> {
    let Some(program) = tool(&tools::DENY)? else { return Ok(NO_TOOL) };
    let cargo_deny = |line: &str| -> Result<()> {
        let mut command = step::at_root(&program);
        // A network that swallows packets is given up on, and nobody is asked for a password.
        command.envs([("GIT_HTTP_LOW_SPEED_LIMIT", "1000"), ("GIT_HTTP_LOW_SPEED_TIME", "20")]);
        command.env("GIT_TERMINAL_PROMPT", "0");
        step::run(command.args(words("deny --locked --all-features")).args(words(line)))
    };
    cargo_deny("check --hide-inclusion-graph bans licenses sources")?;
    if cargo_deny("fetch db").is_err() {
        return Ok("ok, but NOT CHECKED: advisories, whose database could not be fetched");
    }
    cargo_deny("check --disable-fetch advisories")?;
    Ok(OK)
}

fn book() -> Result<Verdict> {
    let docs = crate::root().join("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md"))?;
    let mut pages = Vec::new();
    collect_pages(&docs, Path::new(""), &mut pages)?;
    pages.sort();
    crate::manual::check(&pages)?;
    // mdBook leaves them out without a word.
    pages.retain(|page| !summary.contains(&format!("({})", page.display())) && !page.ends_with("SUMMARY.md"));
    if !pages.is_empty() {
        bail!("docs/SUMMARY.md does not name {pages:?}");
    }
    let Some(mdbook) = tool(&tools::MDBOOK)? else { return Ok(NO_TOOL) };
    let output = crate::target().join("book");
    step::run(step::at_root(mdbook).args(words("build docs --dest-dir")).arg(&output))?;
    // A link that works among the sources can still fail between the rendered pages. The page 404 is only for
    // a web server.
    let Some(mut lychee) = tool(&tools::LYCHEE)?.map(step::at_root) else { return Ok(NO_TOOL) };
    lychee.args(words("--offline --include-fragments --no-progress --exclude-path 404.html"));
    step::run(lychee.arg(output.join("**/*.html")))?;
    Ok(OK)
}

/// The pages below a folder, by their paths from `docs`.
fn collect_pages(docs: &Path, folder: &Path, pages: &mut Vec<PathBuf>) -> Result<()> {
    let entries =
        fs::read_dir(docs.join(folder)).with_context(|| format!("cannot list {}", folder.display()))?;
    for entry in entries {
        let entry = entry?;
        let path = folder.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            collect_pages(docs, &path, pages)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    Ok(())
}

/// Whether the files and headings exist to which Markdown pages link. Not what other hosts have: one that is
/// down is no fault of a change.
fn links() -> Result<Verdict> {
    let Some(mut lychee) = tool(&tools::LYCHEE)?.map(step::at_root) else { return Ok(NO_TOOL) };
    // The pages in a crate are symbolic links. Their own links are checked in `docs`.
    lychee.args(words("--exclude-path crates/[^/]+/docs/"));
    step::run(lychee.args(words("--offline --include-fragments --no-progress .")))?;
    Ok(OK)
}
