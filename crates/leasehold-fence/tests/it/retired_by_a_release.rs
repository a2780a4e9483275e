//! The marks that a release has retired stay retired, and its other marks stay in force (I1).
//!
//! `testdata/write.sh` records them.

use crate::postgres::support::{ADAPTERS, Adapter, client, server, url_of, with_roles};
use leasehold_fence::{
    Fence, FencedError, Mark, Retirement,
    postgres::{self, Identifier, install_marks},
    redis::Fenced,
    sqlite,
};
use leasehold_testkit::{redis::Redis, steps::ok};
use std::{fs, future::ready, process::Command};

const RELEASE: &str = "dcc7307";
const KEY: &str = "{orders}:last";
/// What the release has written before it retired `order/`.
const WRITTEN: [(&str, u64); 3] = [("order/1", 5), ("order/2", 9), ("other", 7)];

fn path(release: &str, file: &str) -> String {
    format!("{}/testdata/{release}/{file}", env!("CARGO_MANIFEST_DIR"))
}

fn fixture(file: &str) -> String {
    fs::read_to_string(path(RELEASE, file)).unwrap()
}

fn presented((lease, token): (&str, u64)) -> (Mark, Fence) {
    (Mark::new("orders", lease).unwrap(), Fence::new(token).unwrap())
}

async fn assert_in_force(mut write: impl AsyncFnMut(Mark, Fence) -> Result<(), FencedError>) {
    for (lease, highest) in [("order/1", 9), ("order/3", 9), ("other", 7), ("new", 1)] {
        if highest > 1 {
            let (mark, fence) = presented((lease, highest - 1));
            let late = write(mark, fence).await;
            assert!(
                matches!(&late, Err(FencedError::Stale(stale)) if stale.highest.get() == highest),
                "I1: {late:?}"
            );
        }
        let (mark, fence) = presented((lease, highest));
        write(mark, fence).await.unwrap();
    }
}

#[tokio::test]
async fn on_sqlite() {
    let mut db = rusqlite::Connection::open_in_memory().unwrap();
    db.execute_batch(&fixture("sqlite.sql")).unwrap();
    assert_in_force(async |mark, fence| sqlite::write(&mut db, &mark, fence, |_| ok(()))).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_redis() {
    let server = Redis::new().start().await.unwrap();
    for line in fixture("redis.jsonl").lines() {
        let words: Vec<String> = serde_json::from_str(line).unwrap();
        server.cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
    }
    let connection = crate::redis::connect(&server.url()).await;
    assert_in_force(async |mark, fence| Fenced::new(connection.clone(), mark).set(fence, KEY, 1).await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn on_postgres_with_its_functions_and_with_ours() {
    let server = server().await;
    let (app, keeper) = (url_of(&server, "app"), url_of(&server, "keeper"));
    for (adapter, installs) in ADAPTERS.iter().flat_map(|adapter| [(adapter, false), (adapter, true)]) {
        with_roles(&server).sql(&format!(
            "DROP SCHEMA leasehold CASCADE; GRANT CREATE ON DATABASE postgres TO keeper; SET ROLE keeper; {};
             RESET ROLE; REVOKE CREATE ON DATABASE postgres FROM keeper",
            fixture("postgres.sql")
        ));
        if installs {
            install_marks(&mut client(&keeper).await, &Identifier::new("leasehold").unwrap()).await.unwrap();
        }
        assert_in_force(async |mark, fence| adapter.write(&app, &mark, fence, ready(())).await).await;
    }
}

#[tokio::test]
#[ignore = "a process that `testdata/write.sh` starts"]
async fn role_of_recorder() {
    /// The commands that make the keys again.
    const KEYS: &str = "local lines = {}
        for _, key in ipairs(redis.call('KEYS', '*')) do
          lines[#lines + 1] = cjson.encode({'SET', key, redis.call('GET', key)})
        end
        table.sort(lines)
        return table.concat(lines, '\\n')";
    if !leasehold_testkit::process::is_role("retired_by_a_release::role_of_recorder") {
        return;
    }
    let release = std::env::var("RELEASE").unwrap();
    let (dir, redis) = (tempfile::tempdir().unwrap(), Redis::new().start().await.unwrap());
    let (file, server) = (dir.path().join("marks.db"), server().await);
    let mut db = rusqlite::Connection::open(&file).unwrap();
    let mut connection = crate::redis::connect(&redis.url()).await;
    let keeper = url_of(with_roles(&server), "keeper");
    for (mark, fence) in WRITTEN.map(presented) {
        sqlite::write(&mut db, &mark, fence, |_| ok(())).unwrap();
        Adapter::Tokio.write(&keeper, &mark, fence, ready(())).await.unwrap();
        Fenced::new(connection.clone(), mark).set(fence, KEY, 1).await.unwrap();
    }
    let (marks, resource) = (Retirement::of("order/").unwrap(), presented(WRITTEN[0]).0.resource);
    assert_eq!(sqlite::retire(&mut db, &marks).unwrap(), 2);
    assert_eq!(postgres::retire(&mut client(&keeper).await, &marks).await.unwrap(), 2);
    assert_eq!(leasehold_fence::redis::retire(&mut connection, &resource, &marks).await.unwrap(), 2);

    let write = |file, text: &str| {
        // Without comments, and without the commands of psql.
        let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with(['-', '\\']));
        fs::write(path(&release, file), lines.flat_map(|line| [line, "\n"]).collect::<String>()).unwrap();
    };
    let dump = |command: &mut Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    write("sqlite.sql", &dump(Command::new("sqlite3").arg(file).arg(".dump")));
    let options = ["--schema=leasehold", "--inserts", "--no-owner"];
    write("postgres.sql", &dump(Command::new("pg_dump").arg(server.url()).args(options)));
    let keys: String = redis::cmd("EVAL").arg(KEYS).arg(0).query_async(&mut connection).await.unwrap();
    write("redis.jsonl", &keys);
}
