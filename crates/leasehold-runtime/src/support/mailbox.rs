//! An unbounded channel for a task that receives few messages. tokio's `mpsc` allocates room for 32 messages
//! at once, and every held lease would keep that memory.

use super::reply::{Callback, Recipient};
use leasehold_core::internal::sync::lock;
use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard},
    task::{Poll, Waker},
};

/// The receiving half. Dropping it drops all queued messages, and any that are sent later.
///
/// No message is dropped under the lock, because its drop may send another.
pub(crate) struct Mailbox<T>(Arc<Channel<T>>);

/// The sending half of a [`Mailbox`].
#[derive(Debug)]
pub(crate) struct Sender<T>(Arc<Channel<T>>);

#[derive(Debug)]
struct Channel<T>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    messages: VecDeque<T>,
    waker: Option<Waker>,
    is_closed: bool,
}

impl<T> Mailbox<T> {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Channel(Mutex::new(State {
            messages: VecDeque::new(),
            waker: None,
            is_closed: false,
        }))))
    }

    pub(crate) fn sender(&self) -> Sender<T> {
        Sender(self.0.clone())
    }

    /// Returns a callback that sends its argument to this mailbox.
    pub(crate) fn callback<A: Into<T>>(&self) -> Callback<A>
    where
        T: Send + 'static,
    {
        Callback::to(self.0.clone())
    }

    pub(crate) fn try_recv(&mut self) -> Option<T> {
        self.0.lock().messages.pop_front()
    }

    /// Waits for the next message, even if no sender is left. Cancel safe.
    pub(crate) fn recv(&mut self) -> impl Future<Output = T> {
        poll_fn(|context| {
            let mut state = self.0.lock();
            if let Some(message) = state.messages.pop_front() {
                return Poll::Ready(message);
            }
            state.waker = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

impl<T> Drop for Mailbox<T> {
    fn drop(&mut self) {
        // Move the messages out, so that they are dropped after the lock is released.
        let closed = State { messages: VecDeque::new(), waker: None, is_closed: true };
        let old_state = std::mem::replace(&mut *self.0.lock(), closed);
        drop(old_state);
    }
}

impl<T> Sender<T> {
    /// Queues a message, or drops it if the mailbox is gone.
    pub(crate) fn send(&self, message: T) {
        self.0.send(message);
    }
}

impl<T: Send, A: Into<T>> Recipient<A> for Channel<T> {
    fn receive(&self, value: A) {
        self.send(value.into());
    }
}

impl<T> Channel<T> {
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        lock(&self.0)
    }

    fn send(&self, message: T) {
        let mut state = self.lock();
        if state.is_closed {
            // Unlock before `message` is dropped.
            drop(state);
            return;
        }
        state.messages.push_back(message);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    /// Reports whether its mailbox is unlocked when it is dropped.
    struct DropProbe {
        sender: Sender<Self>,
        unlocked_tx: mpsc::Sender<bool>,
    }

    impl Drop for DropProbe {
        fn drop(&mut self) {
            self.unlocked_tx.send(self.sender.0.0.try_lock().is_ok()).unwrap();
        }
    }

    #[test]
    fn unread_and_late_messages_are_dropped_at_once_and_outside_of_the_lock() {
        let mailbox = Mailbox::new();
        let sender = mailbox.sender();
        let (unlocked_tx, unlocked_rx) = mpsc::channel();
        sender.send(DropProbe { sender: sender.clone(), unlocked_tx: unlocked_tx.clone() });
        drop(mailbox);
        assert_eq!(unlocked_rx.try_recv(), Ok(true));
        sender.send(DropProbe { sender: sender.clone(), unlocked_tx });
        assert_eq!(unlocked_rx.try_recv(), Ok(true));
    }

    #[tokio::test]
    async fn messages_of_another_thread_arrive_in_order() {
        let mut mailbox = Mailbox::new();
        let sender = mailbox.sender();
        let sender_thread = std::thread::spawn(move || (0..10_000).for_each(|number| sender.send(number)));
        for number in 0..10_000 {
            assert_eq!(mailbox.recv().await, number);
        }
        sender_thread.join().unwrap();
    }
}
