//! Turns set, replace and cancel timers, tasks and alarms, send messages, and delete their states. A model follows the histories, and
//! says what each turn must have seen, and what the tables must have.
//!
//! Each attempt at a turn draws new deeds. So a repetition cannot hide what is left of an attempt that was not committed.

mod model;
mod service;

use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        tables::count,
        time::now,
        waits::{until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{extension::admin::Admin, prelude::*};
use leasehold_service::CallError;
use leasehold_test_cluster::{
    Cluster,
    extension::{delay_searches, is_postgres, lock_rows, sql},
};
use model::{Letter, Model};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use service::{Agenda, Item, Msg, Phase, Settings, Shared};
use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const CALM_FOR: Duration = Duration::from_secs(6);
const LATE_FOR: Duration = Duration::from_secs(15);
const FAULTS_FOR: Duration = Duration::from_secs(25);

#[test]
#[ignore = "takes long"]
fn the_tables_have_exactly_what_the_committed_turns_have_done() {
    crate::databases::run(crate::seeds(9), simulate);
}

struct Client<'a> {
    cluster: &'a Cluster,
    shared: Arc<Shared>,
    admin: Admin,
    agendas: [Entities<Msg>; 2],
    /// With the number of each call. A reply is the number of its attempt.
    calls: RefCell<Vec<(u32, Result<usize, CallError>)>>,
    /// The messages of the operator and of SQL, and whether each is known to be sent.
    letters: RefCell<Vec<(Letter, bool)>>,
}

type Models = BTreeMap<Address, Model>;

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 9);
    let settings = Settings { shards: *[1, 2, 4].choose(rng).unwrap(), is_cached: rng.random() };
    cluster.note(format_args!("{settings:?}"));
    let shared = Arc::new(Shared::new(rng.random()));
    let of_replicas = shared.clone();
    cluster
        .start(2, async move |replica| Box::pin(service::start(replica, settings, of_replicas.clone())).await)
        .await;
    // Work is late while shards move for balance.
    sleep(3 * SECOND).await;

    let client = Client {
        cluster,
        shared: shared.clone(),
        admin: Admin::beside(&cluster.storage).await?,
        agendas: KINDS.map(|kind| cluster.network.entities(kind, settings.shards).unwrap()),
        calls: RefCell::default(),
        letters: RefCell::default(),
    };
    let calm_until = now() + CALM_FOR.as_millis() as i64;
    let mut models: Models = Address::all().into_iter().map(|at| (at, Model::new(at, calm_until))).collect();
    client.work(CALM_FOR, &mut models, rng).await;
    shared.record().phase = Phase::Faults;
    if is_postgres() {
        // Beside other faults, few turns would come between a search and its read.
        tokio::join!(delay_searches(cluster, LATE_FOR), client.work(LATE_FOR, &mut models, rng));
    }
    with_faults(cluster, FAULTS_FOR, client.work(FAULTS_FOR, &mut models, rng)).await;

    shared.record().phase = Phase::End;
    // A reply shows that no call or commit of a former term can follow.
    for entity in Address::all() {
        until_ok("I20", async || client.agendas[entity.side].key(entity.key).tell(Msg::Nothing).await).await;
    }
    until_ok("I20", async || client.check_idle(&mut models).await).await;
    client.check_calls(&models);
    client.check_letters(&models);
    client.check_tasks(&models);
    Ok(())
}

impl Client<'_> {
    async fn work(&self, time: Duration, models: &mut Models, rng: &mut StdRng) {
        let until = Instant::now() + time;
        let [of_calls, of_operator] = &mut [(); 2].map(|()| StdRng::seed_from_u64(rng.random()));
        let audits = async {
            while Instant::now() < until {
                let entity = *Address::all().choose(rng).unwrap();
                // A fault may strike the reads.
                let _ = self.audit(models.get_mut(&entity).unwrap()).await;
                sleep(SECOND).await;
            }
        };
        tokio::join!(self.call(until, of_calls), self.operate(until, of_operator), audits, self.lock(until));
    }

    /// Trouble that is not the fault of the work must not use up its attempts.
    async fn lock(&self, until: Instant) {
        while self.shared.record().phase == Phase::Faults && Instant::now() < until {
            lock_rows(self.cluster, 700 * MS).await;
            // The faults that stand for a damaged row have the second text.
            let blamed = count(
                "@message WHERE error NOT LIKE '%planned%' AND error NOT LIKE '%the simulated database%'",
            );
            assert_eq!(blamed, 0, "I27: a lock or an outage has counted as a failure of the work");
            sleep(700 * MS).await;
        }
    }

    /// A lone call is committed in another way than several.
    async fn call(&self, until: Instant, rng: &mut StdRng) {
        let all = Address::all();
        while Instant::now() < until {
            let burst = *[1, 1, 4, 8].choose(rng).unwrap();
            let calls = (0..burst).map(|_| *all.choose(rng).unwrap()).map(async |entity| {
                let number = self.shared.record().next_id();
                let agenda = self.agendas[entity.side].key(entity.key).timeout(3 * SECOND);
                let result = call!(agenda, Msg::Call, number);
                self.calls.borrow_mut().push((number, result));
            });
            join_all(calls).await;
            sleep(rng.random_range(0..600) * MS).await;
        }
    }

    async fn operate(&self, until: Instant, rng: &mut StdRng) {
        while Instant::now() < until {
            let entity = *Address::all().choose(rng).unwrap();
            if self.shared.record().phase == Phase::Faults && rng.random_bool(0.4) {
                self.outrank(entity).await;
            } else {
                self.send(entity, rng).await;
            }
            sleep(rng.random_range(0..2000) * MS).await;
        }
    }

    /// The erasure of another key of its shard. The owner does not know of that, so its next commit must be refused as a whole.
    async fn outrank(&self, entity: Address) {
        let Ok(shards) = self.admin.by_shard(entity.kind(), vec![entity.key.into()]).await else { return };
        let lease = shards.keys().next().unwrap();
        let _ = self.admin.erase(entity.kind(), lease, &["nobody".into()]).await;
    }

    /// No hint tells the owner of such a message, so its search must find it.
    async fn send(&self, to: Address, rng: &mut StdRng) {
        let id = self.shared.record().next_id();
        let json = serde_json::to_string(&Msg::Item(Item { id, padding: String::new() })).unwrap();
        let letter = Letter { from: None, to, id, sent_at: now() };
        if !is_postgres() || rng.random() {
            let is_sent = self.admin.send(to.kind(), to.key, &json).await.is_ok();
            return self.letters.borrow_mut().push((letter, is_sent));
        }
        let form = ["text", "json", "jsonb"].choose(rng).unwrap();
        let send = format!("SELECT @send('{}', '{}', '{json}'::{form})", to.kind(), to.key);
        if rng.random_bool(0.7) {
            sql(&["BEGIN", &send, "COMMIT"]).unwrap();
            self.letters.borrow_mut().push((letter, true));
        } else {
            sql(&["BEGIN", &send, "ROLLBACK"]).unwrap();
        }
    }

    /// Brings a model up to date. Returns how many entries were new.
    async fn follow(&self, model: &mut Model) -> Result<usize, BoxError> {
        let storage = &self.cluster.storage;
        let Address { side, key } = model.entity;
        let history =
            if side == 0 { storage.history::<Agenda<0>>(key) } else { storage.history::<Agenda<1>>(key) };
        let entries = history.after::<usize>(model.sequence, 1000).await?;
        entries.iter().for_each(|entry| model.apply(entry, &self.shared.record().attempts));
        Ok(entries.len())
    }

    /// Compares a model with the tables, unless a turn is committed while they are read.
    async fn audit(&self, model: &mut Model) -> Result<(), BoxError> {
        self.follow(model).await?;
        let stored = self.admin.entity(model.entity.kind(), model.entity.key, 100).await?;
        if self.follow(model).await? > 0 {
            return Err(format!("{:?} is still busy", model.entity).into());
        }
        model.compare(&stored);
        Ok(())
    }

    async fn check_idle(&self, models: &mut Models) -> Result<(), BoxError> {
        if count("@message WHERE name IS NULL") > 0 {
            return Err("messages wait".into());
        }
        for model in models.values_mut() {
            self.audit(model).await?;
            model.check_idle()?;
        }
        let names = models.values().map(|model| model.names.len()).sum();
        until_count(Duration::ZERO, "I24, I25", "@message", names).await;
        Ok(())
    }

    fn check_calls(&self, models: &Models) {
        let committed: Vec<_> = models.values().flat_map(|model| &model.calls).collect();
        for (number, result) in &*self.calls.borrow() {
            let attempts: Vec<_> =
                committed.iter().filter(|call| call.0 == *number).map(|call| call.1).collect();
            let is_right = match result {
                Ok(attempt) => attempts == [*attempt],
                Err(error) => attempts.len() <= error.is_unknown().into(),
            };
            assert!(
                is_right,
                "I14, I15: the call {number} has ended with {result:?}, and committed are {attempts:?}"
            );
        }
    }

    fn check_letters(&self, models: &Models) {
        for receiver in models.values() {
            for sender in models.values() {
                receiver.check_received(Some(sender.entity), sender.sent.iter().copied());
            }
            let letters = self.letters.borrow();
            let has_arrived = |id| receiver.received.iter().any(|(letter, _)| letter.id == id);
            let sent = letters.iter().filter(|(letter, is_sent)| *is_sent || has_arrived(letter.id));
            receiver.check_received(None, sent.map(|(letter, _)| *letter));
        }
    }

    fn check_tasks(&self, models: &Models) {
        for (id, run) in &self.shared.record().runs {
            let is_committed = models[&run.entity].tasks.contains(id);
            assert!(
                is_committed,
                "I22: the task {id} has run at {:?}, where no committed turn has started it",
                run.entity
            );
        }
    }
}
