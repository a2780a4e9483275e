//! The API of each library against the last release. cargo-semver-checks finds the breaks, and [`Breaks`] judges
//! them.
//!
//! Left to itself, the tool builds each crate twice in a workspace of its own. Here it gets rustdoc's JSON,
//! from one build for each side. It then sees no manifests, so the features are compared here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::breaks::Breaks;
use super::release::{self, LAST, stdout};
use crate::step;

const FACADE: &str = "leasehold";

/// It must know the format of the toolchain's rustdoc JSON.
const TOOL_VERSION: &str = "0.51.0";

/// JSON is unstable output. If cargo saw the variable that allows it, it would build all dependencies again.
/// For the same reason, the crates that are not compared are left out here, and not by `--exclude`.
const RUSTDOC: &str = r#"#!/bin/sh
case "$CARGO_PKG_NAME" in "" | @compared@) RUSTC_BOOTSTRAP=1 exec rustdoc "$@" ;; esac
"#;
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow";

/// The published libraries, each with its features and what they enable.
pub(super) type Libraries = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

pub(super) fn check() -> Result<()> {
    let source = LAST.source()?;
    let (released, current) = (libraries(&source)?, libraries(crate::root())?);
    let lost = &promises(&released) - &promises(&current);
    let breaks = Breaks::read()?;
    breaks.ensure_announced(lost.iter().map(String::as_str), name_of_feature)?;
    let tool = tool()?;
    let before = rustdoc(&source, "released", &released)?;
    let after = rustdoc(crate::root(), "current", &current)?;
    let mut reports = String::new();
    for name in released.keys().filter(|name| current.contains_key(*name)) {
        let file = format!("{}.json", name.replace('-', "_"));
        if name == FACADE {
            document_runtime_as_facade(&before)?;
            document_runtime_as_facade(&after)?;
        }
        let mut compare = step::at_root(&tool);
        // The tool reports each break, whatever the version numbers would allow.
        compare.args(["semver-checks", "--release-type", "minor", "--color", "never"]);
        compare
            .arg("--baseline-rustdoc")
            .arg(before.join(&file))
            .arg("--current-rustdoc")
            .arg(after.join(&file));
        let output = compare.stderr(Stdio::inherit()).output().context("cannot start cargo-semver-checks")?;
        let report = String::from_utf8(output.stdout)?;
        print!("{report}");
        ensure!(output.status.success() || report.contains("Failed in:"), "{name} was not compared");
        reports += &report;
    }
    breaks.ensure_announced(findings(&reports), name_in_finding)
}

/// The tool does not follow re-exports into other crates, so it gets the runtime under the facade's name.
fn document_runtime_as_facade(folder: &Path) -> Result<()> {
    let runtime = folder.join("leasehold_runtime.json");
    if runtime.exists() {
        let json = fs::read_to_string(runtime)?.replace("\"leasehold_runtime\"", "\"leasehold\"");
        fs::write(folder.join("leasehold.json"), json)?;
    }
    Ok(())
}

/// The tool lists the places of each kind of break in indented lines, below the same heading.
///
/// Hidden items are left out. They break no program, and the tool also reports a visible item if one of its other
/// paths is hidden. The step `api` of `check` notices a name that leaves the reference.
fn findings(report: &str) -> impl Iterator<Item = &str> {
    let kinds = report.split("--- failure ").filter(|kind| !kind.contains("_now_doc_hidden: "));
    let lists = kinds.filter_map(|kind| Some(kind.split_once("\nFailed in:\n")?.1));
    lists.flat_map(|list| list.lines().map_while(|line| line.strip_prefix("  ")))
}

/// The first path or type in a finding, or else its first word.
fn name_in_finding(finding: &str) -> &str {
    let mut words = finding.split([' ', ',']).take_while(|word| !word.starts_with('/'));
    let first = words.clone().next().unwrap_or(finding);
    words.find(|word| word.contains("::") || word.starts_with(char::is_uppercase)).unwrap_or(first)
}

/// A crate, or `CRATE/FEATURE`, without what that feature enables.
fn name_of_feature(promise: &str) -> &str {
    promise.split_once(' ').map_or(promise, |(name, _)| name)
}

pub(super) fn libraries(workspace: &Path) -> Result<Libraries> {
    let metadata =
        stdout(step::cargo().current_dir(workspace).args(["metadata", "--no-deps", "--format-version=1"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let mut libraries = Libraries::new();
    for package in metadata["packages"].as_array().context("cargo lists no packages")? {
        let name = package["name"].as_str().context("a package has no name")?;
        // The interface of the program is its command line.
        if package["publish"].is_null() && name != "leasehold-cli" {
            libraries.insert(name.to_owned(), serde_json::from_value(package["features"].clone())?);
        }
    }
    ensure!(!libraries.is_empty(), "there is no library in {}", workspace.display());
    Ok(libraries)
}

/// What the manifest of a user can rely on.
fn promises(libraries: &Libraries) -> BTreeSet<String> {
    let mut promises: BTreeSet<_> = libraries.keys().cloned().collect();
    for (name, features) in libraries {
        // A feature that begins with an underscore is only for our own tests.
        for (feature, enabled) in features.iter().filter(|(feature, _)| !feature.starts_with('_')) {
            promises.insert(format!("{name}/{feature}"));
            let own = enabled.iter().filter(|other| features.contains_key(*other));
            promises.extend(own.map(|other| format!("{name}/{feature} enables {other}")));
        }
    }
    promises
}

/// The folder with the JSON of each library.
fn rustdoc(workspace: &Path, side: &str, libraries: &Libraries) -> Result<PathBuf> {
    let products = crate::target().join("compat").join(side);
    if products.exists() {
        fs::remove_dir_all(&products)?;
    }
    fs::create_dir_all(&products)?;
    let rustdoc = products.join("rustdoc");
    let compared: Vec<_> = libraries.keys().map(String::as_str).collect();
    fs::write(&rustdoc, RUSTDOC.replace("@compared@", &compared.join(" | ")))?;
    fs::set_permissions(&rustdoc, fs::Permissions::from_mode(0o755))?;
    let mut cargo = release::cargo(workspace, &products);
    cargo.env("RUSTDOC", rustdoc).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    // The whole workspace and an example, so that dependencies have the features with which `clippy` has
    // compiled them.
    cargo.args(["doc", "--locked", "--workspace", "--lib", "--example=invoices", "--no-deps"]);
    for (name, features) in libraries {
        // The features of ractor add no item, and the examples do not compile with them.
        let own = features.keys().filter(|feature| !["async-trait", "cluster"].contains(&feature.as_str()));
        cargo.args(own.map(|feature| format!("--features={name}/{feature}")));
    }
    step::run(&mut cargo)?;
    Ok(products.join("doc"))
}

/// The tool comes from `PATH`, or is built once without optimisation, which would cost more time than it
/// saves.
fn tool() -> Result<PathBuf> {
    let tools = crate::target().join("tools");
    let own = tools.join("bin/cargo-semver-checks");
    for program in ["cargo-semver-checks".into(), own.clone()] {
        let version = stdout(step::at_root(&program).args(["semver-checks", "--version"]));
        if version.is_ok_and(|version| version.trim_end().ends_with(TOOL_VERSION)) {
            return Ok(program);
        }
    }
    let mut install = step::cargo();
    install.args(["install", "--locked", "--debug", "cargo-semver-checks", "--version", TOOL_VERSION]);
    for setting in ["debug=0", "package.\"*\".opt-level=0", "package.\"*\".debug-assertions=false"] {
        install.arg(format!("--config=profile.dev.{setting}"));
    }
    step::run(install.arg("--root").arg(tools))?;
    Ok(own)
}

#[test]
fn each_finding_of_a_report_has_its_name() {
    let report = "--- failure inherent_method_missing: pub method removed or renamed ---\n\n\
        Description:\n  ref: a link\n\nFailed in:\n  Layer::marks, previously in file /A/a.rs:8\n\n\
        --- failure struct_now_doc_hidden: pub struct is now #[doc(hidden)] ---\n\nFailed in:\n  \
        struct Fence in file a.rs:3\n\n\
        --- failure method_parameter_count_changed ---\n\nFailed in:\n  \
        a::http::Layer::new now takes 2 parameters instead of 1, in /A/a.rs:7\n  \
        field Stopped.has_begun in /A/b.rs:1\n  function a::open, previously in file /A/b.rs:2\n";
    let names: Vec<_> = findings(report).map(name_in_finding).collect();
    assert_eq!(names, ["Layer::marks", "a::http::Layer::new", "Stopped.has_begun", "a::open"]);
}
