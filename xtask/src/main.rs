//! The tasks of this workspace: `cargo xtask test`, `check`, `release`, `fix`, `chaos` and `bench`.
//!
//! | file | what it holds |
//! |---|---|
//! | `check` | the gate of every change: unfinished merges, format, imports, shared features, lints, docs, released names, dependencies, book, links, snapshots, types on Windows, the guides' programs |
//! | `release` | the gate of a release: features, macOS, Windows, compatibility, packages, scenarios, the extended tests, seeded faults |
//! | `gate` | runs the steps of a gate, and prints the summary |
//! | `circles` | a step of `check`: circles of imports between modules |
//! | `guides` | a step of `check`: the first program of each guide, built with only its own features, and run |
//! | `manual` | a part of the step `book` of `check`: the links and release numbers that a page for users must not have |
//! | `notices` | the licences of the dependencies, for the archive and the image |
//! | `package` | a step of `release`: the packages, used from outside the checkout |
//! | `cross` | steps of `check` and `release`: the code for Windows and macOS, checked by the compiler |
//! | `windows` | a step of `release`: the libraries for Windows, tested under Wine |
//! | `compat` | the comparison with earlier releases |
//! | `cache` | the programs and figures of earlier releases, kept outside of `target` |
//! | `fix` | the mutating twin: what a machine can repair |
//! | `test` | the tiers of tests, their times, and the closing line with the counts |
//! | `features` | one set of features for the quick tests, and one for all others |
//! | `results` | the file with verdicts and times, by which a later run leaves out what has passed |
//! | `chaos` | a test of every trouble at once, for as long as wanted |
//! | `bench` | the measurements, kept in the book and in the README |
//! | `book` | mdBook's preprocessor, for links that leave the book |
//! | `servers` | the servers that the tests run against: found, or installed |
//! | `tools` | the other programs these need: found, or installed at a pinned version |
//! | `setup` | installs servers and tools below `target/`, from conda-forge and Debian |
//! | `step` | one command: announced, run, timed, and judged |

mod bench;
mod book;
mod cache;
mod chaos;
mod check;
mod circles;
mod compat;
mod cross;
mod features;
mod fix;
mod gate;
mod guides;
mod manual;
mod notices;
mod package;
mod release;
mod results;
mod servers;
mod setup;
mod step;
mod test;
mod tools;
mod windows;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use test::Tier;

const HELP: &str = "\
Usage: cargo xtask <VERB>

  test [-p PACKAGE]… [FILTER]…
                  the quick tests, which need no server and install nothing: the core, the actors, services, entities on
                  SQLite and the test cluster. Or those of the packages, with a filter in their names
  test --all [--phase PHASE]… [ARG…]
                  all tests, with every store on a real server; or those that nextest selects by ARG, such as
                  `-p leasehold-redis`. It installs the servers that they need. Phases, all by default:
                  main seeds doctests deadlines
  test --extended [ARG…]
                  the tests that only a release needs: mixed fleets, other server versions, slow servers, chaos
  check [STEP…]   what every change must pass beside the tests. Steps, all by default:
                  merges fmt circles unified clippy rustdoc api deny book links snapshots guides
  release [STEP…] what a release must pass beyond `test` and `check`. Steps, all by default:
                  quick features macos msvc windows semver package scenarios extended postgres faults
  fix             format, and apply the lint fixes a machine can make
  chaos STORE [--minutes N] [--seed S]
                  kill, pause, cut off, restart, force and hand over at random, and check every invariant over what was
                  logged. STORE is sqlite, redis, postgres, etcd, zookeeper, consul, kubernetes or bucket
  servers         install all servers of the tests into target/tools
  bench [PART…]   measure the tables of docs/performance.md, or those with these parts, and rewrite them and the
                  README's figures; allow half an hour
  bench --compare [--with VERSION]… [PART…]
                  measure this release and the last, or those named, and print them side by side; by default calls,
                  messages and `scenarios`. `scenarios:PATTERN` runs only the scenarios with that in their names
  notices         print the licences of the crates in the program, for its archive and its image
  help            this text

If LEASEHOLD_RESULTS names a file, each test and step is added to it with its time, and what has passed there is left out.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (verb, rest) = match arguments.split_first() {
        Some((verb, rest)) => (verb.as_str(), rest),
        None => ("help", &[][..]),
    };
    let done = match (verb, rest) {
        ("check", steps) => check::run(steps),
        ("notices", []) => notices::print().map(|()| true),
        ("fix", []) => fix::run(),
        ("release", steps) => release::run(steps),
        ("test", [flag, selection @ ..]) if flag == "--extended" => test::run(Tier::Extended, selection),
        ("test", words) if words.iter().any(|word| word == "--all") => {
            test::run(Tier::All, &words.iter().filter(|word| *word != "--all").cloned().collect::<Vec<_>>())
        }
        ("test", selection) => test::run(Tier::Quick, selection),
        ("chaos", options) => chaos::run(options),
        ("servers", []) => servers::ready().map(|missing| missing.is_empty()),
        ("bench", [flag, parts @ ..]) if flag == "--compare" => bench::compare(parts),
        ("bench", parts) => bench::run(parts),
        // mdBook runs these two, as `docs/book.toml` tells it.
        ("book-preprocessor", [question, _renderer]) if question == "supports" => Ok(true),
        ("book-preprocessor", []) => book::preprocess().map(|()| true),
        ("help" | "--help" | "-h", []) => {
            print!("{HELP}");
            Ok(true)
        }
        _ => {
            eprint!("cargo xtask: cannot do `{}`\n\n{HELP}", arguments.join(" "));
            return ExitCode::from(64);
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("cargo xtask {verb}: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// In CI, a missing server or tool is a failure.
fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !matches!(&*value, "" | "0" | "false"))
}

/// The workspace's folder. Every step runs there, wherever the caller stood.
fn root() -> &'static Path {
    // The manifest's folder is `<root>/xtask`, so it has a parent.
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or_else(|| Path::new("."))
}

/// Where build products go. The book and the installed tools go there, too, so that `cargo clean` takes them.
fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |path| root().join(path))
}
