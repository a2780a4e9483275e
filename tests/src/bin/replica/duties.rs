//! The settings of the replica, and the orders that it receives.

use crate::{cast::Cast, voice::Voice};
use leasehold_tests::{Order, What};
use std::{
    sync::{Arc, Condvar, Mutex, PoisonError},
    thread,
};
use tokio::sync::{self, mpsc};

/// The settings, and the orders for the present worker.
#[derive(Debug)]
pub(crate) struct Duties {
    pub(crate) cast: Cast,
    pub(crate) voice: Voice,
    // Each term has a worker of its own; one at a time takes the orders.
    orders: sync::Mutex<mpsc::UnboundedReceiver<Order>>,
    leave_to_go: Arc<Go>,
    // The handoff steps at which to halt, once each.
    halts: Arc<Mutex<Vec<String>>>,
}

/// An order to the process as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessOrder {
    Leave,
    Abandon,
    DropRuntime,
}

#[derive(Debug, Default)]
struct Go {
    given: Mutex<u32>,
    news: Condvar,
}

impl Duties {
    /// Starts reading orders on a separate thread, which a busy runtime cannot delay.
    pub(crate) fn take_up(cast: Cast, voice: Voice) -> (Self, mpsc::UnboundedReceiver<ProcessOrder>) {
        let (to_worker, orders) = mpsc::unbounded_channel();
        let (to_process, process_orders) = mpsc::unbounded_channel();
        let leave_to_go = Arc::<Go>::default();
        let halts = Arc::<Mutex<Vec<String>>>::default();
        let (go, halting) = (leave_to_go.clone(), halts.clone());
        thread::spawn(move || {
            for line in std::io::stdin().lines().map_while(Result::ok) {
                let order = line.parse().unwrap_or_else(|error| {
                    eprintln!("replica: {error}");
                    std::process::exit(2)
                });
                // A send fails only if its receiver has ended, and then the order does not matter.
                match order {
                    Order::Go => go.give(),
                    Order::HaltAt(step) => {
                        halting.lock().unwrap_or_else(PoisonError::into_inner).push(step.clone());
                        voice.say(None, What::WillHalt { step });
                    }
                    Order::Leave => drop(to_process.send(ProcessOrder::Leave)),
                    Order::Abandon => drop(to_process.send(ProcessOrder::Abandon)),
                    Order::DropRuntime => drop(to_process.send(ProcessOrder::DropRuntime)),
                    order => drop(to_worker.send(order)),
                }
            }
            // Standard input is closed, so the test has ended.
            std::process::exit(1);
        });
        (Self { cast, voice, orders: sync::Mutex::new(orders), leave_to_go, halts }, process_orders)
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
            self.voice.say(None, What::Halted { step: step.into() });
            self.await_leave_to_go();
        });
    }

    /// Blocks the thread until [`Order::Go`], and consumes that order.
    pub(crate) fn await_leave_to_go(&self) {
        let go = &self.leave_to_go;
        let given = go.given.lock().unwrap_or_else(PoisonError::into_inner);
        let mut given =
            go.news.wait_while(given, |given| *given == 0).unwrap_or_else(PoisonError::into_inner);
        *given -= 1;
    }
}

impl Go {
    fn give(&self) {
        *self.given.lock().unwrap_or_else(PoisonError::into_inner) += 1;
        self.news.notify_all();
    }
}
