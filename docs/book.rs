//! The code in the book and in the README is documentation that runs: each Rust block is a test of this crate.
//!
//! A page with Rust in it has a line here. Lines that begin with `# ` are run and not shown, in the book as in rustdoc.

macro_rules! pages {
    ($($name:ident = $page:literal;)*) => { $(#[cfg(doctest)] #[doc = include_str!($page)] mod $name {})* };
}

pages! {
    readme = "../README.md";
    entities = "guide/entities.md";
    messages = "guide/messages.md";
    patterns = "guide/patterns.md";
    sizing = "guide/sizing.md";
    for_users_of_ractor = "guide/ractor.md";
    leases = "guide/leases.md";
    elections = "guide/elections.md";
    handoff = "handoff.md";
    services = "guide/services.md";
    running = "guide/running.md";
    fences = "guide/fences.md";
    postgres = "guide/postgres.md";
    exactly_once = "guide/exactly-once.md";
    schedules = "guide/schedules.md";
    workers = "guide/workers.md";
    shards = "guide/shards.md";
    testing = "guide/testing.md";
    telemetry = "telemetry.md";
}

/// The driver that `contributing/driver.md` explains. It stands in a file of its own, since the page shows it in pieces.
#[cfg(test)]
#[path = "contributing/driver.rs"]
mod store;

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
