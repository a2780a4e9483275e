//! The JSON of users' values: what is refused, and what the error of a reader says.

use leasehold_core::internal::json::{explain, parse, to_sent, to_sent_as_same_type, to_stored};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Debug, net::Ipv4Addr};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Field<T> {
    note: String,
    inner: T,
}

fn field<T>(inner: T) -> Field<T> {
    Field { note: "secret".to_owned(), inner }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged<T> {
    Struct { id: u8, inner: T },
    Newtype(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "data")]
enum Adjacent<T> {
    Newtype(T),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Plain<T> {
    Newtype(T),
    Tuple(u8, T),
    Struct { inner: T },
}

/// Returns the refusal, after checking that there is one exactly if the value would not come back.
#[track_caller]
fn refusal_of<T: Debug + PartialEq + Serialize + DeserializeOwned>(value: &T) -> Option<String> {
    let comes_back = parse::<T>(&serde_json::to_vec(value).unwrap()).is_ok_and(|back| back == *value);
    let refusal = to_stored(value).err().map(|error| error.to_string());
    assert_eq!(refusal.is_none(), comes_back, "{value:?}: {refusal:?}");
    assert!(!format!("{refusal:?}").contains("secret"));
    refusal
}

#[test]
fn a_value_that_would_become_null_is_refused_with_its_field() {
    for refusal in [
        refusal_of(&field(f64::NAN)),
        refusal_of(&field(vec![1.0, f32::NEG_INFINITY])),
        refusal_of(&field(Some(f64::INFINITY))),
        refusal_of(&field(Some(None::<u8>))),
        refusal_of(&field((field(1), Some(())))),
        refusal_of(&Tagged::Struct { id: 1, inner: Some(Value::Null) }),
    ] {
        assert!(refusal.unwrap().starts_with("its field `inner` has a NaN"));
    }
    assert_eq!(
        refusal_of(&field((None::<Option<u8>>, Some(Some(0)), (), "null".to_owned(), f64::MAX))),
        None
    );
    assert_eq!(refusal_of(&Some(Plain::Newtype(()))), None);
}

#[test]
fn a_value_is_refused_from_the_first_depth_that_cannot_be_read() {
    let mut refusals = 0;
    for levels in 124..=129 {
        let nested = || (0..levels).fold(json!(1), |inner, _| json!([inner]));
        let variants =
            [Plain::Newtype(nested()), Plain::Tuple(1, nested()), Plain::Struct { inner: nested() }];
        refusals += variants.iter().filter_map(refusal_of).count() + refusal_of(&nested()).iter().count();
    }
    assert_eq!(refusals, 3 + 4 + 4 + 2);
}

#[test]
fn what_serde_cannot_read_under_a_tag_is_refused_only_there() {
    let by_number = || BTreeMap::from([(7_u32, 1)]);
    for refusal in [
        refusal_of(&Tagged::Struct { id: 1, inner: by_number() }),
        refusal_of(&Tagged::Struct { id: 1, inner: BTreeMap::from([(true, 1)]) }),
        refusal_of(&Tagged::Struct { id: 1, inner: 5_u128 }),
        refusal_of(&field(Tagged::Newtype(field(vec![-5_i128])))),
        refusal_of(&field(Tagged::Newtype(by_number()))),
    ] {
        assert!(refusal.unwrap().starts_with("its field `inner` has a 128-bit integer, or a map"));
    }
    let by_text = || BTreeMap::from([("7".to_owned(), BTreeMap::from([(Ipv4Addr::LOCALHOST, 1)]))]);
    assert_eq!(refusal_of(&(Tagged::Newtype(by_text()), by_number(), u128::MAX)), None);
    assert_eq!(refusal_of(&field((by_number(), u128::MAX))), None);
    assert_eq!(refusal_of(&Adjacent::Newtype((by_number(), u128::MAX))), None);
    assert_eq!(refusal_of(&Plain::Struct { inner: (by_number(), u128::MAX) }), None);

    #[derive(Serialize)]
    struct Borrowed<'a>(&'a str, u128);
    #[derive(Serialize)]
    struct Named<'a> {
        name: &'a str,
        rest: Borrowed<'a>,
    }
    to_stored(&Named { name: "ann", rest: Borrowed("bob", 1) }).unwrap();
}

#[test]
fn a_message_may_have_a_null_that_its_type_restores() {
    #[derive(Serialize, Deserialize)]
    struct Patch {
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        name: Option<Option<String>>,
    }
    fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Option<String>>, D::Error> {
        Option::deserialize(from).map(Some)
    }
    assert_eq!(to_sent_as_same_type(&Patch { name: Some(None) }).unwrap(), br#"{"name":null}"#);
    to_sent_as_same_type(&Some(None::<u8>)).unwrap_err();
    to_sent_as_same_type(&f64::NAN).unwrap_err();
    to_sent(&Some(None::<u8>)).unwrap_err();
}

#[track_caller]
fn assert_explains<T: Debug + DeserializeOwned>(json: &str, wanted: &str) {
    let error = parse::<T>(json.as_bytes()).unwrap_err();
    assert_eq!(explain::<T>(json.as_bytes(), &error), wanted, "{json}: {error}");
}

#[test]
fn an_error_has_the_path_and_what_was_expected() {
    for (inner, wanted) in [
        ("[1, null]", "at `inner[1]`: invalid type: null, expected u8"),
        ("[350.00, 350.00]", "at `inner[0]`: invalid type: floating point, expected u8"),
        (r#"[1, 2, "secret", 4]"#, "at `inner[2]`: invalid type: string, expected u8"),
        (r#"["a, expected secret"]"#, "at `inner[0]`: invalid type: string, expected u8"),
        ("[4711]", "at `inner[0]`: invalid value: integer, expected u8"),
        (r#"{"secret": 1}"#, "at `inner`: invalid type: map, expected a sequence"),
    ] {
        assert_explains::<Field<Vec<u8>>>(
            &format!(r#" {{ "note" : "secret", "inner" : {inner} }} "#),
            wanted,
        );
    }
    assert_explains::<u8>("true", "invalid type: boolean, expected u8");
    assert_explains::<Field<u8>>(r#"{"secret":1,"note":""}"#, "missing field `inner`");
    assert_explains::<Field<Field<u8>>>(
        r#"{"note":"","inner":{"inner":1}}"#,
        "at `inner`: missing field `note`",
    );
    assert_explains::<Vec<(u8, u8)>>("[[1,2],[1]]", "at `[1]`: invalid length, expected a tuple of size 2");
    assert_explains::<Plain<u8>>(
        r#"{"Struct":{"inner":"secret"}}"#,
        "at `Struct.inner`: invalid type: string, expected u8",
    );
    assert_explains::<String>(r#""\ud83d""#, "unexpected end of hex escape at line 1 column 8");
    assert_explains::<Value>(&"[".repeat(130), "recursion limit exceeded at line 1 column 128");
}

#[test]
fn an_error_has_the_path_within_tagged_enums_and_flattened_structs() {
    #[derive(Debug, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        _all: Field<u8>,
    }
    let wanted = "at `inner`: invalid type: string, expected u8";
    assert_explains::<Flat>(r#"{"note":"secret","inner":"secret"}"#, wanted);
    // `jsonb` and `json!` sort the keys, so the tag can be anywhere.
    for json in [
        r#"{"type":"Struct","id":1,"inner":"secret"}"#,
        r#"{"id":1,"inner":"secret","type":"Struct"}"#,
        r#"{"inner":"secret","type":"Struct","id":1}"#,
    ] {
        assert_explains::<Tagged<u8>>(json, wanted);
    }
    assert_explains::<Vec<Tagged<Field<u128>>>>(
        r#"[{"type":"Newtype","note":"","inner":1}]"#,
        "at `[0].inner`: u128 is not supported",
    );
    assert_explains::<Tagged<u8>>(r#"{"type":"Struct","id":1}"#, "missing field `inner`");
    assert_explains::<Tagged<u8>>(
        r#"{"id":1,"type":"secret"}"#,
        "at `type`: unknown variant, expected `Struct` or `Newtype`",
    );
}

#[test]
fn an_error_has_no_key_of_a_map_and_no_unknown_name() {
    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        #[serde(rename = "id")]
        _id: u8,
    }
    #[derive(Debug, Deserialize)]
    enum Empty {}
    #[derive(Debug, Deserialize)]
    #[serde(try_from = "BTreeMap<String, String>")]
    struct Short;
    impl TryFrom<BTreeMap<String, String>> for Short {
        type Error = String;
        fn try_from(map: BTreeMap<String, String>) -> Result<Self, String> {
            map.into_keys()
                .find(|key| key.len() > 3)
                .map_or(Ok(Self), |key| Err(format!("a, expected {key}")))
        }
    }

    let wanted = "at `*`: invalid type: null, expected u8";
    assert_explains::<BTreeMap<String, u8>>(r#"{"a":1,"secret":null}"#, wanted);
    assert_explains::<BTreeMap<u32, u8>>(r#"{"4711":null}"#, wanted);
    assert_explains::<BTreeMap<Ipv4Addr, u8>>(r#"{"10.0.0.1":null}"#, wanted);
    assert_explains::<BTreeMap<char, Value>>(
        r#"{"secret":1}"#,
        "at `*`: invalid value: string, expected a character",
    );
    assert_explains::<Tagged<BTreeMap<u32, u8>>>(
        r#"{"type":"Struct","id":1,"inner":{"4711":1}}"#,
        "at `inner.*`: invalid type: string, expected u32",
    );
    assert_explains::<Short>(r#"{"secret":"a"}"#, "at `*`: the type's own deserializer refuses it");
    assert_explains::<Strict>(r#"{"id":null}"#, "at `id`: invalid type: null, expected u8");
    assert_explains::<Strict>(r#"{"id":1,"secret":1}"#, "at `*`: unknown field, expected `id`");
    assert_explains::<Plain<u8>>(
        r#"{"secret":1}"#,
        "at `*`: unknown variant, expected one of `Newtype`, `Tuple`, `Struct`",
    );
    assert_explains::<Empty>(r#""a, expected secret""#, "unknown variant");
}

#[test]
fn a_deserializer_that_panics_in_the_search_does_not_hide_the_error() {
    #[derive(Debug, Deserialize)]
    #[serde(from = "Vec<u8>")]
    struct First;
    impl From<Vec<u8>> for First {
        fn from(list: Vec<u8>) -> Self {
            assert!(!list.is_empty());
            Self
        }
    }
    assert_explains::<Field<First>>(r#"{"inner":[null]}"#, "at `inner`: invalid type: null, expected u8");
}
