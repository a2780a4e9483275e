//! Parses and evaluates label selectors, for the lists and watches of the fake Kubernetes API server.

use super::refusal::{ApiResult, Refusal};
use serde_json::Value;

/// A label selector. It matches an object that meets all its requirements.
#[derive(Debug, Clone, Default)]
pub(super) struct Selector {
    /// Each requirement, with the key of the label that it applies to.
    requirements: Vec<(String, Requirement)>,
}

#[derive(Debug, Clone)]
enum Requirement {
    In(Vec<String>),
    /// Also matches an object without the label.
    NotIn(Vec<String>),
    Exists,
    DoesNotExist,
}

impl Selector {
    /// Parses a selector such as `app=web,tier in (a, b),!canary`. An empty one matches every object.
    pub(super) fn parse(text: &str) -> ApiResult<Self> {
        // Split only at commas outside parentheses. Those inside separate the values of one requirement.
        let mut paren_depth = 0;
        let parts = text.split(|c: char| {
            match c {
                '(' => paren_depth += 1,
                ')' => paren_depth -= 1,
                _ => {}
            }
            c == ',' && paren_depth == 0
        });

        let mut requirements = Vec::new();
        for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
            let Some(requirement) = parse_requirement(part) else {
                return Err(Refusal::bad_request(format!("unable to parse requirement: {text}")));
            };
            requirements.push(requirement);
        }
        Ok(Self { requirements })
    }

    pub(super) fn selects(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.requirements.iter().all(|(key, requirement)| match (requirement, labels[key].as_str()) {
            (Requirement::In(values), Some(value)) => values.iter().any(|listed| listed == value),
            (Requirement::NotIn(values), Some(value)) => values.iter().all(|listed| listed != value),
            (Requirement::Exists, value) => value.is_some(),
            (Requirement::DoesNotExist, value) => value.is_none(),
            (Requirement::In(_), None) => false,
            (Requirement::NotIn(_), None) => true,
        })
    }
}

/// Returns the key of a label and the requirement on it, or `None` if a set of values lacks its parentheses.
fn parse_requirement(text: &str) -> Option<(String, Requirement)> {
    let parse_set = |set: &str| {
        let values = set.trim().strip_prefix('(')?.strip_suffix(')')?;
        Some(values.split(',').map(|value| value.trim().to_owned()).collect())
    };
    let (key, requirement) = if let Some((key, rest)) = text.split_once(" notin ") {
        (key, Requirement::NotIn(parse_set(rest)?))
    } else if let Some((key, rest)) = text.split_once(" in ") {
        (key, Requirement::In(parse_set(rest)?))
    } else if let Some((key, value)) = text.split_once("!=") {
        (key, Requirement::NotIn(vec![value.to_owned()]))
    } else if let Some((key, value)) = text.split_once('=') {
        // `==` means the same as `=`.
        (key, Requirement::In(vec![value.trim_start_matches('=').to_owned()]))
    } else if let Some(key) = text.strip_prefix('!') {
        (key, Requirement::DoesNotExist)
    } else {
        (text, Requirement::Exists)
    };
    Some((key.trim().to_owned(), requirement))
}
