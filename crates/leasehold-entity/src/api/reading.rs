//! Reads stored values as the user's types, and finds the fields that those types would drop.
//!
//! The `read_*` functions deserialize a row. The `dropped_of_*` functions compare the row with what the
//! program would write back, by *probing*: they read it again with single values changed. See [`dropped`].

use super::{
    dropped::{self, Dropped, Program, is_like_name},
    json::parse,
    mismatch::{Comparison, Confidence, Finding},
    refused::{ParsedRow, read_row},
};
use crate::{Entity, Task, database::State, error::with_causes};
use leasehold_runtime::extension::json;
use leasehold_service::Protocol;
use serde::{
    Serialize,
    de::{DeserializeOwned, value},
};

/// Reads a state, and upgrades it if necessary. Preserved fields that make it unreadable are left out: see
/// [`read_row`].
pub(super) fn read_state<E: Entity>(State { version, json }: &State) -> Result<ParsedRow<E>, String> {
    read_row(json, |json| read_version(*version, json)).map_err(|failure| {
        let why = match failure {
            ReadFailure::Json(error) => json::mismatch::<E>(json, &error),
            ReadFailure::Other(why) => why,
        };
        format!("the stored state, of version {version}, cannot be read: {why}")
    })
}

/// Why a state was not read. Probes fail often, and explaining an error of JSON takes further reads.
enum ReadFailure {
    Json(serde_json::Error),
    Other(String),
}

/// Deserializes a state of `version`, through [`Entity::upgrade`] if that is an older one.
fn read_version<E: Entity>(version: i64, json: &[u8]) -> Result<E, ReadFailure> {
    let newest = E::READS_UP_TO.max(E::VERSION);
    match u32::try_from(version) {
        Ok(old) if old < E::VERSION => {
            let json = str::from_utf8(json).map_err(|error| ReadFailure::Other(error.to_string()))?;
            E::upgrade(old, json).map_err(|error| ReadFailure::Other(with_causes(&*error)))
        }
        Ok(known) if known <= newest => json::parse(json).map_err(ReadFailure::Json),
        _ => Err(ReadFailure::Other(format!("this program reads versions up to {newest}"))),
    }
}

/// Returns whether the state is older than [`Entity::VERSION`].
pub(super) fn needs_upgrade<E: Entity>(stored: &State) -> bool {
    stored.version < E::VERSION.into()
}

/// Reads a message, a timer or a result. A message that was sent from SQL has no version.
pub(super) fn read_message<E: Entity>(version: Option<i64>, body: &[u8]) -> Result<E::Protocol, String> {
    if let Some(version) = version
        && !version.try_into().is_ok_and(E::Protocol::accepts)
    {
        return Err(format!(
            "the message has version {version} of the protocol, which this program does not accept"
        ));
    }
    parse(body).map_err(|why| match shown_variant::<E>(version, body) {
        Some(variant) => format!("the message cannot be read: `{variant}` is {why}"),
        None => format!("the message cannot be read: {why}"),
    })
}

pub(super) fn read_task<T: Task>(body: &[u8]) -> Result<T, String> {
    parse(body).map_err(|why| format!("the task cannot be read: {why}"))
}

/// Returns the error text for a stored task whose type this program lacks.
pub(super) fn unregistered_task(kind: &str) -> String {
    format!("this program has not registered the task `{kind}` with `Host::task`")
}

/// Returns the name of a message's variant for the log, even if this program lacks it. Returns `None` if the
/// text could be a user's value: the message is from SQL, the protocol is not an externally tagged enum, or
/// the text does not look like a name.
pub(super) fn shown_variant<E: Entity>(version: Option<i64>, body: &[u8]) -> Option<&str> {
    let variant = first_string(body).filter(|text| is_like_name(text))?;
    let is_from_program = version.is_some();
    if is_from_program && is_plain_enum::<E::Protocol>() { Some(variant) } else { None }
}

/// Returns the first string in `json`. For an externally tagged enum, that is the name of the variant.
pub(super) fn first_string(json: &[u8]) -> Option<&str> {
    // Escapes are not interpreted, so the result ends at the next quote of any kind.
    str::from_utf8(json.split(|byte| *byte == b'"').nth(1)?).ok()
}

/// Whether `T` is an externally tagged enum, which is serde's default. Serde has no API to ask that, so this
/// deserializes a string that names no variant. Only such an enum reports an unknown variant for it.
pub(super) fn is_plain_enum<T: DeserializeOwned>() -> bool {
    let read = T::deserialize(value::StrDeserializer::<value::Error>::new("\0"));
    read.is_err_and(|error| error.to_string().starts_with("unknown variant"))
}

/// Finds what `E` would drop from a stored state. `entity` was read from `stored`, and `written` is its JSON.
pub(super) fn dropped_of_state<E: Entity>(
    version: i64,
    stored: &[u8],
    entity: &E,
    written: &[u8],
) -> Comparison {
    let is_upgraded = version < E::VERSION.into();
    // A probe can make `upgrade` panic if it unwraps, and that must not abort the process.
    if is_upgraded && cfg!(panic = "abort") {
        return Comparison::default();
    }
    let program = Program {
        rewrite: &|json| serde_json::to_vec(&read_version::<E>(version, json.as_bytes()).ok()?).ok(),
        names: &|| json::names(entity),
        removed: E::REMOVED_FIELDS,
        // An `upgrade` may deliberately merge several variants into one.
        must_keep_variants: !is_upgraded,
    };
    // An `upgrade` that only tests a field for one value seems to ignore it, so its findings may be wrong.
    let confidence = if is_upgraded { Confidence::Guess } else { Confidence::Certain };
    to_comparison("state", dropped::find(stored, written, &program), confidence)
}

/// Finds what was dropped when `message` was read from `body`.
pub(super) fn dropped_of_message<E: Entity>(body: &[u8], message: &E::Protocol) -> Comparison {
    dropped_of("message", body, message, E::REMOVED_MESSAGE_FIELDS)
}

/// Finds what was dropped when `task` was read from `body`.
pub(super) fn dropped_of_task<T: Task>(body: &[u8], task: &T) -> Comparison {
    let mut comparison = dropped_of("task", body, task, T::REMOVED_FIELDS);
    // Qualify each name with the task's kind, because different tasks may have fields of the same name.
    for finding in &mut comparison.findings {
        finding.name = format!("{}.{}", T::KIND, finding.name);
        finding.description += &format!(" `{}`", T::KIND);
    }
    for blank in &mut comparison.blanks {
        blank.path = format!("{}.{}", T::KIND, blank.path);
    }
    comparison
}

/// Finds what was dropped when `value` was read from `saved`.
pub(super) fn dropped_of_checkpoint<T: Serialize + DeserializeOwned>(saved: &[u8], value: &T) -> Comparison {
    dropped_of("checkpoint", saved, value, &[])
}

/// Finds what was dropped when `value` was read from `json`. `row_label`, such as `message`, describes the
/// row in the findings, and `removed` lists the fields that are dropped on purpose. A fallback to
/// `#[serde(other)]` is not reported, because the user's code receives that variant and can handle it.
fn dropped_of<T: Serialize + DeserializeOwned>(
    row_label: &'static str,
    json: &[u8],
    value: &T,
    removed: &[&str],
) -> Comparison {
    let Ok(written) = serde_json::to_vec(value) else { return Comparison::default() };
    let program = Program {
        rewrite: &|json| serde_json::to_vec(&json::parse::<T>(json.as_bytes()).ok()?).ok(),
        names: &|| json::names(value),
        removed,
        must_keep_variants: false,
    };
    to_comparison(row_label, dropped::find(json, &written, &program), Confidence::Certain)
}

/// Turns each dropped field and variant into a [`Finding`].
fn to_comparison(row_label: &'static str, dropped: Dropped, field_confidence: Confidence) -> Comparison {
    let Dropped { fields, variants, blanks, has_removed } = dropped;

    let field_findings = fields.into_iter().map(|path| Finding::dropped(row_label, path, field_confidence));
    // A deserializer that shortens or rounds a string looks like `#[serde(other)]`, so these are always
    // guesses.
    let variant_findings =
        variants.into_iter().map(|path| Finding::dropped(row_label, path, Confidence::Guess));
    Comparison { findings: field_findings.chain(variant_findings).collect(), blanks, has_removed }
}
