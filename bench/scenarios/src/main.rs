//! Measures what users feel in deploys, crashes and outages, in simulated time, and compares it between releases.
//!
//! `cargo xtask bench --compare scenarios` builds this program for each release, and runs both of its commands.
//!
//! | file | what it holds |
//! |---|---|
//! | `leaders` | the grid of elections and shards |
//! | `locks` | the grid of holds |
//! | `arrivals` | the grid of calls at a slow store |
//! | `scenario` | a named scenario, and how it is selected and run |
//! | `process` | a node that can crash |
//! | `link` | the way from a node to the store, with its latency and outages |
//! | `report` | the figures of one release, and their file |
//! | `compare` | the tables, and the rule for what is worse |
//! | `accepted` | the list of figures that may be worse |

mod accepted;
mod arrivals;
mod compare;
mod leaders;
mod link;
mod locks;
mod process;
mod report;
mod scenario;

use std::fs;

use anyhow::{Context, Result, bail, ensure};

use accepted::Accepted;
use report::Report;

const USAGE: &str = "\
Usage: leasehold-scenarios run [PATTERN…]
           prints the figures of all scenarios, or of those with a pattern in their names; `*` stands for any text
       leasehold-scenarios compare ACCEPTED CURRENT RELEASED…
           compares outputs of `run`, and fails if a figure is worse than in a release, and not in the file ACCEPTED";

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [verb, patterns @ ..] if verb == "run" => run(patterns),
        [verb, accepted, current, released @ ..] if verb == "compare" && !released.is_empty() => {
            compare(accepted, current, released)
        }
        _ => bail!("{USAGE}"),
    }
}

fn run(patterns: &[String]) -> Result<()> {
    let mut scenarios = leaders::scenarios();
    scenarios.extend(locks::scenarios());
    scenarios.extend(arrivals::scenarios());
    print!("{}", scenario::run_all(&scenario::select(scenarios, patterns)?)?);
    Ok(())
}

fn compare(accepted: &str, current: &str, released: &[String]) -> Result<()> {
    let accepted = read(accepted, Accepted::parse)?;
    let current = read(current, Report::parse)?;
    let released = released.iter().map(|path| read(path, Report::parse)).collect::<Result<Vec<_>>>()?;
    let regressions = compare::find_regressions(&current, &released, &accepted)?;
    println!("{}", compare::tables(&current, &released)?);
    for regression in &regressions {
        println!("{regression}");
    }
    let unexplained = regressions.iter().filter(|regression| regression.reason.is_none()).count();
    ensure!(
        unexplained == 0,
        "{unexplained} figures are worse than in a release; mend them, or give the reason in bench/scenarios/accepted.txt"
    );
    Ok(())
}

fn read<T>(path: &str, parse: fn(&str) -> Result<T>) -> Result<T> {
    let text = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    parse(&text).with_context(|| format!("cannot parse {path}"))
}
