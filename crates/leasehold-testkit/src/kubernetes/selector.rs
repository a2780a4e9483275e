//! Label selectors of lists and watches.

use super::refusal::{Answer, Refusal};
use serde_json::Value;

/// Requirements that all must hold.
#[derive(Debug, Clone, Default)]
pub(super) struct Selector(Vec<(String, Requirement)>);

#[derive(Debug, Clone)]
enum Requirement {
    OneOf(Vec<String>),
    /// An object without the label fits as well.
    NoneOf(Vec<String>),
    Some,
    None,
}

impl Selector {
    pub(super) fn parse(text: &str) -> Answer<Self> {
        // A comma between parentheses separates values.
        let mut depth = 0;
        let parts = text.split(|c: char| {
            depth += i32::from(c == '(') - i32::from(c == ')');
            c == ',' && depth == 0
        });
        let parts = parts.map(str::trim).filter(|part| !part.is_empty());
        parts
            .map(requirement)
            .collect::<Option<_>>()
            .map(Self)
            .ok_or_else(|| Refusal::bad_request(format!("unable to parse requirement: {text}")))
    }

    pub(super) fn selects(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.0.iter().all(|(name, needs)| match (needs, labels[name].as_str()) {
            (Requirement::OneOf(values), Some(value)) => values.iter().any(|one| one == value),
            (Requirement::NoneOf(values), Some(value)) => values.iter().all(|one| one != value),
            (Requirement::Some, value) => value.is_some(),
            (Requirement::None, value) => value.is_none(),
            (Requirement::OneOf(_), None) => false,
            (Requirement::NoneOf(_), None) => true,
        })
    }
}

fn requirement(text: &str) -> Option<(String, Requirement)> {
    let values = |text: &str| {
        let values = text.trim().strip_prefix('(')?.strip_suffix(')')?;
        Some(values.split(',').map(|value| value.trim().to_owned()).collect())
    };
    let (name, needs) = if let Some((name, rest)) = text.split_once(" notin ") {
        (name, Requirement::NoneOf(values(rest)?))
    } else if let Some((name, rest)) = text.split_once(" in ") {
        (name, Requirement::OneOf(values(rest)?))
    } else if let Some((name, value)) = text.split_once("!=") {
        (name, Requirement::NoneOf(vec![value.to_owned()]))
    } else if let Some((name, value)) = text.split_once('=') {
        (name, Requirement::OneOf(vec![value.trim_start_matches('=').to_owned()]))
    } else if let Some(name) = text.strip_prefix('!') {
        (name, Requirement::None)
    } else {
        (text, Requirement::Some)
    };
    Some((name.trim().to_owned(), needs))
}
