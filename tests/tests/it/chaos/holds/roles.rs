//! The processes that hold leases, and print each [`Hold`] as a line of JSON.

use super::history::{HeldName, Hold, MAX_UNTRUSTED_STEPS, RELEASED};
use leasehold::{Node, Term, shutdown::Signals};
use leasehold_testkit::{outages::retry, process::is_role};
use leasehold_tests::History;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::{convert::Infallible, env, time::Duration};
use tokio::time::sleep;

pub(super) const HOLDER: &str = "chaos::holds::roles::role_of_a_holder";
pub(super) const COMMAND: &str = "chaos::holds::roles::role_of_a_command";
/// The variable with the [`Settings`] of both roles.
pub(super) const SETTINGS: &str = "CHAOS_SETTINGS";
/// The callers of one holder.
pub(super) const CALLERS: u64 = 2;
const STEP: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) store: String,
    pub(super) replica: String,
    pub(super) names: [String; 2],
    pub(super) ttl: Duration,
    pub(super) seed: u64,
}

fn settings() -> Settings {
    serde_json::from_str(&env::var(SETTINGS).unwrap()).unwrap()
}

fn print(hold: &Hold) {
    println!("{}", serde_json::to_string(hold).unwrap());
}

#[tokio::test]
#[ignore = "a role that other tests run as a process"]
async fn role_of_a_holder() {
    if !is_role(HOLDER) {
        return;
    }
    let settings = settings();
    let store = retry(async || leasehold::connect(&settings.store).await).await;
    let node = Node::builder(store).replica(settings.replica.as_str()).start().await.unwrap();
    let mut signals = Signals::install().unwrap();
    for number in 0..CALLERS {
        tokio::spawn(call(node.clone(), settings.clone(), number));
    }
    signals.wait().await;
    let _ = node.shutdown(Duration::from_secs(10)).await;
}

/// Most waits have no limit, so a deadlock stays until a process ends.
async fn call(node: Node, settings: Settings, number: u64) {
    let mut dice = StdRng::seed_from_u64(settings.seed ^ number);
    loop {
        let mut names = settings.names.clone();
        if dice.random_bool(0.4) {
            names.reverse();
        }
        let mut lease = node.lease(&names[0]).ttl(settings.ttl);
        if dice.random_bool(0.7) {
            lease = lease.shared();
        }
        lease = match dice.random_range(0..5) {
            0 => lease.and(&names[1]),
            1 => lease.and_shared(&names[1]),
            _ => lease,
        };
        if dice.random_bool(0.1) {
            lease = lease.wait(STEP * dice.random_range(0..10));
        }
        // Some work outlasts its ttl, so it depends on renewals.
        let length = settings.ttl.mul_f64(if dice.random_bool(0.08) { 1.2 } else { 0.04 });
        let hold = Hold {
            caller: format!("{}/{number}", settings.replica),
            asked: History::now(),
            ..Hold::default()
        };
        let work = move |term| work(term, names, hold, length);
        let error =
            if dice.random() { lease.hold(work).await.err() } else { lease.hold_scoped(work).await.err() };
        if let Some(error) = error {
            eprintln!("{error}");
        }
        sleep(STEP * dice.random_range(1..5)).await;
    }
}

/// Reports the end of work, also if that is cancelled.
struct Running(Hold);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.until = self.0.until.min(History::now());
        print(&self.0);
    }
}

/// It does not stop by itself when its trust ends.
async fn work(term: Term, names: [String; 2], mut hold: Hold, length: Duration) -> Result<(), Infallible> {
    let held = |term: Term| HeldName {
        name: term.name().to_string(),
        fence: term.fence().get(),
        is_shared: term.is_shared(),
    };
    hold.names = names.iter().filter_map(|name| term.of(name)).map(held).collect();
    hold.began = History::now();
    let mut running = Running(hold);
    let hold = &mut running.0;
    while hold.untrusted_steps < MAX_UNTRUSTED_STEPS && !hold.is_finished {
        let deadline = term.grant().trusted_until().as_nanos();
        if deadline > hold.until {
            hold.until = deadline;
            print(hold);
        }
        sleep(STEP).await;
        match term.check() {
            Ok(_) => hold.is_finished = Duration::from_nanos(History::now() - hold.began) >= length,
            Err(_) => hold.untrusted_steps += 1,
        }
    }
    Ok(())
}

/// The command of `leasehold run`. It knows no deadline, so it reports for how long it has run.
#[test]
#[ignore = "a role that other tests run as a process"]
fn role_of_a_command() {
    if !is_role(COMMAND) {
        return;
    }
    let [name, _] = settings().names;
    let fence = env::var("LEASEHOLD_FENCE").unwrap().parse().unwrap();
    let names = vec![HeldName { name, fence, is_shared: false }];
    let mut hold = Hold { caller: RELEASED.into(), names, began: History::now(), ..Hold::default() };
    for steps_left in (0..10).rev() {
        std::thread::sleep(STEP);
        hold.until = History::now();
        hold.is_finished = steps_left == 0;
        print(&hold);
    }
}
