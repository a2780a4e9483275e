//! A serializer that finds two things which JSON does not show: `Some` values that are written as `null`, and
//! which object keys are the names of fields or variants.

use serde::{Serialize, Serializer, ser};
use serde_json::Error;
use std::{collections::BTreeSet, fmt::Display};

/// The name of a type, a field or a variant, as serde passes it.
type Name = &'static str;
/// Whether JSON writes a value as `null`.
type IsNull = bool;

/// Counts the `Some` values within `value` that are written as `null`: `Some(None)`, `Some(())`,
/// `Some(f64::NAN)` and the like.
pub(super) fn null_options(value: &impl Serialize) -> usize {
    inspect(value, |_| {})
}

/// Collects the names of the fields and variants in `value`, which JSON cannot tell from the keys of maps.
/// Serde writes a struct that has `flatten` as a map, so the names of its fields are missing.
/// Unit variants are left out too, because they are written as strings.
pub(super) fn names(value: &impl Serialize) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    inspect(value, |name| {
        names.insert(name);
    });
    names
}

/// Visits `value`, and calls `on_name` for each name of a field or of a variant with data. Returns the number
/// of `Some` values that are written as `null`.
fn inspect(value: &impl Serialize, on_name: impl FnMut(Name)) -> usize {
    let mut inspector = Inspector { null_options: 0, on_name };
    // The error is ignored here, because writing the JSON reports it.
    let _ = value.serialize(&mut inspector);
    inspector.null_options
}

/// A serializer that writes nothing. Each method returns whether its value is `null` in JSON.
struct Inspector<F> {
    /// How many `Some` values so far are written as `null`.
    null_options: usize,
    on_name: F,
}

/// Defines serializer methods whose result does not depend on their arguments.
macro_rules! constant_methods {
    (is_null = $is_null:expr; $($method:ident($($type:ty),*)),*) => {$(
        fn $method(self $(, _: $type)*) -> Result<IsNull, Error> {
            Ok($is_null)
        }
    )*};
}

/// Defines the serializer methods that begin a compound value.
macro_rules! begin_compound_methods {
    ($($method:ident($($type:ty),*)),*) => {$(
        fn $method(self $(, _: $type)*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

impl<F: FnMut(Name)> Serializer for &mut Inspector<F> {
    type Ok = IsNull;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    constant_methods!(is_null = true; serialize_none(), serialize_unit(), serialize_unit_struct(Name));
    constant_methods!(
        is_null = false;
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_unit_variant(Name, u32, Name)
    );
    begin_compound_methods!(
        serialize_seq(Option<usize>),
        serialize_tuple(usize),
        serialize_map(Option<usize>),
        serialize_tuple_struct(Name, usize),
        serialize_struct(Name, usize)
    );

    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Self, Error> {
        (self.on_name)(variant);
        Ok(self)
    }

    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Self, Error> {
        (self.on_name)(variant);
        Ok(self)
    }

    fn serialize_f32(self, value: f32) -> Result<IsNull, Error> {
        Ok(!value.is_finite())
    }

    fn serialize_f64(self, value: f64) -> Result<IsNull, Error> {
        Ok(!value.is_finite())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<IsNull, Error> {
        let is_null = value.serialize(&mut *self)?;
        self.null_options += usize::from(is_null);
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<IsNull, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<IsNull, Error> {
        (self.on_name)(variant);
        value.serialize(self)?;
        // The variant is written as an object, even if its content is `null`.
        Ok(false)
    }

    /// Overridden to avoid formatting the value: a string is never `null`.
    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<IsNull, Error> {
        Ok(false)
    }
}

/// Implements serde's traits for compound values, by visiting each element or field.
/// A method listed with `(name)` also takes the field's name, and passes it to `on_name`.
macro_rules! impl_compound_traits {
    ($($trait:ident: $($method:ident($($name:ident)?)),+);*) => {$(
        impl<F: FnMut(Name)> ser::$trait for &mut Inspector<F> {
            type Ok = IsNull;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? part: &T) -> Result<(), Error> {
                $((self.on_name)($name);)?
                part.serialize(&mut **self).map(drop)
            })+

            constant_methods!(is_null = false; end());
        }
    )*};
}

impl_compound_traits!(
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name);
    SerializeStructVariant: serialize_field(name)
);
