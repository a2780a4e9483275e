//! The names of a protocol and of its requests, for spans and metrics.

use crate::Protocol;
use serde::{
    Deserialize, Deserializer,
    de::{Error, Visitor, value},
    forward_to_deserialize_any,
};
use std::fmt;

/// A type-erased description of a [`Protocol`].
#[derive(Clone, Copy)]
pub(crate) struct Descriptor {
    /// [`Protocol::NAME`], or `None` if that is empty.
    pub(crate) name: Option<&'static str>,
    pub(crate) version: u32,
    /// Returns whether the leader serves callers of the given version.
    pub(crate) accepts: fn(u32) -> bool,
    /// The variants of the request, if it is an enum. Only these are used as method names, so request data
    /// never leaks into spans or metrics.
    variants: &'static [&'static str],
}

/// The kind of a request.
#[derive(Clone, Copy)]
pub(crate) struct Method {
    protocol: Option<&'static str>,
    /// The name of the request's variant, or `None` if it is not a known variant.
    pub(crate) name: Option<&'static str>,
    /// The index of the variant, which is less than [`Descriptor::method_count`]. The last index is for
    /// unknown variants.
    pub(crate) index: usize,
}

impl Descriptor {
    pub(crate) fn of<P: Protocol>() -> Self {
        let mut variants: &[&str] = &[];
        // Serde reveals the variants of an enum only to a deserializer. This one records them and then fails,
        // so the error is expected.
        let _ = P::Request::deserialize(VariantRecorder(&mut variants));
        let name = if P::NAME.is_empty() { None } else { Some(P::NAME) };
        Self { name, version: P::VERSION, accepts: P::accepts, variants }
    }

    /// Returns the number of method indices: one for each variant, and one for unknown variants.
    pub(crate) const fn method_count(&self) -> usize {
        self.variants.len() + 1
    }

    /// Finds the variant of a request without decoding it: its JSON begins with `"Name"` or `{"Name"`.
    pub(crate) fn method(&self, json: &[u8]) -> Method {
        // Messages to entities can also be sent from SQL, whose JSON may contain white space.
        let json = json.trim_ascii_start();
        let from_quote = json.strip_prefix(b"{").unwrap_or(json).trim_ascii_start();
        let from_name = from_quote.strip_prefix(b"\"").unwrap_or_default();
        let matches_variant =
            |name: &&str| from_name.strip_prefix(name.as_bytes()).is_some_and(|end| end.starts_with(b"\""));
        let index = self.variants.iter().position(matches_variant).unwrap_or(self.variants.len());
        Method { protocol: self.name, name: self.variants.get(index).copied(), index }
    }
}

impl Method {
    /// Returns the exported name of a call's spans. `None` if the protocol has no name: the spans then keep
    /// their default names.
    pub(crate) fn span_name(self) -> Option<impl tracing::Value> {
        if self.protocol.is_some() { Some(tracing::field::display(self)) } else { None }
    }
}

/// Formats a method like `orders/Place`.
impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.protocol, self.name) {
            (Some(protocol), Some(name)) => write!(f, "{protocol}/{name}"),
            (Some(name), None) | (None, Some(name)) => f.write_str(name),
            // This is OpenTelemetry's placeholder for an unknown method.
            (None, None) => f.write_str("_OTHER"),
        }
    }
}

/// A deserializer that always fails, but records the variants of the enum that it was asked for.
struct VariantRecorder<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantRecorder<'_> {
    type Error = value::Error;

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(Error::custom("there is no value"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
