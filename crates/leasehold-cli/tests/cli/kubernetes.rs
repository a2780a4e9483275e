//! The program on the leases of a Kubernetes cluster.

use crate::{
    launch::{block_on, on, output},
    site::{SECRET, Site},
};
use leasehold_testkit::kube_apiserver::KubeApiServer;
use std::fs;

/// A credential plugin that is slow, until the file `hurry` exists. Only a refusal ends a wrong token.
const PLUGIN: &str = r#"
    cd "${0%/*}"; token=$(cat secret) life=40
    if [ -e hurry ]; then life=4; else sleep 2.5; fi
    [ "$token" = wrong ] && life=9999
    echo "{\"status\": {\"token\": \"$token\", \"expirationTimestamp\": \"$(date -u -d "$life sec" +%FT%TZ)\"}}""#;

pub fn start() -> (Site, KubeApiServer) {
    let server = block_on(KubeApiServer::start()).unwrap();
    let exec = "exec: { apiVersion: client.authentication.k8s.io/v1, command: sh, args: [DIR/plugin] }";
    let config = fs::read_to_string(server.kubeconfig(server.addr(), SECRET)).unwrap();
    let config =
        config.replace(&server.addr().to_string(), "ADDR").replace(&format!("token: \"{SECRET}\""), exec);
    let site = Site::new("kubernetes:default?kubeconfig=CONFIG", server.addr()).with_config(config);
    fs::write(site.path("plugin"), PLUGIN).unwrap();
    (site, server)
}

pub fn a_token_is_in_no_output(server: &KubeApiServer) {
    let job = ["run", "secret", "--", "true"];
    let (code, out, err) = output(on(&server.url(), &job).env("RUST_LOG", "trace"));
    assert!(code == 0 && !out.contains("canary") && !err.contains("canary"), "{code} {out} {err}");
    let nobody = server.kubeconfig(server.addr(), "canary-of-nobody");
    let address = format!("kubernetes:?kubeconfig={}", nobody.display());
    let (code, out, err) = output(&mut on(&address, &job));
    assert!(code != 0 && err.contains("denied access"), "{code} {err}");
    assert!(
        !out.contains("canary") && !err.replace("canary-of-nobody.yaml", "").contains("canary"),
        "{out}{err}"
    );
}
