//! The program on the leases of a Kubernetes cluster.

use crate::{anywhere, launch::output};
use leasehold_testkit::kube_apiserver::KubeApiServer;

#[test]
#[ignore = "needs Kubernetes"]
fn run_status_release_and_fence_check_work_as_on_any_store() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(KubeApiServer::start()).unwrap();
    anywhere::run_status_release_and_fence_check_work_as_on_any_store(&server.url());
}

#[test]
#[ignore = "needs Kubernetes"]
fn a_token_is_in_no_output_and_a_run_in_which_nothing_was_wrong_writes_nothing() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(KubeApiServer::start()).unwrap();
    let job = ["run", "job", "--", "true"];
    assert_eq!(output(&mut anywhere::on(&server.url(), &job)), (0, String::new(), String::new()));
    let (code, out, err) = output(anywhere::on(&server.url(), &job).env("RUST_LOG", "trace"));
    assert!(code == 0 && !out.contains("canary") && !err.contains("canary"), "{code} {out} {err}");
    let nobody = server.kubeconfig(server.addr(), "canary-of-nobody");
    let address = format!("kubernetes:?kubeconfig={}", nobody.display());
    let (code, out, err) = output(&mut anywhere::on(&address, &job));
    assert!(code != 0 && err.contains("denied access"), "{code} {err}");
    assert!(
        !out.contains("canary") && !err.replace("canary-of-nobody.yaml", "").contains("canary"),
        "{out}{err}"
    );
}
