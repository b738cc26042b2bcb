//! What the parser of a request body needs of its object and its fields.

use serde::de::{Deserialize, Error, MapAccess, Unexpected};
use serde_json::value::RawValue;

use crate::json::scalars::{Any, Int, Seconds, Text};
use crate::json::wrong_type::unexpected_string;
use crate::names::Mistake;

/// Maximum number of members of an object, with the unknown ones. The search for a misspelling is slow.
const MEMBERS_MAX: usize = 1_000;

/// Counts a member of an object.
///
/// # Errors
/// The object has too many.
pub fn count_member<E: Error>(members: &mut usize) -> Result<(), E> {
    *members += 1;
    if *members > MEMBERS_MAX {
        Err(E::custom(format!("an object has more than {MEMBERS_MAX} members")))
    } else {
        Ok(())
    }
}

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
impl<'de> Member<'de> for &'de RawValue {}

impl<'de> Member<'de> for Any<'de> {
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<Self>, A::Error> {
        map.next_value().map(Some)
    }
}

impl<'de> Member<'de> for f64 {
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<f64>, A::Error> {
        read_scalar(map, "a number")
    }
}

impl<'de> Member<'de> for bool {
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<bool>, A::Error> {
        read_scalar(map, "a boolean")
    }
}

/// Reads a type whose own parser would repeat a whole string in its error.
fn read_scalar<'de, A: MapAccess<'de>, T: Deserialize<'de>>(
    map: &mut A,
    expected: &str,
) -> Result<Option<T>, A::Error> {
    let json = map.next_value::<&RawValue>()?.get();
    match json.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
        Some(text) => Err(unexpected_string(text, &expected)),
        None => serde_json::from_str(json)
            .map_err(|_| A::Error::invalid_type(Unexpected::Other("another value"), &expected)),
    }
}
