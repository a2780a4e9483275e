//! Follows `tutorial.md`. This test binary runs the program of each step, so that none needs a binary of its
//! own.

use leasehold::{BoxError, LeaseName};
use leasehold_testkit::{
    collector::{Collector, Span},
    process::{Process, Signal, is_role},
    steps::{PATIENCE, eventually},
};
use std::process::Command;
use tempfile::TempDir;

const PAGE: &str = include_str!("../../tutorial.md");
const ROLE: &str = "steps::role_of_a_step";
const STEP_VARIABLE: &str = "TUTORIAL_STEP";

/// The reader's `src/lib.rs`.
#[allow(unreachable_pub, reason = "the reader has it as a library")]
mod tour {
    include!("../../tutorial/steps/lib.rs");
    include!("../../tutorial/steps/importer.rs");
}

#[allow(dead_code, unreachable_pub, reason = "only the page's test runs here")]
mod seeds {
    use super::tour;

    include!("../../tutorial/steps/tree.rs");
    include!("../../tutorial/steps/test.rs");

    /// The same program and test, after the change that the page suggests.
    mod with_a_name_for_each_replica {
        mod tour {
            include!("../../tutorial/steps/lib.rs");
            include!("../../tutorial/steps/importer_of_replica.rs");
        }

        /// Takes the place of the crate, so that the test passes only if a seed fails.
        mod leasehold_test_cluster {
            use ::leasehold_test_cluster::{Cluster, extension::search};
            use leasehold::BoxError;

            pub fn run(
                seeds: std::ops::Range<u64>,
                test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
            ) {
                let report = search(seeds, test).failure.unwrap_or_default();
                assert!(report.contains("a record is lost or doubled"), "no seed has caught it: {report}");
            }
        }

        include!("../../tutorial/steps/tree.rs");
        include!("../../tutorial/steps/test.rs");
    }
}

struct Step {
    name: &'static str,
    main: fn() -> Result<(), BoxError>,
}

macro_rules! step {
    ($name:literal) => {{
        mod program {
            #[allow(unused_imports, reason = "the first steps have no library")]
            use crate::steps::tour;
            include!(concat!("../../tutorial/steps/", $name, ".rs"));
            pub(super) const MAIN: fn() -> Result<(), leasehold::BoxError> = main;
        }
        Step { name: $name, main: program::MAIN }
    }};
}

macro_rules! source {
    ($name:literal) => {
        include_str!(concat!("../../tutorial/steps/", $name, ".rs"))
    };
}

const STEPS: [Step; 6] =
    [step!("lock"), step!("fence"), step!("election"), step!("handoff"), step!("shards"), step!("tree")];

#[test]
fn the_page_shows_the_program_of_each_step() {
    // A binary can have the macro only once, and this one has it from the shop.
    let test = concat!("#[cfg(test)]\nleasehold_test_cluster::exact_replay!();\n\n", source!("test"));
    let sources = [
        source!("lock"),
        source!("fence"),
        concat!(source!("lib"), "\n", source!("importer")),
        source!("election"),
        source!("handoff"),
        source!("shards"),
        source!("tree"),
        test,
        source!("importer_of_replica"),
    ];
    assert_eq!(super::rust_blocks(PAGE), sources);
}

/// The programs are compiled with all dependencies of this crate, but a reader has only those of the page.
#[test]
fn the_page_names_each_dependency_before_its_use() {
    for line in include_str!("../../Cargo.toml").lines().filter(|line| line.contains("workspace = true")) {
        let name = line.split(['.', ' ']).next().unwrap();
        let path = format!("{}::", name.replace('-', "_"));
        let first_use =
            [' ', '\n', '['].iter().filter_map(|before| PAGE.find(&format!("{before}{path}"))).min();
        if let Some(at) = first_use {
            assert!(PAGE[..at].contains(&format!("\n{name} = ")), "the page does not name {name} in time");
        }
    }
}

#[test]
#[ignore = "a process that another test starts"]
fn role_of_a_step() -> Result<(), BoxError> {
    if !is_role(ROLE) {
        return Ok(());
    }
    let name = std::env::var(STEP_VARIABLE)?;
    let step = STEPS.into_iter().find(|step| step.name == name).ok_or("no such step")?;
    (step.main)()
}

/// The programs mostly sleep, so the steps run side by side, each in a folder of its own.
#[tokio::test]
async fn each_step_does_what_the_page_says() -> Result<(), BoxError> {
    tokio::try_join!(lock(), fence(), election(), handoff(), shards(), tree())?;
    Ok(())
}

fn command(step: &str, folder: &TempDir) -> Command {
    let mut command = Process::role(ROLE);
    command.env(STEP_VARIABLE, step).current_dir(folder);
    command
}

/// Starts the program of a step in `folder`, and waits until it has printed `text`.
async fn start(step: &str, folder: &TempDir, text: &str) -> Result<Process, BoxError> {
    let mut process = Process::spawn(&mut command(step, folder))?;
    process.line(text, PATIENCE).await;
    Ok(process)
}

async fn start_standby(step: &str, folder: &TempDir) -> Result<Process, BoxError> {
    let process = start(step, folder, "this is process").await?;
    wait_for_candidacy(&process, "feed", folder).await?;
    Ok(process)
}

/// Returns once the process is a candidate for `lease`, so that the leader can choose it.
async fn wait_for_candidacy(process: &Process, lease: &str, folder: &TempDir) -> Result<(), BoxError> {
    let store = leasehold::connect(&format!("sqlite:{}", folder.path().join("leases.db").display())).await?;
    let name = LeaseName::new(lease)?;
    // A generated replica id begins with the id of its process.
    let prefix = format!("{}-", process.id());
    eventually("the standby campaigns", async || {
        let candidates = store.candidates(&name).await.unwrap_or_default();
        candidates.iter().any(|candidate| candidate.replica.as_str().starts_with(&prefix))
    })
    .await;
    Ok(())
}

async fn press_ctrl_c(process: &mut Process) {
    process.signal(Signal::INT);
    process.line("stopped: Clean", PATIENCE).await;
}

/// Waits until the process has printed a token, and returns the first.
async fn first_token(process: &Process) -> u64 {
    let token = || process.printed().0.split_once("under token ")?.1.lines().next()?.parse().ok();
    eventually("a token is printed", async || token().is_some()).await;
    token().unwrap_or_default()
}

fn times_printed(process: &Process, text: &str) -> usize {
    process.printed().0.matches(text).count()
}

async fn lock() -> Result<(), BoxError> {
    let folder = TempDir::new()?;
    let mut first = start("lock", &folder, "sending invoice 1").await?;
    let _second = start("lock", &folder, "sending invoice 1").await?;
    assert_eq!(times_printed(&first, "sending invoice"), 10, "the second process has not waited");
    first.line("done; lost meanwhile: None", PATIENCE).await;
    Ok(())
}

/// Asserts that the ledger has `feeds` feeds, each with all its records once and in order.
fn check_ledger(folder: &TempDir, feeds: usize) -> Result<(), BoxError> {
    let db = rusqlite::Connection::open(folder.path().join("ledger.db"))?;
    db.busy_timeout(PATIENCE)?;
    let mut query = db.prepare("SELECT group_concat(body ORDER BY rowid) FROM record GROUP BY feed")?;
    let lists: Vec<String> = query.query_map([], |row| row.get(0))?.collect::<Result<_, _>>()?;
    assert_eq!(lists.len(), feeds);
    for list in lists {
        let is_in_place = |(offset, record): (u64, &str)| record == format!("record {offset}");
        assert!((1..).zip(list.split(',')).all(is_in_place), "{list}");
    }
    Ok(())
}

async fn fence() -> Result<(), BoxError> {
    let folder = TempDir::new()?;
    let mut first = start("fence", &folder, "preparing invoice 1 under token ").await?;
    first.pause();
    let _second = start("fence", &folder, "wrote invoice 1").await?;
    first.resume();
    assert!(!first.exit(PATIENCE).await.success());
    assert!(first.report().contains("nothing was written"), "{}", first.report());
    let db = rusqlite::Connection::open(folder.path().join("invoices.db"))?;
    assert_eq!(db.query_row("SELECT count(*) FROM invoice", [], |row| row.get::<_, i64>(0))?, 1);
    Ok(())
}

async fn election() -> Result<(), BoxError> {
    let folder = TempDir::new()?;
    let leader = start("election", &folder, "feed: record 1 under token ").await?;
    let mut standby = start_standby("election", &folder).await?;
    assert_eq!(times_printed(&standby, "record "), 0);
    leader.kill();
    assert!(first_token(&standby).await > first_token(&leader).await, "I2");
    press_ctrl_c(&mut standby).await;
    check_ledger(&folder, 1)
}

async fn handoff() -> Result<(), BoxError> {
    let folder = TempDir::new()?;
    let mut leader = start("handoff", &folder, "record 1 ").await?;
    assert_eq!(times_printed(&leader, "starting cold"), 1);
    let mut standby = start_standby("handoff", &folder).await?;
    press_ctrl_c(&mut leader).await;
    standby.line(r#"importing for ["ada", "bob"]"#, PATIENCE).await;
    let expected = format!("feed: record {} under token ", times_printed(&leader, "record ") + 1);
    assert!(standby.line("record ", PATIENCE).await.trim().starts_with(&expected), "{}", standby.report());
    assert!(first_token(&standby).await > first_token(&leader).await, "I2");
    assert_eq!(times_printed(&standby, "starting cold"), 0, "{}", standby.report());
    check_ledger(&folder, 1)
}

async fn shards() -> Result<(), BoxError> {
    let shards_read_by = |process: &Process| {
        (0..4).filter(|shard| times_printed(process, &format!("{shard}: record")) > 0).count()
    };
    let folder = TempDir::new()?;
    let mut first = start("shards", &folder, "this is process").await?;
    eventually("a lone member reads all shards", async || shards_read_by(&first) == 4).await;
    let second = start("shards", &folder, "this is process").await?;
    eventually("the second member gets half", async || shards_read_by(&second) == 2).await;
    press_ctrl_c(&mut first).await;
    eventually("the second member gets the rest", async || shards_read_by(&second) == 4).await;
    check_ledger(&folder, 4)
}

async fn tree() -> Result<(), BoxError> {
    let folder = TempDir::new()?;
    let collector = Collector::start()?;
    let mut command = command("tree", &folder);
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url()).env("OTEL_METRICS_EXPORTER", "none");
    // The last flush has only 2 s, so no span that the test needs may depend on it.
    command.env("OTEL_BSP_SCHEDULE_DELAY", "20");

    let mut leader = Process::spawn(&mut command)?;
    leader.line("orders: record 1 under token ", PATIENCE).await;
    let standby = Process::spawn(&mut command)?;
    wait_for_candidacy(&standby, "orders", &folder).await?;
    leader.signal(Signal::INT);
    assert!(leader.exit(PATIENCE).await.success(), "{}", leader.report());
    assert!(first_token(&standby).await > first_token(&leader).await, "I2");
    check_ledger(&folder, 1)?;

    eventually("the handoff has the printed trace", async || has_printed_trace(&collector.spans())).await;
    Ok(())
}

/// Returns whether the trace of a handoff has each span of the page, in the process that the page names.
fn has_printed_trace(spans: &[Span]) -> bool {
    let Some(handoff) = spans.iter().find(|span| span.name == "handoff") else { return false };
    let printed: Vec<_> =
        PAGE.lines().filter(|line| line.starts_with("old  ") || line.starts_with("new  ")).collect();
    assert!(printed.len() > 5, "the page shows no trace");
    printed.iter().all(|line| {
        let name = line.split_whitespace().nth(1);
        spans.iter().filter(|span| span.trace == handoff.trace).any(|span| {
            Some(span.name.as_str()) == name && (span.resource == handoff.resource) == line.starts_with("old")
        })
    })
}
