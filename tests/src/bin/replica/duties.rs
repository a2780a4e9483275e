//! The settings of the replica, and the orders that it receives.

use crate::{cast::Cast, voice::say};
use leasehold_tests::{Order, What};
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, channel},
    },
    thread,
};
use tokio::sync::{self, mpsc};

/// The settings, and the orders for the present worker.
#[derive(Debug)]
pub(crate) struct Duties {
    pub(crate) cast: Cast,
    // Each term has a worker of its own; one at a time takes the orders.
    orders: sync::Mutex<mpsc::UnboundedReceiver<Order>>,
    leave_to_go: Mutex<Receiver<()>>,
    // The handoff steps at which to halt, once each.
    halts: Arc<Mutex<Vec<String>>>,
}

impl Duties {
    /// Starts reading orders on a separate thread, which a busy runtime cannot delay.
    pub(crate) fn take_up(cast: Cast) -> (Self, mpsc::UnboundedReceiver<Order>) {
        let (to_worker, orders) = mpsc::unbounded_channel();
        let (to_process, process_orders) = mpsc::unbounded_channel();
        let (go, leave_to_go) = channel();
        let halts = Arc::<Mutex<Vec<String>>>::default();
        let halting = halts.clone();
        thread::spawn(move || {
            for line in std::io::stdin().lines().map_while(Result::ok) {
                let order = serde_json::from_str(&line).unwrap_or_else(|error| {
                    eprintln!("replica: {error}");
                    std::process::exit(2)
                });
                // A send fails only if its receiver has ended, and then the order does not matter.
                match order {
                    Order::Go => _ = go.send(()),
                    Order::HaltAt(step) => {
                        halting.lock().unwrap_or_else(PoisonError::into_inner).push(step.clone());
                        say(None, What::WillHalt { step });
                    }
                    Order::Abandon | Order::DropRuntime => drop(to_process.send(order)),
                    order => drop(to_worker.send(order)),
                }
            }
            // Standard input is closed, so the test has ended.
            std::process::exit(1);
        });
        (
            Self { cast, orders: sync::Mutex::new(orders), leave_to_go: leave_to_go.into(), halts },
            process_orders,
        )
    }

    /// The next order to the worker. Dropping the future loses none.
    pub(crate) async fn next(&self) -> Order {
        match self.orders.lock().await.recv().await {
            Some(order) => order,
            // The listener is ending the process.
            None => std::future::pending().await,
        }
    }

    /// Blocks until [`Order::Go`], if the replica was ordered to halt at this step.
    pub(crate) fn pass(&self, step: &str) {
        {
            let mut halts = self.halts.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(at) = halts.iter().position(|halt| halt == step) else { return };
            halts.remove(at);
        }
        // Other tasks move to another thread, so only the task that reported the step is blocked.
        tokio::task::block_in_place(|| {
            say(None, What::Halted { step: step.into() });
            self.await_leave_to_go();
        });
    }

    /// Blocks the thread until [`Order::Go`], and consumes that order.
    pub(crate) fn await_leave_to_go(&self) {
        self.leave_to_go.lock().unwrap_or_else(PoisonError::into_inner).recv().expect("an open input");
    }
}
