//! The received data, as plain values.

use opentelemetry_proto::tonic::{
    collector::{metrics::v1::ExportMetricsServiceRequest, trace::v1::ExportTraceServiceRequest},
    common::v1::{KeyValue, any_value::Value},
    metrics::v1::{metric::Data, number_data_point},
    trace::v1::status::StatusCode,
};
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

/// Attributes or labels, their values as text.
pub type Attributes = BTreeMap<String, String>;

/// A span. Identifiers are in hex, as in a `traceparent`.
#[derive(Debug, Clone, PartialEq)]
pub struct Span {
    /// Its name.
    pub name: String,
    /// The trace it belongs to.
    pub trace: String,
    /// Itself.
    pub id: String,
    /// The id of its parent; empty for a root.
    pub parent: String,
    /// The spans it links to: trace and span.
    pub links: Vec<(String, String)>,
    /// Its attributes.
    pub attributes: Attributes,
    /// The attributes of the resource that sent it.
    pub resource: Attributes,
    /// When it began.
    pub began: SystemTime,
    /// When it ended.
    pub ended: SystemTime,
    /// The error message, if its status is an error.
    pub error: Option<String>,
}

/// The latest point of one series.
#[derive(Debug, Clone, PartialEq)]
pub struct Point {
    /// The metric.
    pub name: String,
    /// Its unit.
    pub unit: String,
    /// The labels.
    pub labels: Attributes,
    /// The value. For a histogram, this is the sum.
    pub value: f64,
    /// The number of values in a histogram.
    pub count: u64,
    /// The bucket bounds of a histogram.
    pub bounds: Vec<f64>,
    /// The instance that sent it.
    pub instance: String,
}

impl Point {
    pub(super) fn is_same_series(&self, other: &Self) -> bool {
        self.name == other.name && self.labels == other.labels && self.instance == other.instance
    }
}

pub(super) fn spans(request: ExportTraceServiceRequest) -> Vec<Span> {
    let mut spans = Vec::new();
    for of_resource in request.resource_spans {
        let resource = attributes(of_resource.resource.unwrap_or_default().attributes);
        for span in of_resource.scope_spans.into_iter().flat_map(|scope| scope.spans) {
            let failed = span.status.filter(|status| status.code == StatusCode::Error as i32);
            spans.push(Span {
                name: span.name,
                trace: hex(&span.trace_id),
                id: hex(&span.span_id),
                parent: hex(&span.parent_span_id),
                links: span.links.iter().map(|link| (hex(&link.trace_id), hex(&link.span_id))).collect(),
                attributes: attributes(span.attributes),
                resource: resource.clone(),
                began: at(span.start_time_unix_nano),
                ended: at(span.end_time_unix_nano),
                error: failed.map(|status| status.message),
            });
        }
    }
    spans
}

pub(super) fn points(request: ExportMetricsServiceRequest) -> Vec<Point> {
    let mut points = Vec::new();
    for of_resource in request.resource_metrics {
        let resource = attributes(of_resource.resource.unwrap_or_default().attributes);
        let instance = resource.get("service.instance.id").cloned().unwrap_or_default();
        for metric in of_resource.scope_metrics.into_iter().flat_map(|scope| scope.metrics) {
            let (name, unit) = (metric.name, metric.unit);
            let mut point = |labels, value, count, bounds| {
                let (name, unit, instance) = (name.clone(), unit.clone(), instance.clone());
                let labels = attributes(labels);
                points.push(Point { name, unit, labels, value, count, bounds, instance });
            };
            let numbers = match metric.data {
                Some(Data::Gauge(gauge)) => gauge.data_points,
                Some(Data::Sum(sum)) => sum.data_points,
                Some(Data::Histogram(histogram)) => {
                    for one in histogram.data_points {
                        point(one.attributes, one.sum.unwrap_or_default(), one.count, one.explicit_bounds);
                    }
                    continue;
                }
                _ => continue,
            };
            for one in numbers {
                let value = match one.value {
                    Some(number_data_point::Value::AsDouble(value)) => value,
                    Some(number_data_point::Value::AsInt(value)) => value as f64,
                    None => continue,
                };
                point(one.attributes, value, 0, Vec::new());
            }
        }
    }
    points
}

fn attributes(all: Vec<KeyValue>) -> Attributes {
    let text = |value: Option<Value>| match value {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::DoubleValue(number)) => number.to_string(),
        Some(Value::BoolValue(truth)) => truth.to_string(),
        other => format!("{other:?}"),
    };
    all.into_iter().map(|one| (one.key, text(one.value.and_then(|value| value.value)))).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn at(nanos: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(nanos)
}
