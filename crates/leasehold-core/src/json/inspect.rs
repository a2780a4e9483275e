//! A serializer that finds what a value's JSON does not show: each `null` that stands for something else, what
//! serde will not read again, and which keys are the names of fields or variants.

use serde::{
    Serialize, Serializer,
    ser::{self, Error as _},
};
use serde_json::Error;
use std::{
    any::type_name,
    collections::BTreeSet,
    fmt::{self, Display},
};

/// The name of a type, a field or a variant, as serde passes it.
type Name = &'static str;

/// What [`inspect`] has found in a value.
#[derive(Debug, Default)]
pub struct Inspection {
    /// How many `Some` values, and floats that are not finite, are written as `null`.
    lossy_nulls: usize,
    first_lossy_null: Option<Place>,
    /// The most arrays and objects that are within each other.
    pub(super) depth: usize,
    /// serde buffers the fields of an enum with a tag, and its buffer has no 128-bit integers, and only strings
    /// as keys.
    pub(super) unreadable_under_tag: Option<Place>,
}

/// The innermost field around a part of a value.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Place(Option<Name>);

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(field) => write!(f, "its field `{field}`"),
            None => f.write_str("it"),
        }
    }
}

impl Inspection {
    /// Returns whether JSON writes `null` for something that is not `None` or a unit.
    #[must_use]
    pub const fn has_lossy_nulls(&self) -> bool {
        self.lossy_nulls > 0
    }

    /// Checks the value that was read from the JSON of the inspected one. A custom deserializer may have
    /// restored what was written as `null`.
    ///
    /// # Errors
    /// If any of that is lost.
    pub fn ensure_restored(&self, read_back: &impl Serialize) -> Result<(), Error> {
        if self.has_lossy_nulls() && inspect(read_back).lossy_nulls < self.lossy_nulls {
            return self.refuse_lossy_nulls();
        }
        Ok(())
    }

    pub(super) fn refuse_lossy_nulls(&self) -> Result<(), Error> {
        let Some(place) = self.first_lossy_null else { return Ok(()) };
        Err(Error::custom(format_args!(
            "{place} has a NaN, an infinity, or a `Some` of nothing such as `Some(None)`, which JSON would \
             change to `null`; use `None`, or an enum of your own"
        )))
    }
}

/// Visits all of `value`.
pub fn inspect<T: Serialize + ?Sized>(value: &T) -> Inspection {
    visit(value, None)
}

/// Collects the names of the fields and variants in `value`, which JSON cannot tell from the keys of maps.
/// Serde writes a struct that has `flatten` as a map, so the names of its fields are missing.
/// Unit variants are left out too, because they are written as strings.
pub fn names(value: &impl Serialize) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    visit(value, Some(&mut names));
    names
}

fn visit<T: Serialize + ?Sized>(value: &T, names: Option<&mut BTreeSet<Name>>) -> Inspection {
    let mut inspector = Inspector { found: Inspection::default(), names, scope: Scope::default() };
    // The error is ignored here, because writing the JSON reports it.
    let _ = value.serialize(&mut inspector);
    inspector.found
}

/// A serializer that writes nothing.
struct Inspector<'n> {
    found: Inspection,
    names: Option<&'n mut BTreeSet<Name>>,
    scope: Scope,
}

/// What surrounds the part that is being visited.
#[derive(Default, Clone, Copy)]
struct Scope {
    place: Place,
    depth: usize,
    is_under_tag: bool,
}

/// What JSON makes of a value.
#[derive(PartialEq)]
enum Written {
    Null,
    String,
    Other,
}

impl<'n> Inspector<'n> {
    fn on_name(&mut self, name: Name) {
        if let Some(names) = &mut self.names {
            names.insert(name);
        }
    }

    fn on_lossy_null(&mut self) -> Written {
        self.found.lossy_nulls += 1;
        self.found.first_lossy_null.get_or_insert(self.scope.place);
        Written::Null
    }

    fn on_unbufferable(&mut self) -> Written {
        if self.scope.is_under_tag {
            self.found.unreadable_under_tag.get_or_insert(self.scope.place);
        }
        Written::Other
    }

    /// Begins a value that has `levels` arrays and objects around its parts.
    fn begin(&mut self, levels: usize) -> Compound<'_, 'n> {
        let outer = self.scope;
        self.scope.depth += levels;
        self.found.depth = self.found.depth.max(self.scope.depth);
        Compound { inspector: self, outer, may_be_tag: false }
    }
}

/// Defines serializer methods whose result does not depend on their arguments.
macro_rules! constant_methods {
    ($written:expr; $($method:ident($($type:ty),*)),*) => {$(
        fn $method(self $(, _: $type)*) -> Result<Written, Error> {
            Ok($written)
        }
    )*};
}

impl<'i, 'n> Serializer for &'i mut Inspector<'n> {
    type Ok = Written;
    type Error = Error;
    type SerializeSeq = Compound<'i, 'n>;
    type SerializeTuple = Compound<'i, 'n>;
    type SerializeTupleStruct = Compound<'i, 'n>;
    type SerializeTupleVariant = Compound<'i, 'n>;
    type SerializeMap = Compound<'i, 'n>;
    type SerializeStruct = Compound<'i, 'n>;
    type SerializeStructVariant = Compound<'i, 'n>;

    constant_methods!(Written::Null; serialize_none(), serialize_unit(), serialize_unit_struct(Name));
    constant_methods!(
        Written::String;
        serialize_char(char), serialize_str(&str), serialize_unit_variant(Name, u32, Name)
    );
    constant_methods!(
        Written::Other;
        serialize_bool(bool),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64)
    );

    fn serialize_i128(self, _: i128) -> Result<Written, Error> {
        Ok(self.on_unbufferable())
    }

    fn serialize_u128(self, _: u128) -> Result<Written, Error> {
        Ok(self.on_unbufferable())
    }

    fn serialize_f32(self, value: f32) -> Result<Written, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<Written, Error> {
        Ok(if value.is_finite() { Written::Other } else { self.on_lossy_null() })
    }

    fn serialize_bytes(self, _: &[u8]) -> Result<Written, Error> {
        Ok(self.begin(1).finish())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Written, Error> {
        let written = value.serialize(&mut *self)?;
        Ok(if written == Written::Null { self.on_lossy_null() } else { written })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<Written, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<Written, Error> {
        self.on_name(variant);
        let object = self.begin(1);
        value.serialize(&mut *object.inspector)?;
        Ok(object.finish())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Compound<'i, 'n>, Error> {
        Ok(self.begin(1))
    }

    fn serialize_tuple(self, _: usize) -> Result<Compound<'i, 'n>, Error> {
        Ok(self.begin(1))
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Compound<'i, 'n>, Error> {
        Ok(self.begin(1))
    }

    /// A struct with `flatten` is a map without a length. A tag in it may be that of one flattened field.
    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'i, 'n>, Error> {
        Ok(Compound { may_be_tag: length.is_some(), ..self.begin(1) })
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Compound<'i, 'n>, Error> {
        Ok(Compound { may_be_tag: true, ..self.begin(1) })
    }

    fn serialize_tuple_variant(
        self,
        _: Name,
        _: u32,
        name: Name,
        _: usize,
    ) -> Result<Compound<'i, 'n>, Error> {
        self.on_name(name);
        Ok(self.begin(2))
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        name: Name,
        _: usize,
    ) -> Result<Compound<'i, 'n>, Error> {
        self.on_name(name);
        Ok(self.begin(2))
    }

    /// Overridden to avoid formatting the value.
    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Result<Written, Error> {
        Ok(Written::String)
    }
}

/// An array or an object that is being visited.
struct Compound<'i, 'n> {
    inspector: &'i mut Inspector<'n>,
    /// The scope to which the inspector returns afterwards.
    outer: Scope,
    /// Whether the next part is at the place of an enum's tag.
    may_be_tag: bool,
}

impl Compound<'_, '_> {
    fn visit_part<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Error> {
        // serde writes a tagged enum like a struct. But its first field is a bare `str`, which no field of a
        // struct and no value of a map can be.
        if self.may_be_tag && type_name::<T>() == type_name::<str>() {
            self.inspector.scope.is_under_tag = true;
        }
        self.may_be_tag = false;
        part.serialize(&mut *self.inspector).map(drop)
    }

    fn visit_field<T: Serialize + ?Sized>(&mut self, name: Name, part: &T) -> Result<(), Error> {
        self.inspector.on_name(name);
        self.inspector.scope.place = Place(Some(name));
        self.visit_part(part)
    }

    const fn finish(self) -> Written {
        self.inspector.scope = self.outer;
        Written::Other
    }
}

/// Implements serde's traits for compound values, by passing each element or field on.
macro_rules! impl_compound_traits {
    ($($trait:ident: $method:ident($($name:ident)?) => $visit:ident);*) => {$(
        impl ser::$trait for Compound<'_, '_> {
            type Ok = Written;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? part: &T) -> Result<(), Error> {
                self.$visit($($name,)? part)
            }

            fn end(self) -> Result<Written, Error> {
                Ok(self.finish())
            }
        }
    )*};
}

impl_compound_traits!(
    SerializeSeq: serialize_element() => visit_part;
    SerializeTuple: serialize_element() => visit_part;
    SerializeTupleStruct: serialize_field() => visit_part;
    SerializeTupleVariant: serialize_field() => visit_part;
    SerializeStruct: serialize_field(name) => visit_field;
    SerializeStructVariant: serialize_field(name) => visit_field
);

impl ser::SerializeMap for Compound<'_, '_> {
    type Ok = Written;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        if key.serialize(&mut *self.inspector)? != Written::String {
            self.inspector.on_unbufferable();
        }
        // A map that is written by hand can have bare strings as values, but a tag has one as its key too.
        self.may_be_tag &= type_name::<T>() == type_name::<str>();
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.visit_part(value)
    }

    fn end(self) -> Result<Written, Error> {
        Ok(self.finish())
    }
}
