//! The imitation of Kubernetes gives the answers that were recorded from an API server 1.20.
#![cfg(feature = "kubernetes")]

use leasehold_testkit::kubernetes::KubernetesServer;
use serde_json::Value;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

/// The status of an answer, and its body.
fn ask(server: SocketAddr, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut connection = TcpStream::connect(server).unwrap();
    let (token, length) = (KubernetesServer::TOKEN, body.len());
    write!(
        connection,
        "{method} {path} HTTP/1.0\r\nHost: x\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[test]
fn requests_are_answered_as_by_a_real_server() {
    let server = KubernetesServer::start().unwrap();
    let modified = "Operation cannot be fulfilled on leases.coordination.k8s.io \"feed\": the object has been modified; please \
                    apply your changes to the latest version and try again";
    for (method, path, body, code, reason, message) in [
        ("POST", "", r#"{"metadata":{"name":"feed"},"spec":{"holderIdentity":""}}"#, 201, "", ""),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"feed"}}"#,
            409,
            "AlreadyExists",
            "leases.coordination.k8s.io \"feed\" already exists",
        ),
        ("POST", "?dryRun=All", r#"{"metadata":{"name":"pretended"}}"#, 201, "", ""),
        ("GET", "/pretended", "", 404, "NotFound", "leases.coordination.k8s.io \"pretended\" not found"),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"Feed_"}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"Feed_\" is invalid: metadata.name",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"\" is invalid: metadata.name: Required value",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b","resourceVersion":"5"}}"#,
            500,
            "",
            "resourceVersion should not be set",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b"},"spec":{"leaseDurationSeconds":0}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"b\" is invalid: spec.leaseDurationSeconds: Invalid value: 0: must be greater than 0",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b"},"spec":{"leaseTransitions":-1}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"b\" is invalid: spec.leaseTransitions: Invalid value: -1: must to greater or equal than 0",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b"},"spec":{"renewTime":"2020-01-01T00:00:00Z"}}"#,
            400,
            "BadRequest",
            "Lease in version \"v1\" cannot be handled as a Lease",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b","labels":{"a":"c/"}}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"b\" is invalid: metadata.labels",
        ),
        (
            "POST",
            "",
            r#"{"metadata":{"name":"b","annotations":{"a b":""}}}"#,
            422,
            "Invalid",
            "Lease.coordination.k8s.io \"b\" is invalid: metadata.annotations",
        ),
        (
            "PUT",
            "/feed",
            r#"{"metadata":{"name":"feed"}}"#,
            422,
            "Invalid",
            "leases.coordination.k8s.io \"feed\" is invalid: metadata.resourceVersion: Invalid value: 0x0: must be specified for an update",
        ),
        ("PUT", "/feed", r#"{"metadata":{"name":"feed","resourceVersion":"77"}}"#, 409, "Conflict", modified),
        (
            "PUT",
            "/feed",
            r#"{"metadata":{"name":"other","resourceVersion":"77"}}"#,
            400,
            "BadRequest",
            "the name of the object (other) does not match the name on the URL (feed)",
        ),
        (
            "PUT",
            "/gone",
            r#"{"metadata":{"name":"gone","resourceVersion":"77","uid":"xx"}}"#,
            409,
            "Conflict",
            "Operation cannot be fulfilled on leases.coordination.k8s.io \"gone\": StorageError: invalid object, Code: 4, Key: \
             /registry/leases/default/gone, ResourceVersion: 0, AdditionalErrorMsg: Precondition failed: UID in precondition: xx, UID \
             in object meta: ",
        ),
        // An update that names only a version creates a missing object.
        ("PUT", "/gone", r#"{"metadata":{"name":"gone","resourceVersion":"77"}}"#, 201, "", ""),
        (
            "DELETE",
            "/feed",
            r#"{"preconditions":{"uid":"xx"}}"#,
            409,
            "Conflict",
            "Operation cannot be fulfilled on Lease.coordination.k8s.io \"feed\": the UID in the precondition (xx) does not match",
        ),
        (
            "DELETE",
            "/feed",
            r#"{"preconditions":{"resourceVersion":"77"}}"#,
            409,
            "Conflict",
            "Operation cannot be fulfilled on Lease.coordination.k8s.io \"feed\": the ResourceVersion in the precondition (77) does not",
        ),
        ("DELETE", "/feed", "", 200, "", ""),
        ("DELETE", "/feed", "", 404, "NotFound", "leases.coordination.k8s.io \"feed\" not found"),
        ("GET", "?labelSelector=a+in+(b", "", 400, "BadRequest", "unable to parse requirement"),
    ] {
        let (status, answer) = ask(server.addr(), method, &format!("{LEASES}{path}"), body);
        let answer: Value = serde_json::from_str(&answer).unwrap();
        let is_so = |field: &str, is: &str| answer[field].as_str().unwrap_or_default().starts_with(is);
        assert!(
            status == code && is_so("reason", reason) && is_so("message", message),
            "{method} {path} {body}: {answer}"
        );
    }
    let nowhere = LEASES.replace("default", "nowhere");
    let (status, answer) = ask(server.addr(), "POST", &nowhere, r#"{"metadata":{"name":"b"}}"#);
    assert!(status == 404 && answer.contains(r#"namespaces \"nowhere\" not found"#), "{answer}");
}

#[test]
fn a_watch_tells_what_happened_since_and_up_to_where() {
    let server = KubernetesServer::start().unwrap();
    let put = |method, path: &str, labels: &str, version: &str| {
        let body =
            format!(r#"{{"metadata":{{"name":"a","labels":{{{labels}}},"resourceVersion":"{version}"}}}}"#);
        let (status, answer) = ask(server.addr(), method, &format!("{LEASES}{path}"), &body);
        assert!(status < 300, "{answer}");
    };
    put("POST", "", r#""a":"b""#, "");
    put("PUT", "/a", r#""a":"b","c":"d""#, "1");
    // The same again is no change.
    put("PUT", "/a", r#""a":"b","c":"d""#, "2");
    put("PUT", "/a", r#""a":"x""#, "2");
    let watch = |since: u64| {
        let path = format!(
            "{LEASES}?watch=true&resourceVersion={since}&timeoutSeconds=1&allowWatchBookmarks=true&labelSelector=a%3Db"
        );
        let (status, lines) = ask(server.addr(), "GET", &path, "");
        assert_eq!(status, 200);
        let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let told = |event: Value| {
            let version = event["object"]["metadata"]["resourceVersion"].as_str().map(str::to_owned);
            (
                event["type"].as_str().unwrap().to_owned(),
                version.unwrap_or_else(|| event["object"]["code"].to_string()),
            )
        };
        events.map(told).map(|(event, version)| format!("{event} {version}")).collect::<Vec<_>>()
    };
    assert_eq!(watch(0), ["ADDED 1", "MODIFIED 2", "DELETED 3", "BOOKMARK 3"]);
    assert_eq!(watch(2), ["DELETED 3", "BOOKMARK 3"]);
    server.forget_history();
    assert_eq!(watch(2), ["ERROR 410"]);
}
