//! Which stored values count as dropped, for each way in which serde can read a type.

use leasehold_entity::{extension::in_memory, prelude::*};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::{HashMap, HashSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::SystemTime,
};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Shapes {
    contact: Option<String>,
    line: Line,
    lines: Vec<Line>,
    by_name: HashMap<String, Line>,
    tags: HashSet<String>,
    plain: Option<Plain>,
    tagged: Vec<Tagged>,
    untagged: Option<Untagged>,
    flat: Option<Flat>,
    plan: Option<Plan>,
    #[serde(alias = "former")]
    aliased: Option<Line>,
    count: u64,
    #[serde(default = "three", skip_serializing_if = "is_three")]
    retries: u64,
    #[serde(skip_serializing)]
    legacy: u64,
    #[serde(skip_deserializing)]
    computed: HashMap<String, u64>,
    large: u128,
    /// A row that lacks it is read differently each time.
    #[serde(default = "next_number")]
    serial: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Line {
    #[serde(alias = "cost")]
    price: u64,
}

#[derive(Serialize, Deserialize)]
enum Plain {
    #[serde(alias = "Bank")]
    Card { number: u64 },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Paid { cents: u64 },
    Refunded {},
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u64),
    Line(Line),
}

#[derive(Serialize, Deserialize)]
struct Flat {
    id: u64,
    #[serde(flatten)]
    line: Line,
}

#[derive(Serialize, Deserialize)]
enum Plan {
    #[serde(alias = "Gratis")]
    Free,
    #[serde(other)]
    Unknown,
}

const fn three() -> u64 {
    3
}

const fn is_three(count: &u64) -> bool {
    *count == three()
}

fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    NEXT.fetch_add(1, Relaxed)
}

impl Entity for Shapes {
    const KIND: &str = "shapes";
    const VERSION: u32 = 3;
    const REMOVED_FIELDS: &[&str] = &["fax", "by_name.*.tax", "flat.note"];
    type Protocol = super::Msg;
    type Shared = ();

    async fn handle(&mut self, _: super::Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Version 1 is read as it is, and version 2 is converted.
    fn upgrade(version: u32, json: &str) -> Result<Self, BoxError> {
        let mut shapes: Self = serde_json::from_str(json)?;
        if version == 2 {
            let old: Value = serde_json::from_str(json)?;
            shapes.contact = old["email"].as_str().map(str::to_lowercase);
            shapes.line.price = 100 * old["euros"].as_u64().unwrap_or(0);
            shapes.count = old["visits"].as_u64().map_or(0, |visits| u64::from(visits > 100));
        }
        Ok(shapes)
    }
}

async fn mismatches_of(version: u32, json: &str) -> Vec<String> {
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH).await.unwrap();
    sql(&[&format!("INSERT INTO @state VALUES ('shapes', 'key', {version}, '{json}')")]).unwrap();
    let report = storage.check::<Shapes>().run().await.unwrap();
    assert_eq!(report.states, 1);
    assert!(!format!("{report} {report:?}").contains("secret"), "{report}");
    report.mismatches.into_iter().map(|mismatch| mismatch.name).collect()
}

#[tokio::test]
async fn a_dropped_value_is_found_in_each_shape_and_named_without_keys() {
    let cases = [
        (3, json!({ "credit": 100 }), "credit"),
        (3, json!({ "credit": { "secret": 1 } }), "credit"),
        (3, json!({ "line": { "price": 1, "tax": true } }), "line.tax"),
        (3, json!({ "lines": [{ "price": 1 }, { "price": 2, "tax": 3 }] }), "lines.*.tax"),
        (3, json!({ "by_name": { "secret": { "price": 1, "note": "secret" } } }), "by_name.*.note"),
        (3, json!({ "plain": { "Card": { "number": 1, "holder": "secret" } } }), "plain.Card.holder"),
        (
            3,
            json!({ "tagged": [{ "type": "Paid", "cents": 1 }, { "type": "Refunded", "cents": 1 }] }),
            "tagged.*.cents",
        ),
        (3, json!({ "untagged": { "price": 1, "tax": 2 } }), "untagged.tax"),
        (3, json!({ "flat": { "id": 1, "price": 2, "tax": 3 } }), "flat.tax"),
        (3, json!({ "flat": { "id": 1, "price": 2, "secret.example": 3 } }), "flat.*"),
        (3, json!({ "plan": "secret" }), "plan"),
        (3, json!({ "former": { "price": 1, "tax": 2 } }), "*.tax"),
        (3, json!({ "tags": ["a", "b", "c", "d", "e"], "credit": -1 }), "credit"),
        (3, json!({ "next_line": { "price": 0, "tax": 1 }, "days": [0, 0] }), "next_line"),
        (1, json!({ "email": "secret" }), "email"),
        (2, json!({ "email": "Secret", "phone": "secret 1" }), "phone"),
        (2, json!({ "line": "secret" }), "version 2"),
        (3, json!({ "line": "secret" }), "version 3"),
        (4, json!({}), "version 4"),
    ];
    for (version, json, expected) in cases {
        assert_eq!(mismatches_of(version, &json.to_string()).await, [expected], "{json}");
    }
    let beyond_floats = format!(r#"{{ "large": {}, "credit": 1 }}"#, u128::MAX);
    assert_eq!(mismatches_of(3, &beyond_floats).await, ["credit"]);
}

#[tokio::test]
async fn a_value_that_is_read_or_empty_or_declared_is_no_mismatch() {
    let aliased_lines = vec![json!({ "cost": 2 }); 1000];
    let cases = [
        (3, json!({ "former": { "cost": 2 }, "lines": aliased_lines })),
        (3, json!({ "plain": { "Bank": { "number": 1 } }, "plan": "Gratis" })),
        (3, json!({ "flat": { "id": 1, "cost": 1 }, "untagged": { "cost": 1 } })),
        (3, json!({ "retries": 3, "legacy": 7, "computed": { "secret": 1 } })),
        (3, json!({ "tags": ["a", "b", "c", "d"], "by_name": { "a": { "price": 1 }, "b": { "price": 1 } } })),
        (3, json!({ "email": null, "coupons": [], "note": "", "credit": 0, "limits": { "is_on": false } })),
        (3, json!({ "fax": "1", "by_name": { "line": { "price": 1, "tax": 1 } } })),
        (3, json!({ "flat": { "id": 1, "price": 1, "note": "n" } })),
        (2, json!({ "email": "Ada", "euros": 0, "visits": 500 })),
        (2, json!({ "email": "ada", "euros": 7 })),
    ];
    for (version, json) in cases {
        assert_eq!(mismatches_of(version, &json.to_string()).await, [""; 0], "{json}");
    }
}
