//! An operator clears each kind of trouble with the commands that the program and the runbook print.

use super::{
    on_both_databases,
    stage::{Execute, PASSWORD, Receivers, Stage, command_in, has, on_sqlite},
};
use crate::{
    launch::{block_on, eventually, exits, json_lines},
    pages::{block, section},
};
use leasehold::{
    BoxError,
    feed::{Gap, Record, Source},
    topic::Topics,
};
use leasehold_fence::redis::{Connection, Stream};
use leasehold_testkit::{redis::Redis, steps::blocking_poll};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

on_both_databases![
    a_repeated_skip_passes_one_bad_record,
    a_gap_is_skipped_and_no_rewind_passes_it_in_silence,
    a_dead_receiver_is_retried_and_skipped,
    a_projection_is_rebuilt_as_in_the_runbook,
];

fn a_repeated_skip_passes_one_bad_record(stage: &mut Stage<impl Topics<Transaction: Execute>>) {
    stage.ok("feed subscribe orders totals --start first --shards 2");
    stage.run_subscription("totals");
    assert_eq!(stage.check(), 0);
    stage.send("ann", &["a", "bad1", "bad2", "b"]);
    let list = stage.wait_for("totals is stalled in topic:orders:");
    has(
        &list,
        &[
            "totals orders stalled 2, 1 stalled",
            "(record)",
            "no template",
            "Tried on: one",
            "Only one replica",
        ],
    );
    assert_eq!(stage.check(), 1);
    let skip = command_in(&list, "Skip the record");
    for line in ["status", "status totals", "status topic/orders/totals/2"] {
        assert_eq!(command_in(&stage.ok(line), "Skip the record"), skip, "{line}");
    }
    assert!(!stage.ok("status other").contains("totals"));
    assert_eq!(json_lines(&stage.ok("status totals --json")).len(), 1, "scripts expect only the lease");
    assert_eq!(json_lines(&stage.ok("status --json")).pop().unwrap()["state"], "stalled");
    has(
        &stage.ok("doctor --for=1ms"),
        &["warning feed-stalled: The consumer totals is stalled in 1 of 2", "feed list totals"],
    );

    has(&stage.paste(&format!("{skip} --dry-run")), &["would skip 2@"]);
    assert_eq!(command_in(&stage.ok("feed list"), "Skip the record"), skip);
    has(&stage.paste(&format!("{skip} --replica ada")), &["skipped 2@", "no template"]);
    let list = stage.wait_for("feed skip totals 3@");
    has(&stage.paste(skip), &["nothing to do: it was skipped before"]);
    let next_skip = command_in(&list, "Skip the record");
    assert_eq!(command_in(&stage.ok("feed list"), "Skip the record"), next_skip);
    assert_eq!(stage.applied(), "a");

    stage.paste(next_skip);
    stage.wait_until_applied("a b");
    assert_eq!(stage.check(), 0);
    let skips = json_lines(&stage.ok("feed list totals --skipped --json"));
    assert_eq!((skips.len(), &skips[1]["by"], &skips[1]["cause"]), (2, &"ada".into(), &"record".into()));
    assert!(skips[0]["by"].as_str().unwrap().contains('@'), "{skips:?}");
    has(&stage.ok("feed list --skipped"), &["SKIPPED AT", "Z ada totals topic:orders:"]);
    has(&stage.ok("doctor --for=1ms"), &["consumers 1 findings none"]);
}

/// The numbers up to `end`, without the first `trimmed`.
#[derive(Default)]
struct Range {
    trimmed: AtomicUsize,
    end: AtomicUsize,
}

struct Numbers(Arc<Range>);

impl Source for Numbers {
    type Value = String;

    fn name(&self) -> &'static str {
        "-my numbers"
    }

    fn beginning(&self) -> Option<&str> {
        Some("0")
    }

    async fn read(&self, after: Option<&str>, limit: usize) -> Result<Vec<Record<String>>, BoxError> {
        // The tests trim before they append.
        let end = self.0.end.load(SeqCst);
        let trimmed = self.0.trimmed.load(SeqCst);
        let after = after.map_or(Ok(trimmed), str::parse)?;
        if after < trimmed {
            return Err(Gap::new("the numbers were trimmed", Some(trimmed.to_string())).into());
        }
        Ok((after + 1..=end).take(limit).map(|number| Record::new(number, number.to_string())).collect())
    }
}

fn a_gap_is_skipped_and_no_rewind_passes_it_in_silence(stage: &mut Stage<impl Topics<Transaction: Execute>>) {
    let range = Arc::new(Range { end: 2.into(), ..Range::default() });
    let source_range = range.clone();
    stage.run_ledger(move || Numbers(source_range.clone()));
    let list = stage.wait_for("(start)");
    stage.paste(command_in(&list, "Start at the oldest record"));
    stage.wait_until_applied("1 2");

    range.trimmed.store(4, SeqCst);
    range.end.store(6, SeqCst);
    let list = stage.wait_for("(gap)");
    exits(&mut stage.command("feed skip ledger 5"), 64, "is stalled at 4");
    let skip = command_in(&list, "Skip the gap");
    assert!(stage.ok("doctor --for=1ms").contains(&format!("Skip the gap: {skip}\n")));

    // A stream would accept each further trim until the pause ends.
    stage.ok("feed pause ledger");
    for line in ["feed skip ledger 4", "feed skip ledger 4 --dry-run"] {
        exits(&mut stage.command(line), 64, "`leasehold feed resume`");
    }
    let list = stage.ok("feed list");
    assert!(list.contains("End the pause before") && !list.contains("Skip the gap:"), "{list}");
    stage.paste(command_in(&list, "End the pause"));
    stage.wait_for("(gap)");
    stage.paste(skip);
    stage.wait_until_applied("1 2 5 6");

    exits(&mut stage.command("feed rewind ledger --to 2026-01-01T00:00Z"), 64, "has_timed_offsets");
    has(
        &stage.paste("leasehold feed rewind ledger --to beginning"),
        &["offset 6 -> 0", "the source was not asked"],
    );
    stage.wait_for("(gap)");
    assert_eq!(stage.applied(), "1 2 5 6");
    stage.ok("feed rewind ledger --after 5");
    stage.wait_until_applied("1 2 5 6 6");
    assert_eq!(stage.check(), 0);
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_stream_is_rewound_to_a_time_and_stalls_before_a_trim() {
    const NEW_YEAR_MS: u64 = 1_735_689_600_000;

    let redis = block_on(Redis::new().start()).unwrap();
    let connection = block_on(async { Connection::from_url(&redis.url()) }).unwrap();
    for (seconds, value) in [(0, "a"), (60, "b"), (120, "c")] {
        redis.cli(&["XADD", "payments", &format!("{}-0", NEW_YEAR_MS + seconds * 1000), "value", value]);
    }
    let mut stage = on_sqlite();
    stage.run_ledger(move || Stream::new(connection.clone(), "payments"));
    stage.wait_for("(start)");
    stage.ok("feed rewind ledger --to 2025-01-01T01:02+01:00");
    stage.wait_until_applied("c");
    assert_eq!(stage.consumer("ledger")["partitions"][0]["record_time"], "2025-01-01T00:02:00.000Z");
    has(&stage.ok("status"), &["ledger - ok 1 - read up to"]);
    stage.paste("leasehold feed rewind ledger --to '2025-01-01 00:01 UTC'");
    stage.wait_until_applied("b c c");

    let position = stage.consumer("ledger")["partitions"][0]["position"].clone();
    let ahead = format!("{}-0", jiff::Timestamp::now().as_millisecond() + 3_600_000);
    for (offset, cause) in [
        (&*ahead, "in the future"),
        ("1735689600000000-0", "in the future"),
        ("99999999999999999999-0", "no offset of payments"),
        ("yesterday", "no offset of payments"),
        ("$", "no offset of payments"),
        ("2025-01-01T00:01Z", "no offset of payments"),
        ("1735689600-0", "no offset of payments"),
    ] {
        for option in ["", "--dry-run"] {
            exits(&mut stage.command(&format!("feed rewind ledger --after {offset} {option}")), 64, cause);
        }
    }
    assert_eq!(stage.consumer("ledger")["partitions"][0]["position"], position);
    for offset in ["0", "0-0#0", "1735689660000", "1735689660000-0", "1735689660000-0#2"] {
        has(&stage.ok(&format!("feed rewind ledger --after {offset} --dry-run")), &[&format!("-> {offset}")]);
    }

    redis.cli(&["XTRIM", "payments", "MAXLEN", "1"]);
    stage.ok("feed rewind ledger --to beginning");
    stage.wait_for("(gap)");
    stage.ok("feed rewind ledger --to oldest");
    stage.wait_until_applied("b c c c");
}

fn a_dead_receiver_is_retried_and_skipped(stage: &mut Stage<impl Topics<Transaction: Execute>>) {
    const ODD_KEY: &str = "--it's\u{1b}[2J\n$(false)\n";
    let secret_key = format!("https://app:{PASSWORD}@example.com");
    let dead = vec![ODD_KEY.to_owned(), secret_key.clone()];
    let receivers = Arc::new(Mutex::new(Receivers { dead, received: Vec::new() }));
    let wait_for_calls =
        |values: &str| eventually(values, || receivers.lock().unwrap().received.join(" ") == values);
    stage.ok("feed subscribe orders relay:hooks --start next");
    stage.run_relay(&receivers);
    stage.send(ODD_KEY, &["a", "b"]);
    stage.send(&secret_key, &["c"]);
    stage.send("bob", &["d"]);
    wait_for_calls("d");
    let list = stage.wait_for("has 2 parked keys");
    has(
        &list,
        &[
            "relay:hooks orders parked 1 2",
            "Waiting records: 2",
            "no template",
            "https://app:***@example.com",
        ],
    );
    assert_eq!(stage.check(), 0, "a dead receiver is no stall");
    assert_eq!(command_in(&stage.ok("status hooks"), "Retry it now"), command_in(&list, "Retry it now"));
    has(&stage.ok("doctor --for=1ms"), &["warning parked-keys: The consumer relay:hooks has 2 parked keys"]);
    let cut = stage.ok("feed list -n 1");
    assert_eq!(cut.matches("has parked the key").count(), 1);
    assert_eq!(stage.paste(command_in(&cut, "List all")).matches("has parked the key").count(), 2);
    exits(&mut stage.command("feed unsubscribe relay:hooks"), 64, "records wait");
    exits(&mut stage.command("feed retry hooks --all"), 64, "relay:");
    has(&stage.paste("leasehold feed retry relay:hooks --key nobody"), &["no such key is parked"]);

    // Both keys have their commands, and the order of the keys is that of their failures.
    let paragraph_of = |list: &str, key: &str| {
        let mut keys = list.split("\n\n").filter(|paragraph| paragraph.contains("has parked the key"));
        keys.find(|paragraph| paragraph.lines().next().unwrap().contains(key)).unwrap_or_default().to_owned()
    };
    let of_secret_key = paragraph_of(&list, "example.com");
    let skip_secret = command_in(&of_secret_key, "Skip its record");
    has(&stage.paste(&format!("{skip_secret} --dry-run")), &["would skip"]);
    let retry_secret = command_in(&of_secret_key, "Retry it now");
    assert_eq!(stage.paste(&format!("{retry_secret} --dry-run")), "would retry 1 parked key\n");

    let of_odd_key = paragraph_of(&list, "false");
    let skip = command_in(&of_odd_key, "Skip its record");
    has(&stage.paste(&format!("{skip} --dry-run")), &["would skip"]);
    has(&stage.paste(skip), &["skipped"]);
    let list = blocking_poll("the next record is parked", || {
        Some(stage.ok("feed list")).filter(|list| list.contains("has 2 parked keys") && !list.contains(skip))
    });
    has(&stage.paste(skip), &["skipped before"]);

    receivers.lock().unwrap().dead.clear();
    assert_eq!(stage.ok("feed retry relay:hooks --all --dry-run"), "would retry 2 parked keys\n");
    assert_eq!(stage.paste(command_in(&of_odd_key, "Retry it now")), "retried 1 parked key\n");
    wait_for_calls("d b");
    has(&stage.paste(&format!("{} --dry-run", command_in(&list, "Retry all keys now"))), &["would retry"]);
    assert_eq!(stage.paste(retry_secret), "retried 1 parked key\n");
    wait_for_calls("d b c");
    stage.wait_for("relay:hooks  orders  ok");
    has(&stage.ok("feed list --skipped"), &["relay:hooks topic:orders:0/1 call -"]);
}

fn a_projection_is_rebuilt_as_in_the_runbook(stage: &mut Stage<impl Topics<Transaction: Execute>>) {
    stage.ok("feed subscribe orders totals --start first --shards 2");
    stage.run_subscription("totals");
    for key in ["a", "b", "c", "d"] {
        stage.send(key, &[key]);
    }
    stage.wait_until_applied("a b c d");
    stage.execute("UPDATE applied SET value = 'wrong'");

    let script = block(&section("runbook", "Rebuilding a projection"), "feed pause");
    let [check, pause, rewind, _empty_the_tables, resume, watch] =
        Vec::from_iter(script.lines()).try_into().unwrap();
    has(&stage.paste(check), &["would rewind totals"]);
    has(&stage.paste(pause), &["paused totals in topic:orders:0/2", "paused totals in topic:orders:1/2"]);
    has(&stage.paste(pause), &["paused already"]);
    stage.send("e", &["e"]);
    stage.paste(rewind);
    has(
        &stage.ok("status"),
        &["totals orders paused 2, 2 paused - 5 records", "End the pause: leasehold feed resume"],
    );
    has(&stage.ok("doctor --for=1ms"), &["info feed-paused: The consumer totals is paused in 2 of 2"]);
    assert_eq!(stage.check(), 0, "a pause is no stall");
    assert_eq!(stage.ok("feed trim orders --older-than 0s"), "deleted 0 records of orders\n");
    assert_eq!(stage.applied(), "wrong wrong wrong wrong");
    stage.execute("DELETE FROM applied");
    stage.paste(resume);
    stage.wait_until_caught_up("totals");
    assert_eq!(stage.applied(), "a b c d e");
    eventually("the lag is gone", || stage.paste(watch).contains(" 0 records"));

    assert_eq!(stage.ok("feed trim orders --older-than 1h"), "deleted 0 records of orders\n");
    assert_eq!(stage.ok("feed trim orders --older-than 0s --dry-run"), "would delete 4 records of orders\n");
    let trim = json_lines(&stage.ok("feed trim orders --older-than 0s --json"));
    assert_eq!(trim, [serde_json::json!({ "topic": "orders", "records": 4, "dry_run": false })]);
    exits(
        &mut stage.command("feed rewind totals --to beginning --dry-run"),
        64,
        "1 to 4 of the topic orders were trimmed",
    );
    exits(&mut stage.command("feed rewind totals --to beginning"), 64, "trimmed");
    stage.ok("feed rewind totals --to oldest");
    stage.wait_until_applied("a b c d e e");
}
