use super::{Home, MARK, SECRET, TLS};
use crate::launch::Running;
use leasehold_testkit::{needs::program, redis::Redis};

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_settings_of_other_clients_work() {
    // As ElastiCache Serverless has it.
    let redis = Redis::new()
        .config("maxmemory", "1gb")
        .config("maxmemory-policy", "volatile-lru")
        .config("rename-command", "PSUBSCRIBE ''");
    let server = redis.tls().socket().password(SECRET).start().await.unwrap();
    let (home, host) = (Home::of(server.dir()), format!("localhost:{}", server.addr().port()));
    let address = format!("rediss://{host}?{TLS}&password_file=~/secret");
    home.suite(&address, "");

    let (socket, auth) = (server.socket().unwrap().display().to_string(), format!("REDISCLI_AUTH={SECRET}"));
    let cli = |line: &str| {
        let words: Vec<_> = ["-s", &socket].into_iter().chain(line.split(' ')).collect();
        home.control(program("redis", "redis-cli"), &words, &auth)
    };
    assert!(cli("KEYS *").contains(MARK));
    home.reaches(&format!("unix://{socket}"), &format!("{auth}\r"));
    home.reaches(&format!("rediss://{SECRET}@{host}?{TLS}"), "");
    let client = "ssl_certfile=~/client.pem&ssl_keyfile=~/client.key";
    let unchecked = format!("rediss://:{SECRET}@{host}?{client}&ssl_cert_reqs=none");
    for address in [
        &format!("unix://:{SECRET}@{socket}?db=0"),
        &format!("redis+socket://{socket}?virtual_host=0&username=default&password={SECRET}"),
        &format!(
            "redis://:{SECRET}@{host}?ssl=true&{client}&ssl_ca_certs=~/ca.pem&ssl_cert_reqs=CERT_REQUIRED"
        ),
        &format!("{address}&family=0&timeout=30&protocol=3&socket_timeout=5"),
        &unchecked,
    ] {
        home.reaches(address, "REDISCLI_AUTH=wrong");
    }
    home.says(&unchecked.replace("=none", "=required"), "", 69, "unknown authority");
    home.says(&format!("redis://{host}?ssl_cert_reqs=required"), "", 64, "ssl_cert_reqs");
    assert_eq!(home.finds(&unchecked, "", 0, &["unverified-server"])["crash_witness"], true);

    let watch = Running::start(home.command(&address, "", &["watch"]));
    while !watch.line().contains(MARK) {}
    let _holder =
        Running::start(home.command(&address, "", &["run", "later", "--ttl=60s", "--", "sleep", "100"]));
    while !watch.line().contains("later") {}

    for (rights, status, code) in [
        ("resetchannels", 0, "no-channels"),
        ("-pubsub", 0, "no-crash-witness"),
        ("-@write -pubsub", 69, "not-measured"),
    ] {
        assert_eq!(
            cli(&format!("ACL SETUSER app reset on >{SECRET} allkeys allchannels +@all {rights}")),
            "OK\n"
        );
        assert_eq!(
            home.finds(&format!("unix://app@{socket}"), &auth, status, &[code])["crash_witness"],
            false
        );
    }
    cli("ACL SETUSER app -@all +@read +ping");
    let report = home.finds(&format!("unix://app@{socket}"), &auth, 69, &["unread-leases"]);
    assert!(!report.to_string().contains("damaged-leases"), "{report}");
    cli("CONFIG SET maxmemory-policy allkeys-lru");
    assert!(home.run(&address, "", &["run", MARK, "--ttl=60s", "--", "true"]).2.contains("may evict leases"));
    cli("CONFIG SET maxmemory-policy noeviction");
    cli("ACL SETUSER default nopass");
    home.reaches(&format!("unix://{socket}"), "REDISCLI_AUTH=of-another-server");
}
