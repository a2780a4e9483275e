//! What a wrapper says while it waits.

use crate::launch::{JOB, Running, Store, in_shell, output};

/// A lease that needs an operator's repair is reported, and the wait goes on by itself after the repair.
#[test]
fn a_store_that_cannot_grant_is_no_silence() {
    let store = Store::new();
    assert_eq!(output(&mut store.run(&[], "true")).0, 0);
    let change = |to: i64| {
        let rows = store.lock();
        let fence = "UPDATE entry SET value = json_set(value, '$.fence', ?1) WHERE collection = 'lease' AND name = ?2";
        rows.execute(fence, (to, JOB)).unwrap();
        rows.execute_batch("COMMIT").unwrap();
    };
    for waiting in [store.run(&[], "echo worked; kill $PPID"), store.elect(&[], "echo worked; kill $PPID")] {
        change(-1);
        let mut waiting = Running::start(in_shell("exec \"$0\" \"$@\" 2>&1", &waiting));
        let told = waiting.line();
        assert!(told.contains("not acquired") && told.contains("damaged"), "{told}");
        change(10);
        waiting.expect_line("worked");
        waiting.wait();
    }
}

#[test]
fn a_limit_lets_so_many_commands_run_and_a_killed_one_frees_its_place() {
    let store = Store::new();
    let tells = "echo $LEASEHOLD_PLACE $LEASEHOLD_NAME $LEASEHOLD_FENCE";
    let start = || {
        Running::start(store.run(&["--limit", "2", "--crash-witness"], &format!("{tells}; exec sleep 600")))
    };
    let [_first, second] = [0, 1].map(|place| {
        let holder = start();
        holder.expect_line(&format!("{place} {JOB}/place/{place} 1"));
        holder
    });
    assert_eq!(output(&mut store.run(&["--limit", "2", "--try"], tells)).0, 75);
    let third = start();
    drop(second);
    third.expect_line(&format!("1 {JOB}/place/1 2"));
    for limit in ["0", "257", "-1"] {
        assert_eq!(output(&mut store.run(&["--limit", limit], tells)).0, 64);
    }
}
