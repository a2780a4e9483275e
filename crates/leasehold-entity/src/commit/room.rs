//! A limit of bytes that is taken before the bytes exist, and shared by the rule of I21.
//!
//! A party may take more while it holds less than is free. So one alone gets half, and any number of them leave some. What is given
//! back goes to the waiting party that holds the least. The requests of one party are served in their order.

use super::Sort;
use crate::lock;
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::sync::oneshot;

/// Larger requests are a party of their own, so that small ones do not wait behind them.
pub(crate) const LARGE: usize = 128 << 10;

pub(crate) struct Room {
    size: usize,
    /// Changed only with the ledger.
    held: AtomicUsize,
    ledger: Mutex<Ledger>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Party {
    owner: u64,
    sort: Sort,
    is_large: bool,
}

/// Bytes that count until this is dropped.
pub(crate) struct Share {
    room: Arc<Room>,
    party: Party,
    bytes: usize,
}

#[derive(Default)]
struct Ledger {
    parties: HashMap<Party, Account>,
    /// The parties that wait, by their claim and by the number of their first request.
    next: BTreeMap<(usize, u64), Party>,
    requests: u64,
}

#[derive(Default)]
struct Account {
    held: usize,
    line: VecDeque<Request>,
}

struct Request {
    number: u64,
    bytes: usize,
    grant: oneshot::Sender<Share>,
}

impl Party {
    /// The party of a request for so many bytes.
    pub(crate) const fn new(owner: u64, sort: Sort, bytes: usize) -> Self {
        Self { owner, sort, is_large: bytes > LARGE }
    }

    /// What counts against it. Only a small request gets in for nothing, even if all is taken.
    const fn claim(self, held: usize) -> usize {
        held + self.is_large as usize
    }
}

impl Ledger {
    fn change<T>(&mut self, party: Party, change: impl FnOnce(&mut Account) -> T) -> T {
        let rank = |account: &Account| Some((party.claim(account.held), account.line.front()?.number));
        let account = self.parties.entry(party).or_default();
        if let Some(before) = rank(account) {
            self.next.remove(&before);
        }
        let result = change(account);
        match rank(account) {
            Some(after) => drop(self.next.insert(after, party)),
            None if account.held == 0 => drop(self.parties.remove(&party)),
            None => {}
        }
        result
    }
}

impl Room {
    pub(crate) fn new(size: usize) -> Arc<Self> {
        Arc::new(Self { size, held: AtomicUsize::new(0), ledger: Mutex::default() })
    }

    pub(crate) fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    fn allows(&self, claim: usize) -> bool {
        claim == 0 || claim < self.size.saturating_sub(self.held())
    }

    fn grant(self: &Arc<Self>, account: &mut Account, party: Party, bytes: usize) -> Share {
        account.held += bytes;
        self.held.fetch_add(bytes, Relaxed);
        Share { room: self.clone(), party, bytes }
    }

    fn grant_if_due(self: &Arc<Self>, account: &mut Account, party: Party, bytes: usize) -> Option<Share> {
        (account.line.is_empty() && self.allows(party.claim(account.held)))
            .then(|| self.grant(account, party, bytes))
    }

    /// Counts bytes that cannot wait, even beyond the limit.
    pub(crate) fn charge(self: &Arc<Self>, party: Party, bytes: usize) -> Share {
        lock(&self.ledger).change(party, |account| self.grant(account, party, bytes))
    }

    pub(crate) fn try_take(self: &Arc<Self>, party: Party, bytes: usize) -> Option<Share> {
        lock(&self.ledger).change(party, |account| self.grant_if_due(account, party, bytes))
    }

    pub(crate) async fn take(self: &Arc<Self>, party: Party, bytes: usize) -> Share {
        match self.take_or_queue(party, bytes) {
            Ok(share) => share,
            Err(granted) => granted.await.expect("a request stays in line while somebody waits for it"),
        }
    }

    fn take_or_queue(
        self: &Arc<Self>,
        party: Party,
        bytes: usize,
    ) -> Result<Share, oneshot::Receiver<Share>> {
        let mut ledger = lock(&self.ledger);
        ledger.requests += 1;
        let number = ledger.requests;
        ledger.change(party, |account| {
            self.grant_if_due(account, party, bytes).ok_or_else(|| {
                if account.line.len() == account.line.capacity() {
                    account.line.retain(|request| !request.grant.is_closed());
                }
                let (grant, granted) = oneshot::channel();
                account.line.push_back(Request { number, bytes, grant });
                granted
            })
        })
    }
}

impl Share {
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the room has been overdrawn since this was granted, and its party has other shares to go on with.
    pub(crate) fn is_overdrawn(&self) -> bool {
        let has_others = || {
            lock(&self.room.ledger).parties.get(&self.party).is_some_and(|account| account.held > self.bytes)
        };
        self.room.held() > self.room.size && has_others()
    }

    /// Whether others of its party wait.
    pub(crate) fn is_wanted(&self) -> bool {
        lock(&self.room.ledger).parties.get(&self.party).is_some_and(|account| !account.line.is_empty())
    }

    /// To the true size, even beyond the limit.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let (before, room) = (std::mem::replace(&mut self.bytes, bytes), &self.room);
        if before == bytes {
            return;
        }
        let (mut ledger, mut granted) = (lock(&room.ledger), Vec::new());
        ledger.change(self.party, |account| account.held = account.held - before + bytes);
        room.held.store(room.held() - before + bytes, Relaxed);
        while let Some((&(claim, _), &party)) = ledger.next.first_key_value()
            && room.allows(claim)
        {
            granted.extend(ledger.change(party, |account| {
                let request = account.line.pop_front().filter(|request| !request.grant.is_closed())?;
                Some((request.grant, room.grant(account, party, request.bytes)))
            }));
        }
        // A share that nobody takes needs the lock to come back.
        drop(ledger);
        granted.into_iter().for_each(|(grant, share)| drop(grant.send(share)));
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn party(owner: u64) -> Party {
        Party::new(owner, Sort::Call, 0)
    }

    fn take_all(room: &Arc<Room>, party: Party) -> Vec<Share> {
        std::iter::from_fn(|| room.try_take(party, 1)).collect()
    }

    #[test]
    fn each_party_gets_half_of_what_the_others_have_left_and_a_small_one_at_least_one_share() {
        let room = Room::new(8);
        let held: Vec<_> = (0..6).map(|owner| take_all(&room, party(owner))).collect();
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [4, 2, 1, 1, 1, 1]);
        assert!(room.try_take(Party::new(9, Sort::Call, LARGE + 1), LARGE + 1).is_none());
        drop(held);
        assert_eq!((room.held(), lock(&room.ledger).parties.len()), (0, 0));
    }

    #[test]
    fn what_is_given_back_goes_to_the_party_that_holds_the_least_and_passes_over_those_who_have_left() {
        let room = Room::new(16);
        let (mut rich, _poor) = (take_all(&room, party(0)), take_all(&room, party(1)));
        let [mut of_rich, mut gone, mut of_poor] =
            [0, 1, 1].map(|owner| Box::pin(room.take(party(owner), 1)));
        assert!(
            [&mut of_rich, &mut gone, &mut of_poor].into_iter().all(|share| share.now_or_never().is_none())
        );
        assert!(rich[0].is_wanted());
        drop((gone, rich.pop()));
        let granted = of_poor.now_or_never();
        assert!(granted.is_some() && of_rich.now_or_never().is_none());
    }
}
