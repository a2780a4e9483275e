use super::{Home, MARK, SECRET, TLS};
use leasehold_testkit::{consul::Consul, needs::program};

#[tokio::test]
#[ignore = "needs Consul"]
async fn the_settings_of_consul_work() {
    let server = Consul::new().in_memory().tls().token(SECRET).start().await.unwrap();
    let (home, host) = (Home::of(server.dir()), format!("localhost:{}", server.addr().port()));
    let address = format!("consuls://{host}?{TLS}&token_file=~/secret");
    home.suite(&address, "");
    home.uses_a_proxy(&address, "", server.addr());

    home.write("authorities/ca.pem", home.read("ca.pem"));
    let usual = format!(
        "CONSUL_HTTP_ADDR=https://{host} CONSUL_CLIENT_CERT=~/client.pem CONSUL_CLIENT_KEY=~/client.key CONSUL_HTTP_TOKEN={SECRET}"
    );
    let unchecked = format!("{usual} CONSUL_HTTP_SSL_VERIFY=false");
    for variables in [
        &format!("{usual} CONSUL_CACERT=~/ca.pem CONSUL_HTTP_TOKEN=wrong CONSUL_HTTP_TOKEN_FILE=~/secret"),
        &format!("{usual} CONSUL_CAPATH=~/authorities CONSUL_HTTP_ADDR={host} CONSUL_HTTP_SSL=true"),
        &unchecked,
    ] {
        let get = ["kv", "get", "-keys", "leasehold/lease/"];
        assert!(home.control(program("consul", "consul"), &get, variables).contains(MARK));
        home.reaches("consul://", &variables.replace(' ', "\r "));
        home.reaches(&format!("consuls://{host}?dc=dc1"), variables);
    }
    home.says(&address, "CONSUL_TLS_SERVER_NAME=other", 69, "another host name");
    home.reaches(&address, "CONSUL_TLS_SERVER_NAME=other CONSUL_HTTP_ADDR=elsewhere:1");
    for file in ["/dev/null", "~/none"] {
        home.says(
            "consul://",
            &format!("{unchecked} CONSUL_HTTP_TOKEN_FILE={file}"),
            0,
            "CONSUL_HTTP_TOKEN_FILE",
        );
    }
    // Only Consul Enterprise has namespaces, so the refusal shows that one was asked for.
    home.says("consul://", &format!("{unchecked} CONSUL_NAMESPACE=team"), 64, "use a prefix");
    home.says(&address, "CONSUL_NAMESPACE=team", 0, "CONSUL_NAMESPACE");
    home.says("consul://", &format!("{unchecked} CONSUL_PARTITION=team"), 64, "CONSUL_PARTITION");
    home.says("consul://", "CONSUL_HTTP_ADDR=unix://~/socket", 64, "CONSUL_HTTP_ADDR");
    home.says(&format!("consuls://{host}?ca=~/ca.pem"), "", 69, "certificate");
    home.says(&format!("consul://{host}"), "", 64, "write consuls://");

    server.ctl(&["acl", "policy", "create", "-name=read", r#"-rules=key_prefix "" { policy = "read" }"#]);
    server.ctl(&["acl", "token", "update", "-id=anonymous", "-policy-name=read"]);
    home.finds(
        "consul://",
        &format!("{unchecked} CONSUL_HTTP_TOKEN="),
        69,
        &["not-measured", "blind", "unverified-server"],
    );
}
