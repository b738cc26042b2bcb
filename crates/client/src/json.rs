//! Writes payloads and results as JSON, and refuses those that would arrive changed.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::Error;
use serde_json::value::{RawValue, to_raw_value};

/// Serializes `value`. Refuses NaN and infinity, for which `serde_json` writes `null`.
pub(crate) fn write(value: &(impl Serialize + ?Sized)) -> Result<Box<RawValue>, Error> {
    let json = to_raw_value(value)?;
    if json.get().contains("null") {
        value.serialize(FiniteCheck)?;
    }
    Ok(json)
}

/// Visits a value and fails at the first number that is not finite.
struct FiniteCheck;

/// Defines methods of [`Serializer`] that accept their arguments and return `$value`.
macro_rules! accept {
    ($value:expr => $type:ty: $($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$type, Error> {
            Ok($value)
        })*
    };
}

/// Defines methods of [`Serializer`] that check the value in a wrapper.
macro_rules! unwrap {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* value: &T) -> Result<(), Error> {
            value.serialize(self)
        })*
    };
}

/// Implements a trait for compound values, whose methods check each part.
macro_rules! compound {
    ($name:ident: $($method:ident($($argument:ty),*))*) => {
        impl ser::$name for FiniteCheck {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $argument,)* part: &T) -> Result<(), Error> {
                part.serialize(FiniteCheck)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    };
}

type Name = &'static str;

impl Serializer for FiniteCheck {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        if number.is_finite() { Ok(()) } else { Err(Error::custom(format!("JSON cannot hold the number {number}"))) }
    }

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.serialize_f64(number.into())
    }

    accept! { () => ():
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(Name) serialize_unit_variant(Name, u32, Name)
    }

    accept! { FiniteCheck => FiniteCheck:
        serialize_seq(Option<usize>) serialize_map(Option<usize>)
        serialize_tuple(usize) serialize_tuple_struct(Name, usize) serialize_tuple_variant(Name, u32, Name, usize)
        serialize_struct(Name, usize) serialize_struct_variant(Name, u32, Name, usize)
    }

    unwrap! { serialize_some() serialize_newtype_struct(Name) serialize_newtype_variant(Name, u32, Name) }
}

compound! { SerializeSeq: serialize_element() }
compound! { SerializeTuple: serialize_element() }
compound! { SerializeTupleStruct: serialize_field() }
compound! { SerializeTupleVariant: serialize_field() }
compound! { SerializeMap: serialize_key() serialize_value() }
compound! { SerializeStruct: serialize_field(Name) }
compound! { SerializeStructVariant: serialize_field(Name) }

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Serialize)]
    enum Shape {
        Circle { radius: Option<f32> },
    }

    #[test]
    fn numbers_that_json_lacks_are_refused_at_any_depth() {
        let nested = |radius| write(&BTreeMap::from([("shapes", vec![(u128::MAX, Shape::Circle { radius })])]));
        assert!(nested(None).unwrap().get().ends_with(r#"{"Circle":{"radius":null}}]]}"#));
        assert_eq!(nested(Some(f32::NEG_INFINITY)).unwrap_err().to_string(), "JSON cannot hold the number -inf");
        assert!(write(&f64::NAN).is_err());
        assert_eq!(write(RawValue::NULL).unwrap().get(), "null");
    }
}
