//! The guarantees under faults, with real processes on both databases. The leases are in Redis.
//!
//! Each entity has a balance, and a list of the ids of the calls and messages that have changed it. The callers keep a journal,
//! which is compared with the rows at the end. Random faults rarely meet the moment at which a protection matters, so each
//! scenario aims its fault, and waits for a sign that it has hit. The tests in `without` remove one protection from the database,
//! and must find a violation.
//!
//! | file | what it has |
//! |---|---|
//! | `scenarios`, `transfers` | the faults that are aimed at calls, and at messages |
//! | `history` | the journal, and its checker |
//! | `callers` | the calls that fill the journal |
//! | `replica` | the entity, the process that serves it, and its traps |
//! | `fleet` | the servers and replicas of one test |
//! | `database` | both databases, with and without each protection |
//! | `relay` | holds back a request, or loses an answer |
//! | `mixed` | runs of mixed faults under load |

mod callers;
mod database;
mod fleet;
mod history;
mod mixed;
mod relay;
mod replica;
mod scenarios;
mod transfers;

/// One test for each scenario.
macro_rules! holds {
    ($engine:ident, $file:ident: $($scenario:ident),* $(,)?) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $scenario() {
            let mut fleet = super::fleet::Fleet::new(super::database::Engine::$engine, None).await;
            Box::pin(super::$file::$scenario(&mut fleet)).await;
            fleet.verify().await;
        }
    )*};
}

macro_rules! holds_on_both {
    ($engine:ident) => {
        holds!($engine, scenarios:
            a_call_that_is_killed_before_its_commit_takes_effect_once,
            a_call_that_is_killed_after_its_commit_takes_effect_once,
            a_batch_of_a_paused_owner_is_refused,
            a_former_owner_cannot_write_behind_the_read_of_its_successor,
            a_former_owner_cannot_answer_a_read,
            a_call_whose_answer_is_lost_takes_effect_once,
            a_first_attempt_after_its_repetition_has_no_effect,
            an_outage_of_the_lease_store_loses_nothing_at_a_real_deadline,
            a_rolling_restart_fails_no_call,
            a_cutover_shuts_out_the_running_group,
        );
        holds!($engine, transfers:
            a_refused_batch_sends_nothing,
            a_refused_batch_deletes_no_message,
            a_call_that_only_sends_and_is_killed_after_its_commit_sends_once,
        );
    };
}

mod postgres {
    holds_on_both!(Postgres);
    // SQLite has no connection on which a batch could be late, or its answer lost.
    holds!(Postgres, transfers: a_late_duplicate_of_a_batch_sends_nothing);
    holds!(Postgres, scenarios:
        a_late_duplicate_of_a_batch_writes_nothing,
        a_batch_whose_answer_is_lost_is_written_once,
        a_crash_of_the_server_loses_nothing,
        a_failover_that_leaves_the_former_server_running_loses_nothing,
    );
}

mod sqlite {
    holds_on_both!(Sqlite);
    holds!(Sqlite, scenarios: a_crash_within_a_transaction_leaves_nothing_of_it);
}

/// In each scenario, the calls are numbered from 1, in their order.
mod without {
    use super::{scenarios::*, transfers::*};

    macro_rules! fails {
        ($($test:ident: $engine:ident, $protection:ident, $scenario:ident => $violation:ident($call:literal);)*) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $test() {
                use super::{database::{Engine, Protection}, fleet::Fleet, history::Violation};
                let mut fleet = Fleet::new(Engine::$engine, Some(Protection::$protection)).await;
                Box::pin($scenario(&mut fleet)).await;
                let violations = fleet.violations().await;
                assert!(violations.contains(&Violation::$violation($call)), "{violations:?}");
            }
        )*};
    }

    fails! {
        the_fence_postgres_loses_a_change: Postgres, Fence, a_batch_of_a_paused_owner_is_refused => Lost(3);
        the_fence_sqlite_loses_a_change: Sqlite, Fence, a_batch_of_a_paused_owner_is_refused => Lost(3);
        the_claim_postgres_loses_a_change:
            Postgres, Claim, a_former_owner_cannot_write_behind_the_read_of_its_successor => Lost(3);
        the_claim_sqlite_loses_a_change:
            Sqlite, Claim, a_former_owner_cannot_write_behind_the_read_of_its_successor => Lost(3);
        the_sequence_number_postgres_loses_a_change:
            Postgres, Sequence, a_late_duplicate_of_a_batch_writes_nothing => Lost(3);
        receipts_postgres_doubles_a_change:
            Postgres, Receipts, a_call_that_is_killed_after_its_commit_takes_effect_once => Doubled(2);
        receipts_sqlite_doubles_a_change:
            Sqlite, Receipts, a_call_that_is_killed_after_its_commit_takes_effect_once => Doubled(2);
        the_check_of_reads_postgres_answers_from_the_past:
            Postgres, ReadCheck, a_former_owner_cannot_answer_a_read => OutOfOrder(3);
        the_check_of_loads_postgres_loses_a_change:
            Postgres, LoadCheck, a_failover_that_leaves_the_former_server_running_loses_nothing => Lost(2);
        the_atomic_send_postgres_makes_money:
            Postgres, AtomicSend, a_refused_batch_sends_nothing => Unwanted(2);
        the_atomic_send_postgres_doubles_a_deposit:
            Postgres, AtomicSend, a_late_duplicate_of_a_batch_sends_nothing => Doubled(2);
        the_atomic_delete_postgres_loses_a_deposit:
            Postgres, AtomicDelete, a_refused_batch_deletes_no_message => Lost(2);
        receipts_of_sends_postgres_doubles_a_message:
            Postgres, ReceiptsOfSends, a_call_that_only_sends_and_is_killed_after_its_commit_sends_once => Doubled(2);
        receipts_of_sends_sqlite_doubles_a_message:
            Sqlite, ReceiptsOfSends, a_call_that_only_sends_and_is_killed_after_its_commit_sends_once => Doubled(2);
    }
}
