use super::{Home, MARK, SECRET, TLS};
use leasehold_testkit::etcd::{Etcd, Flavour};

#[tokio::test]
#[ignore = "needs etcd"]
async fn the_settings_of_etcdctl_work() {
    let server = Etcd::new().tls().password(SECRET).start().await.unwrap();
    let (home, host) = (Home::of(server.dir()), format!("localhost:{}", server.addr().port()));
    let address = format!("etcds://app@{host}?{TLS}&password_file=~/secret");
    home.suite(&address, "");
    home.uses_a_proxy(&address, "", server.addr());

    let client = "ETCDCTL_CERT=~/client.pem ETCDCTL_KEY=~/client.key";
    let usual = format!("{client} ETCDCTL_CACERT=~/ca.pem ETCDCTL_USER=app:{SECRET}");
    let unchecked = format!(
        "{client} ETCDCTL_ENDPOINTS={host} ETCDCTL_INSECURE_SKIP_TLS_VERIFY=true ETCDCTL_USER=app ETCDCTL_PASSWORD={SECRET}"
    );
    for variables in [&format!("{usual} ETCDCTL_ENDPOINTS=https://{}", server.addr()), &unchecked] {
        let get =
            ["get", "--prefix", "--keys-only", "leasehold/", "--dial-timeout=30s", "--command-timeout=30s"];
        assert!(home.control(Flavour::default().program("etcdctl"), &get, variables).contains(MARK));
        home.reaches("etcd://", &variables.replace(' ', "\r "));
        home.reaches(&format!("etcds://{host}"), variables);
    }
    home.reaches(&format!("etcd://https://{host}"), &usual);
    home.reaches(&address, "ETCDCTL_USER=other:wrong ETCDCTL_CACERT=~/none");
    home.says(
        &format!("etcds://{host}?{TLS}"),
        &format!("{usual} ETCDCTL_ENDPOINTS=elsewhere"),
        69,
        "denied access",
    );
    home.says(&format!("etcds://{host}"), &format!("{usual}2"), 69, "denied access");
    home.says(&format!("etcds://{host}"), "ETCDCTL_CACERT=~/none", 64, "ETCDCTL_CACERT");
    home.says(&format!("etcd://{host}"), "", 69, "");
    home.says("etcd://", "ETCDCTL_DISCOVERY_SRV=x", 64, "ETCDCTL_DISCOVERY_SRV");

    server.ctl(&["role", "grant-permission", "--prefix", "app", "read", "leasehold/"]);
    home.finds("etcd://", &unchecked, 69, &["not-measured", "unverified-server"]);
}
