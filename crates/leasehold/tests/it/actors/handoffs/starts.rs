//! Successors whose actor starts slowly, or not at all.

use super::super::clockwork::Tick;
use super::super::stage::{Lines, MS, SECOND, Stage, leads};
use super::player::{Player, player, to};
use leasehold::{
    BoxError, Election, Notice, Stopped, Term, WorkEnd, Worker,
    handoff::{Ending, Handover, Vacated},
    observe::{Happening, WorkerOutcome},
};
use leasehold_core::Verb;
use leasehold_testkit::Fault;
use ractor::{Actor, ActorRef};
use std::time::Duration;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Start {
    Works,
    NotMade,
    Fails,
    Panics,
    FailsAfterwards,
}

struct Slow(Duration, Start);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Slow {
    type Msg = Tick;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Tick>, (): ()) -> Result<(), BoxError> {
        sleep(self.0).await;
        assert!(self.1 != Start::Panics, "planned");
        if self.1 == Start::Fails { Err("planned".into()) } else { Ok(()) }
    }

    async fn post_start(&self, _: ActorRef<Tick>, (): &mut ()) -> Result<(), BoxError> {
        if self.1 == Start::FailsAfterwards { Err("planned".into()) } else { Ok(()) }
    }

    async fn handle(
        &self,
        me: ActorRef<Tick>,
        Tick::Told(notice): Tick,
        (): &mut (),
    ) -> Result<(), BoxError> {
        if matches!(notice, Notice::Quiesce { .. }) {
            me.stop(None);
        }
        Ok(())
    }
}

impl Worker for Slow {
    fn notice(notice: Notice) -> Tick {
        Tick::Told(notice)
    }
}

/// `a` leads, and reports what each of its terms inherits. `b` starts as it is told.
struct Pair {
    players: [Player; 2],
    elections: [Election; 2],
    inherited: mpsc::UnboundedReceiver<(Option<Vec<u8>>, WorkEnd)>,
}

impl Pair {
    async fn new(takes: Duration, start: Start) -> Self {
        let stage = Stage::new();
        let (a, b) = (player(&stage, "a").await, player(&stage, "b").await);
        let (sender, mut inherited) = mpsc::unbounded_channel();
        let first = a.node.election("l").lead(move |term: Term| {
            let _ =
                sender.send((term.inherited().map(|note| note.bytes().to_vec()), term.predecessor().work()));
            async move {
                term.quiescing().await;
                term.leave_note(*b"41")
            }
        });
        let first = first.await.unwrap();
        inherited.recv().await;
        let second = b.node.election("l").lead_actor(move |_| {
            assert!(start != Start::NotMade, "planned");
            (Slow(takes, start), ())
        });
        let second = second.await.unwrap();
        sleep(SECOND).await;
        Self { players: [a, b], elections: [first, second], inherited }
    }

    async fn hand_off(&self) -> Handover {
        self.elections[0].hand_off(to("b"), 30 * SECOND, "testing").await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_never_started_passes_its_note_on_and_the_handoff_is_not_done() {
    for takes in [Duration::ZERO, 20 * SECOND] {
        for (start, words) in [
            (Start::NotMade, "the closure that makes the worker panicked: planned"),
            (Start::Fails, "planned"),
            (Start::Panics, "`pre_start` panicked: planned"),
            (Start::FailsAfterwards, "planned"),
        ] {
            let mut pair = Pair::new(takes, start).await;
            assert_eq!(pair.hand_off().await.ending, Ending::Released(Vacated::NotStarted), "{start:?}");
            assert_eq!(pair.inherited.recv().await, Some((Some(b"41".into()), WorkEnd::Failed)), "{start:?}");
            let is_reported = |what: &Happening| {
                matches!(what, Happening::WorkerEnded {
                    outcome: WorkerOutcome::NotStarted(why) | WorkerOutcome::Failed(why)
                } if **why == *words)
            };
            let b = &pair.players[1];
            assert!(b.log.first(is_reported).is_some(), "{start:?}: {:?}", b.log.all());
            assert!(!b.steps().contains(&"assumed a".to_owned()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_record_shows_a_failed_start_if_its_message_is_lost() {
    let pair = Pair::new(10 * MS, Start::Fails).await;
    pair.players[1].faults.next(Verb::Send, [Fault::None, Fault::LoseRequest]);
    assert_eq!(pair.hand_off().await.ending, Ending::Released(Vacated::NotStarted));
}

#[tokio::test(start_paused = true)]
async fn the_gap_includes_a_slow_start() {
    for takes in [100 * MS, 3 * SECOND, 25 * SECOND] {
        let pair = Pair::new(takes, Start::Works).await;
        // The first report of a slow start is lost, and so is a later one.
        if takes > 10 * SECOND {
            let script = [Fault::None, Fault::LoseRequest, Fault::None, Fault::LoseRequest];
            pair.players[1].faults.next(Verb::Send, script);
        }
        let handover = pair.hand_off().await;
        assert!(matches!(handover.ending, Ending::Done { .. }), "{handover:?}");
        assert!((takes..takes + 20 * MS).contains(&handover.gap.unwrap()), "{handover:?}");
        assert!(!handover.is_start_unconfirmed());
        assert!(pair.elections[1].worker::<Slow>().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_outlasts_the_handoff_is_no_failure_and_has_no_gap() {
    let pair = Pair::new(600 * SECOND, Start::Works).await;
    let handover = pair.hand_off().await;
    assert!(matches!(handover, Handover { ending: Ending::Done { .. }, gap: None, .. }), "{handover:?}");
    assert!(handover.is_start_unconfirmed() && handover.took < 45 * SECOND, "{handover:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_start_is_logged_with_its_remedy_until_it_ends() {
    let (lines, _captured) = Lines::capture();
    let warnings = || lines.with("`max_silence`").len();
    let pair = Pair::new(25 * SECOND, Start::Works).await;
    tokio::join!(pair.hand_off(), async {
        sleep(9 * SECOND).await;
        assert_eq!(warnings(), 0);
    });
    sleep(600 * SECOND).await;
    assert_eq!(warnings(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_successor_that_goes_silent_in_its_start_is_not_done() {
    let pair = Pair::new(20 * SECOND, Start::Works).await;
    let (handover, ()) = tokio::join!(pair.hand_off(), async {
        sleep(SECOND).await;
        pair.players[1].faults.everything(&Fault::Hang);
    });
    assert_eq!(handover.ending, Ending::Released(Vacated::Silent));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_outwait_its_time_for_a_slow_successor() {
    for is_under_way in [false, true] {
        let pair = Pair::new(600 * SECOND, Start::Works).await;
        if is_under_way {
            tokio::time::timeout(SECOND, pair.hand_off()).await.unwrap_err();
        }
        let begun = Instant::now();
        assert_eq!(pair.players[0].node.shutdown(2 * SECOND).await, Stopped::Clean);
        assert!(begun.elapsed() < 2 * SECOND);
        leads(&pair.elections[1]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_is_killed_in_its_start_passes_its_note_on() {
    let Pair { elections: [first, second], mut inherited, players: _players } =
        Pair::new(600 * SECOND, Start::Works).await;
    let (handover, _) = tokio::join!(first.hand_off(to("b"), 30 * SECOND, "testing"), async {
        sleep(SECOND).await;
        second.stop(SECOND).await
    });
    assert_eq!(handover.unwrap().ending, Ending::Released(Vacated::NotStarted));
    assert_eq!(inherited.recv().await.unwrap().0, Some(b"41".into()));
}

#[tokio::test(start_paused = true)]
async fn shards_keep_their_notes_when_a_new_member_cannot_start_them() {
    let stage = Stage::new();
    let (a, b) = (player(&stage, "a").await, player(&stage, "b").await);
    let (sender, mut inherited) = mpsc::unbounded_channel();
    let of_a = a.node.shards("g", 2).lead(move |_, term: Term| {
        let _ = sender.send(term.inherited().is_some());
        async move {
            term.quiescing().await;
            term.leave_note(*b"41")
        }
    });
    let _of_a = of_a.await.unwrap();
    assert_eq!([inherited.recv().await, inherited.recv().await], [Some(false); 2]);
    let _of_b = b.node.shards("g", 2).lead_actor(|_, _| (Slow(SECOND, Start::Fails), ())).await.unwrap();
    assert_eq!(inherited.recv().await, Some(true));
    assert_eq!(a.steps().last().unwrap(), "vacated");
}
