//! The code in the book and in the README is documentation that runs: `build.rs` makes each Rust block a test of this crate.

#[cfg(doctest)]
include!(concat!(env!("OUT_DIR"), "/examples.rs"));

/// The driver that `contributing/driver.md` explains. It stands in a file of its own, since the page shows it in pieces.
#[cfg(test)]
#[path = "contributing/driver.rs"]
mod store;

#[cfg(test)]
mod recipes;

#[test]
fn the_page_about_drivers_shows_the_one_that_is_tested() {
    let without_indents = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let driver = without_indents(include_str!("contributing/driver.rs"));
    let page = include_str!("contributing/driver.md");
    let pieces: Vec<_> =
        page.split("```rust,ignore\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(pieces.len() > 5);
    for piece in pieces {
        assert!(driver.contains(&without_indents(piece)), "not in contributing/driver.rs:\n{piece}");
    }
}

/// The pages are compiled with the dependencies of this crate, so a reader must be told of each.
#[test]
fn the_guide_names_every_crate_that_its_code_can_use() {
    let page = include_str!("guide/dependencies.md");
    let (_, manifest) = include_str!("Cargo.toml").split_once("[dependencies]\n").unwrap();
    let (manifest, _) = manifest.split_once("[lints]").unwrap();
    // Only the test of the tutorial uses `tempfile`.
    for line in manifest.lines().filter(|line| line.contains('=') && !line.starts_with("tempfile")) {
        let name = line.split(['.', ' ']).next().unwrap();
        assert!(page.contains(&format!("\n{name} = ")), "guide/dependencies.md does not name {name}");
    }
}
