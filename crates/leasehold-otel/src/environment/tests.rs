use super::*;

fn route(environment: fn(&str) -> Option<String>, signal: Signal) -> (Protocol, String) {
    let route = Environment::new(environment).route(signal, None, None, &mut Vec::new()).unwrap();
    (route.protocol, route.endpoint)
}

#[test]
fn nothing_said_means_a_collector_on_this_host() {
    let environment = Environment::new(|_| None);
    assert!(!environment.is_disabled() && environment.exports_traces(&mut Vec::new()));
    assert_eq!(
        environment.metric_exporters(&mut Vec::new()).unwrap(),
        MetricExporters { otlp: true, prometheus: None }
    );
    assert_eq!(route(|_| None, Signal::Traces), (Protocol::Http, "http://localhost:4318/v1/traces".into()));
}

#[test]
fn the_common_endpoint_gets_a_path_and_a_signals_own_is_taken_as_it_is() {
    let common = |name: &str| (name == "OTEL_EXPORTER_OTLP_ENDPOINT").then(|| "https://c:1/x/".to_owned());
    assert_eq!(route(common, Signal::Metrics).1, "https://c:1/x/v1/metrics");
    let own = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" => Some("http://c/spans".to_owned()),
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some("http://d".to_owned()),
        _ => None,
    };
    assert_eq!(route(own, Signal::Traces).1, "http://c/spans");
    assert_eq!(route(own, Signal::Metrics).1, "http://d/v1/metrics");
}

#[test]
fn the_port_of_grpc_means_grpc_unless_a_protocol_is_named() {
    let port = |name: &str| (name == "OTEL_EXPORTER_OTLP_ENDPOINT").then(|| "http://c:4317".to_owned());
    assert_eq!(route(port, Signal::Traces), (Protocol::Grpc, "http://c:4317".into()));
    let named = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some("http://c:4317".to_owned()),
        "OTEL_EXPORTER_OTLP_PROTOCOL" => Some("http/protobuf".to_owned()),
        _ => None,
    };
    assert_eq!(route(named, Signal::Traces), (Protocol::Http, "http://c:4317/v1/traces".into()));
}

#[test]
fn an_endpoint_that_is_none_is_refused_without_being_shown() {
    for bad in ["hunter2@collector:4317", "ftp://hunter2@c", "http://", "hunter2 🦀", "http:///hunter2"] {
        let refused =
            Environment::new(|_| None).route(Signal::Traces, Some(bad), None, &mut Vec::new()).unwrap_err();
        assert!(!format!("{refused} {refused:?}").contains("hunter2"), "{refused}");
    }
}

#[test]
fn exporters_are_chosen_by_name_and_an_unknown_name_is_ignored() {
    let prometheus = Environment::new(|name| match name {
        "OTEL_METRICS_EXPORTER" => Some("otlp, prometheus".to_owned()),
        "OTEL_EXPORTER_PROMETHEUS_HOST" => Some("127.0.0.1".to_owned()),
        "OTEL_EXPORTER_PROMETHEUS_PORT" => Some("9000".to_owned()),
        _ => None,
    });
    assert_eq!(
        prometheus.metric_exporters(&mut Vec::new()).unwrap(),
        MetricExporters { otlp: true, prometheus: Some("127.0.0.1:9000".parse().unwrap()) }
    );
    let none = Environment::new(|name| name.ends_with("_EXPORTER").then(|| "none".to_owned()));
    assert!(!none.exports_traces(&mut Vec::new()));
    assert_eq!(
        none.metric_exporters(&mut Vec::new()).unwrap(),
        MetricExporters { otlp: false, prometheus: None }
    );
    let zipkin = Environment::new(|name| name.ends_with("_EXPORTER").then(|| "zipkin".to_owned()));
    let mut ignored = Vec::new();
    assert!(zipkin.exports_traces(&mut ignored));
    assert_eq!(ignored, ["`zipkin` in OTEL_TRACES_EXPORTER is ignored; supported values are otlp, none"]);
}

#[test]
fn only_grpc_takes_an_endpoint_without_a_scheme_and_is_encrypted_unless_told_otherwise() {
    let bare = |name: &str| match name {
        "OTEL_EXPORTER_OTLP_ENDPOINT" => Some("c:4317".to_owned()),
        "OTEL_EXPORTER_OTLP_METRICS_INSECURE" => Some("True".to_owned()),
        _ => None,
    };
    assert_eq!(route(bare, Signal::Traces), (Protocol::Grpc, "https://c:4317".into()));
    assert_eq!(route(bare, Signal::Metrics), (Protocol::Grpc, "http://c:4317".into()));
    let with =
        |endpoint| Environment::new(bare).route(Signal::Metrics, Some(endpoint), None, &mut Vec::new());
    assert!(with("https://c:4317").unwrap().tls.is_some(), "the scheme decides");
    assert!(with("c:4318").is_err());
}

#[test]
fn a_timeout_of_zero_is_no_limit() {
    let zero = Environment::new(|name| (name == "OTEL_EXPORTER_OTLP_TIMEOUT").then(|| "0".to_owned()));
    let timeout = zero.route(Signal::Traces, None, None, &mut Vec::new()).unwrap().timeout;
    assert!(timeout > Duration::from_hours(24), "{timeout:?}");
}
