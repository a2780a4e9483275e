//! Paths, the clock and exclusion between processes on Windows.

use crate::support::{AHEAD, counted_request, fresh, home, lease, open, release, request, won};
use leasehold_core::{Acquire, BootClock, Clock, LeaseStore};
use leasehold_sqlite::SqliteStore;
use leasehold_testkit::steps::poll;
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

const STORE_VARIABLE: &str = "LEASEHOLD_PART_FILE";
const TURNS: u64 = 25;

fn start(role: &str, path: &Path) -> Child {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture", role]).env(STORE_VARIABLE, path).stdout(Stdio::null());
    command.spawn().unwrap()
}

fn read_number(path: &Path) -> u64 {
    fs::read_to_string(path.with_extension("txt")).unwrap().parse().unwrap()
}

fn write_number(path: &Path, number: u64) {
    fs::write(path.with_extension("txt"), number.to_string()).unwrap();
}

#[tokio::test]
async fn each_spelling_of_a_path_names_the_same_store() {
    let (dir, _) = home();
    let path = dir.path().join(r"new földer\leases.db");
    let store = open(&path).await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    let path = path.to_str().unwrap();
    for address in [
        path.to_owned(),
        format!(r"\\?\{path}"),
        format!("sqlite:{path}?busy_timeout=30s"),
        format!(r"sqlite:\\?\{path}?busy_timeout=30s"),
        format!("sqlite:\u{202a}{path}"),
        format!("sqlite:{}", path.to_uppercase()),
        format!("sqlite:///{}", path.replace('\\', "/")),
    ] {
        let other = SqliteStore::open(&address).await.unwrap();
        assert_eq!(other.inspect(&lease("feed")).await.unwrap().claim(), Some(&claim), "{address}");
    }
}

#[tokio::test]
async fn a_hard_link_is_the_only_finding() {
    let (dir, path, store) = fresh().await;
    fs::hard_link(path, dir.path().join("link.db")).unwrap();
    let codes: Vec<_> = store.diagnose().await.unwrap().iter().map(|finding| finding.code).collect();
    assert_eq!(codes, ["hard-link"]);
}

#[tokio::test]
async fn processes_that_never_meet_share_the_clock_and_the_boot() {
    let (_dir, path) = home();
    let before = BootClock.now().as_nanos();
    assert!(start("role_of_holder", &path).wait().unwrap().success());
    assert!((before..=BootClock.now().as_nanos()).contains(&read_number(&path)));
    assert!(open(&path).await.inspect(&lease("feed")).await.unwrap().claim().is_some());
}

#[tokio::test]
#[ignore = "another test starts it"]
async fn role_of_holder() {
    let Some(path) = env::var_os(STORE_VARIABLE).map(PathBuf::from) else { return };
    write_number(&path, BootClock.now().as_nanos());
    let _ = won(open(&path).await.acquire(&request("feed", "a")).await);
}

#[test]
fn processes_that_count_under_one_lease_lose_no_update() {
    let (_dir, path) = home();
    write_number(&path, 0);
    for mut child in [(); 4].map(|()| start("role_of_counter", &path)) {
        assert!(child.wait().unwrap().success());
    }
    assert_eq!(read_number(&path), 4 * TURNS);
}

#[tokio::test]
#[ignore = "another test starts it"]
async fn role_of_counter() {
    let Some(path) = env::var_os(STORE_VARIABLE).map(PathBuf::from) else { return };
    let store = open(&path).await;
    let name = format!("process-{}", std::process::id());
    for _ in 0..TURNS {
        let acquire = async || match store.acquire(&counted_request("counter", &name)).await {
            Acquire::Granted(granted) => Some(granted.claim),
            Acquire::Refused(error) => panic!("{error}"),
            _ => None,
        };
        let claim = poll("the lease", acquire).await;
        let count = read_number(&path) + 1;
        assert_eq!(claim.fence.get(), AHEAD + count, "each term sees the work of all earlier ones");
        write_number(&path, count);
        release(&store, &claim).await;
    }
}

#[test]
fn a_path_that_would_name_another_file_is_refused() {
    for (path, reason) in [
        (r"%LOCALAPPDATA%\app\leases.db", "variable"),
        (r"C:\data\leases.db;Version=3", "connection string"),
        (r"C:\data\", "directory"),
        ("C:dataleases.db", "backslash"),
        ("/c/data/leases.db", "as a drive"),
    ] {
        let error = leasehold_sqlite::Config::parse(&format!("sqlite:{path}")).unwrap_err().to_string();
        assert!(error.contains(reason), "{path}: {error}");
    }
}
