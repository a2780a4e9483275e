//! Conformance cases for the head of a roster and for wake-ups, which let waiters sleep.
//!
//! A store that cannot wake must list every entry in a head, and must still withdraw.

use super::subject::{Subject, candidacy};
use crate::{fixtures::lease, steps::poll};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, SharedStore,
    internal::roster::{QueuePrefix, RosterHead, Tail, WakeUp, WakeUps},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{cmp::Reverse, collections::BTreeSet};

const SEED: u64 = 7;
const STEPS: usize = 200;
const NAMES: [&str; 3] = ["feed", "feed/1", r#"{wake~1} "ü" 'a',%\"#];
/// Most waiters have one priority, as in practice.
const PRIORITIES: [i32; 12] = [i32::MIN, -1, 0, 0, 0, 0, 0, 0, 0, 1, 10, i32::MAX];
const QUEUES_PER_CLIENT: u8 = 8;
/// The queue of the entries that mark the end of a step's wake-ups, and the reach of their wake-up.
const MARKER_QUEUE: u8 = u8::MAX;
const MARKER_REACH: usize = 1_000;

/// A queue that was woken, and the number of nodes that it was told.
type Woken = BTreeSet<(QueuePrefix, usize)>;

pub(super) async fn a_head_and_its_wake_ups_follow_the_order_of_the_roster(s: Subject) {
    if !s.store.can_wake() {
        return check_defaults(&s).await;
    }
    let seed =
        std::env::var("LEASEHOLD_SEED").map_or(SEED, |seed| seed.parse().expect("a number as the seed"));
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut run = Run::new(&s).await;
    for _ in 0..STEPS {
        let name = NAMES[random.random_range(0..NAMES.len())];
        let priority = PRIORITIES[random.random_range(0..PRIORITIES.len())];
        let known = run.model.entries.choose(&mut random).cloned();
        match (random.random_range(0..20), known) {
            (0..2, Some(known)) => run.announce(known).await,
            (2, Some(known)) => run.announce(Candidacy { priority, ..known }).await,
            (3..7, Some(_)) => {
                let leavers = choose_leavers(&run.model, &mut random);
                run.withdraw(random.random_range(0..2), &leavers).await;
            }
            (7..9, _) => run.announce(candidacy(name, "election", priority)).await,
            _ => {
                let queue = random.random_range(0..QUEUES_PER_CLIENT);
                run.announce(waiter(name, random.random_range(0..2), queue, priority)).await;
            }
        }
        run.compare_head(random.random_range(0..2), name, random.random_range(1..7)).await;
    }
}

pub(super) async fn a_head_and_its_wake_ups_pass_over_expired_entries(s: Subject) {
    if !s.store.can_wake() {
        return check_defaults(&s).await;
    }
    let mut run = Run::new(&s).await;
    // Some are in front, some behind the cut, and one has the queue of a waiter that stays.
    let expiring = [(0, 5), (7, 5), (7, -5)].map(|(queue, priority)| waiter("feed", 0, queue, priority));
    let staying: Vec<_> = (0..6).rev().map(|queue| waiter("feed", queue % 2, queue, 0)).collect();
    for entry in &staying {
        run.announce(entry.clone()).await;
    }
    for entry in expiring.iter().chain([&candidacy("feed", "election", 0)]) {
        s.store.announce(entry, s.short_ttl).await.expect("announce");
    }
    s.outlive(s.short_ttl).await;
    // A real server may expire the entries later than usual.
    poll("the entries expire", async || {
        (s.store.candidates(&lease("feed")).await.expect("candidates") == staying).then_some(())
    })
    .await;
    for nodes in 1..8 {
        run.compare_head(0, "feed", nodes).await;
    }
    run.withdraw(0, &[(expiring[0].clone(), 2)]).await;
    run.withdraw(0, &[(staying[0].clone(), 2)]).await;
}

async fn check_defaults(s: &Subject) {
    let waiters = [0, 1, 2].map(|queue| waiter("feed", 0, queue, 0));
    for waiter in &waiters {
        s.store.announce(waiter, s.ttl).await.expect("announce");
    }
    let name = lease("feed");
    assert_eq!(s.other.head(&name, 1).await.expect("head"), waiters.to_vec().into());
    let [first, second, third] = waiters;
    s.store.withdraw_and_wake(&[(first, 1), (third, 0)]).await.expect("withdraw");
    assert_eq!(s.other.head(&name, 1).await.expect("head"), vec![second].into());
}

/// Returns an entry that can be woken. Its id begins with its client, which is 0 or 1.
fn waiter(name: &str, client: u8, queue: u8, priority: i32) -> Candidacy {
    let mut id = *AttemptId::random().as_bytes();
    id[..4].copy_from_slice(&[client, 0xab, 0, queue]);
    Candidacy { id: AttemptId::from_bytes(id).into_wakeable(), ..candidacy(name, "waiter", priority) }
}

fn client_of(queue: QueuePrefix) -> usize {
    usize::from(queue[0] % 2)
}

/// Chooses up to three entries of any rosters, often from the front. One may repeat, or be unknown.
fn choose_leavers(model: &Model, random: &mut StdRng) -> Vec<(Candidacy, usize)> {
    let reaches = NAMES.map(|_| random.random_range(0..6));
    let mut leavers = Vec::new();
    for _ in 0..random.random_range(1..4) {
        let roster = random.random_range(0..NAMES.len());
        let ranked = model.ranked(&lease(NAMES[roster]));
        let among = if random.random() { 4 } else { ranked.len() + 1 };
        let leaver = ranked.get(random.random_range(0..among)).cloned();
        leavers.push((leaver.unwrap_or_else(|| waiter(NAMES[roster], 0, 0, 0)), reaches[roster]));
    }
    leavers
}

/// The rosters as they should be.
#[derive(Default)]
struct Model {
    /// In the order of their arrival.
    entries: Vec<Candidacy>,
}

impl Model {
    fn ranked(&self, name: &LeaseName) -> Vec<Candidacy> {
        let mut ranked: Vec<_> = self.entries.iter().filter(|entry| entry.name == *name).cloned().collect();
        ranked.sort_by_key(|entry| Reverse(entry.priority));
        ranked
    }

    fn head(&self, name: &LeaseName, nodes: usize) -> RosterHead {
        let mut head = RosterHead::default();
        let mut queues = BTreeSet::new();
        for entry in self.ranked(name) {
            if entry.id.is_wakeable() {
                queues.insert(entry.id.queue_prefix());
            }
            if entry.id.is_wakeable() && queues.len() > nodes {
                head.tail.get_or_insert(Tail { priority: entry.priority, length: 0 }).length += 1;
            } else {
                head.candidacies.push(entry);
            }
        }
        head
    }

    /// Returns who must be woken if these entries leave: the remaining head, if one of them stood before its
    /// end.
    fn woken_by(&self, name: &LeaseName, nodes: usize, leavers: &[AttemptId]) -> Woken {
        let mut head = Woken::new();
        let mut has_anyone_left = false;
        for entry in self.ranked(name).iter().filter(|entry| entry.id.is_wakeable()) {
            let wake_up = (entry.id.queue_prefix(), nodes);
            if leavers.contains(&entry.id) {
                has_anyone_left = true;
            } else if head.len() < nodes {
                head.insert(wake_up);
            } else if !head.contains(&wake_up) {
                break;
            }
        }
        if has_anyone_left { head } else { Woken::new() }
    }
}

/// Makes each change in the store and in the model, and compares them.
struct Run<'a> {
    subject: &'a Subject,
    clients: [&'a SharedStore; 2],
    wake_ups: Vec<WakeUps>,
    model: Model,
}

impl<'a> Run<'a> {
    async fn new(subject: &'a Subject) -> Self {
        let clients = [&subject.store, &subject.other];
        let mut wake_ups = Vec::new();
        for client in clients {
            let mut opened = client.wake_ups().await.expect("subscribe").expect("the store can wake");
            assert_eq!(opened.next().await, Some(WakeUp::Missed), "the first wake-up");
            wake_ups.push(opened);
        }
        Self { subject, clients, wake_ups, model: Model::default() }
    }

    async fn announce(&mut self, entry: Candidacy) {
        let client = self.clients[client_of(entry.id.queue_prefix())];
        client.announce(&entry, self.subject.ttl).await.expect("announce");
        match self.model.entries.iter_mut().find(|known| known.id == entry.id) {
            Some(known) => *known = entry,
            None => self.model.entries.push(entry),
        }
    }

    async fn compare_head(&self, client: usize, name: &str, nodes: usize) {
        let head = self.clients[client].head(&lease(name), nodes).await.expect("head");
        assert_eq!(head, self.model.head(&lease(name), nodes), "the head of {name} for {nodes} nodes");
    }

    async fn withdraw(&mut self, client: usize, leavers: &[(Candidacy, usize)]) {
        let ids: Vec<_> = leavers.iter().map(|(leaver, _)| leaver.id).collect();
        let mut required = Woken::new();
        let mut allowed = Woken::new();
        for (leaver, nodes) in leavers {
            required.extend(self.model.woken_by(&leaver.name, *nodes, &ids));
            // A store may remove them one by one, and so wake one that is about to leave.
            if leavers.len() > 1 {
                allowed.insert((leaver.id.queue_prefix(), *nodes));
            }
        }
        allowed.extend(&required);
        self.clients[client].withdraw_and_wake(leavers).await.expect("withdraw");
        self.model.entries.retain(|entry| !ids.contains(&entry.id));

        let mut woken = Woken::new();
        for name in leavers.iter().map(|(leaver, _)| leaver.name.as_str()).collect::<BTreeSet<_>>() {
            woken.extend(self.receive_all(name).await);
        }
        assert!(
            required.is_subset(&woken) && woken.is_subset(&allowed),
            "{leavers:?} woke {woken:?} instead of {required:?}"
        );
    }

    /// Returns the wake-ups that have reached their own clients. Those of one roster arrive in order, so a
    /// further one marks their end.
    async fn receive_all(&mut self, name: &str) -> Woken {
        let [first, second, leaver] = [0, 1, 0].map(|client| waiter(name, client, MARKER_QUEUE, 0));
        for marker in [&first, &second, &leaver] {
            let client = self.clients[client_of(marker.id.queue_prefix())];
            client.announce(marker, self.subject.ttl).await.expect("announce");
        }
        self.clients[0].withdraw_and_wake(&[(leaver, MARKER_REACH)]).await.expect("withdraw");

        let mut woken = Woken::new();
        for (client, marker) in [&first, &second].into_iter().enumerate() {
            loop {
                let next = tokio::time::timeout(self.subject.patience, self.wake_ups[client].next()).await;
                match next.expect("a wake-up arrives").expect("the store is open") {
                    WakeUp::Near { queue, nodes: MARKER_REACH } if queue == marker.id.queue_prefix() => break,
                    // Two handles of one client share their wake-ups.
                    WakeUp::Near { queue, nodes } if nodes != MARKER_REACH && client_of(queue) == client => {
                        woken.insert((queue, nodes));
                    }
                    _ => {}
                }
            }
        }
        self.clients[0].withdraw_and_wake(&[(first, 0), (second, 0)]).await.expect("withdraw");
        woken
    }
}
