//! Lists in request bodies. An item can take a hundred times the memory of its text, so their number is limited while
//! they are read. The routes have lower limits.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::object::Member;
use crate::json::scalars::Text;
use crate::json::wrong_type::unexpected_string;

/// Maximum number of items in a list, with those of the lists inside them.
pub const ITEMS_MAX: usize = 25_000;

/// Begins the parser's error for a longer list.
const TOO_LONG: &str = "a list is too long";

/// Returns whether the parser has stopped at a list of more than [`ITEMS_MAX`] items.
pub fn is_too_long(error: &serde_json::Error) -> bool {
    error.to_string().starts_with(TOO_LONG)
}

/// A type that the items of a list can have.
pub trait Item {
    /// Returns the number of items in the lists that this one contains.
    fn inner_items(&self) -> usize {
        0
    }
}

impl Item for Text<'_> {}
impl Item for &RawValue {}

impl<'de, T: Item + Deserialize<'de>> Member<'de> for Vec<T> {
    fn read<A: MapAccess<'de>>(map: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(map.next_value::<Option<List<T>>>()?.map(|list| list.0))
    }
}

struct List<T>(Vec<T>);

impl<'de, T: Item + Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Item + Deserialize<'de>> Visitor<'de> for ListVisitor<T> {
    type Value = List<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<List<T>, E> {
        Err(unexpected_string(text, &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<List<T>, A::Error> {
        let (mut items, mut count) = (Vec::new(), 0);
        while let Some(item) = sequence.next_element::<T>()? {
            count += 1 + item.inner_items();
            if count > ITEMS_MAX {
                return Err(A::Error::custom(TOO_LONG));
            }
            items.push(item);
        }
        Ok(List(items))
    }
}
