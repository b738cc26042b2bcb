//! What the parser of a request body needs of its object and its fields.

use serde::de::{Deserialize, MapAccess};
use serde_json::value::RawValue;

use crate::json::scalars::{Any, Int, Seconds, Text};
use crate::names::Mistake;

/// An object in a request body. Declared with [`json_object!`](crate::json_object).
pub trait Object {
    /// The misspelled field names, at most one for each field.
    fn mistakes(&self) -> &[Mistake];
}

/// A type that a field of an object can have.
pub trait Member<'de>: Deserialize<'de> {
    /// Reads the value. `null` becomes `None`.
    ///
    /// # Errors
    /// The value has another type.
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<Self>, A::Error> {
        map.next_value()
    }
}

impl<'de> Member<'de> for Text<'de> {}
impl Member<'_> for Int {}
impl Member<'_> for Seconds {}
impl Member<'_> for f64 {}
impl Member<'_> for bool {}
impl<'de> Member<'de> for &'de RawValue {}

impl<'de> Member<'de> for Any<'de> {
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<Self>, A::Error> {
        map.next_value().map(Some)
    }
}
