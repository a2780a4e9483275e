//! The tools that the tasks need besides cargo. One that is on `PATH` is used as it is.

use std::path::PathBuf;

use anyhow::Result;

use crate::gate::Verdict;
use crate::setup::{Outcome, Package};

pub(crate) const NO_TOOL: Verdict =
    "skipped: its tool cannot be installed; the cause and the remedy are above";

/// Runs each test in a process of its own, so that a hung one is ended and the others still count.
pub(crate) const NEXTEST: Package =
    Package::conda("nextest", &["cargo-nextest=0.9.132"], &["cargo-nextest"]).path_first();

/// Judges licences, sources, bans and advisories of the whole dependency graph.
pub(crate) const DENY: Package = Package::conda("deny", &["cargo-deny=0.19.0"], &["cargo-deny"]).path_first();

/// Builds the book.
pub(crate) const MDBOOK: Package = Package::conda("mdbook", &["mdbook=0.5.2"], &["mdbook"]).path_first();

/// Checks links.
pub(crate) const LYCHEE: Package = Package::conda("lychee", &["lychee=0.23.0"], &["lychee"]).path_first();

/// Checks the code for macOS. conda-forge has no standard library of that target for the workspace's own
/// version of Rust.
pub(crate) const RUST_MACOS: Package =
    Package::conda("rust-macos", &["rust=1.96.0", "rust-std-aarch64-apple-darwin=1.96.0"], &["rustc"]);

/// Checks the libraries for Windows. It is older than the workspace's Rust for the same reason.
pub(crate) const RUST_MSVC: Package =
    Package::conda("rust-msvc", &["rust=1.96.0", "rust-std-x86_64-pc-windows-msvc=1.96.0"], &["rustc"]);

/// Builds the code for Windows. conda-forge has no standard library for MinGW, so cargo builds it from
/// source.
pub(crate) const RUST_WINDOWS: Package =
    Package::conda("rust-windows", &["rust=1.96.0", "rust-src=1.96.0"], &["cargo", "rustc", "clippy-driver"]);

/// Returns the program of a tool, or says why it cannot be installed.
pub(crate) fn tool(package: &Package) -> Result<Option<PathBuf>> {
    match package.ready()? {
        Outcome::Ready(program) => Ok(Some(program)),
        Outcome::Missing(why) => {
            eprintln!("{why}");
            Ok(None)
        }
    }
}
