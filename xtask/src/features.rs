//! One set of features for all builds of tests, so that no selection of packages compiles a dependency again.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use crate::gate::{OK, Verdict, words};
use crate::step;

/// Gives a selection of packages the features of the whole workspace. `xtask/features/Cargo.toml` says how.
pub(crate) const UNIFY: &str = "--package=leasehold-features";

/// The step `unified` of `check`.
pub(crate) fn check() -> Result<Verdict> {
    let (wanted, given) = (resolve("--workspace")?, resolve(UNIFY)?);
    let lacking = given.iter().flat_map(|(package, given)| {
        let wanted = wanted.get(package).into_iter().flatten();
        wanted.filter(|feature| !given.contains(*feature)).map(move |feature| format!("{package}: {feature}"))
    });
    let lacking: Vec<_> = lacking.collect();
    ensure!(lacking.is_empty(), "xtask/features/Cargo.toml must ask for these features too: {lacking:#?}");
    Ok(OK)
}

/// The features of each package in the tests of a selection.
fn resolve(selection: &str) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let tree =
        step::cargo().args(words("tree --locked --prefix=none --format={p}|{f}")).arg(selection).output()?;
    ensure!(tree.status.success(), "cargo tree has failed: {}", String::from_utf8_lossy(&tree.stderr));
    let mut packages = BTreeMap::<_, BTreeSet<_>>::new();
    for line in String::from_utf8(tree.stdout)?.lines() {
        if let Some((package, features)) = line.trim_end_matches(" (*)").rsplit_once('|') {
            let features = features.split(',').filter(|feature| !feature.is_empty());
            packages.entry(package.to_owned()).or_default().extend(features.map(str::to_owned));
        }
    }
    Ok(packages)
}
