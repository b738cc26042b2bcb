//! The values that fields of bodies have: numbers, durations, texts and JSON that keeps its bytes.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::json::wrong_type::unexpected_string;

/// An integer: any JSON number with an integral value. Saturates at 64 bits, so that a range check refuses larger
/// numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Int(pub i64);

/// A duration in milliseconds. In JSON it is a number of seconds with up to three decimals. Saturates at 64 bits. Can
/// be negative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seconds(pub i64);

impl<'de> Deserialize<'de> for Int {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Int, D::Error> {
        struct IntVisitor;
        impl Visitor<'_> for IntVisitor {
            type Value = Int;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an integer")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Int, E> {
                Err(unexpected_string(text, &self))
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Int, E> {
                Ok(Int(number))
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Int, E> {
                Ok(Int(i64::try_from(number).unwrap_or(i64::MAX)))
            }
            fn visit_f64<E: Error>(self, number: f64) -> Result<Int, E> {
                if number.fract() == 0.0 { Ok(Int(number as i64)) } else { Err(E::custom("expected an integer")) }
            }
        }
        deserializer.deserialize_any(IntVisitor)
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Seconds, D::Error> {
        struct SecondsVisitor;
        impl Visitor<'_> for SecondsVisitor {
            type Value = Seconds;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number of seconds")
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Seconds, E> {
                Err(unexpected_string(text, &self))
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Seconds, E> {
                Ok(Seconds(number.saturating_mul(1000)))
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Seconds, E> {
                Ok(Seconds(i64::try_from(number).unwrap_or(i64::MAX).saturating_mul(1000)))
            }
            fn visit_f64<E: Error>(self, number: f64) -> Result<Seconds, E> {
                let ms = number * 1000.0;
                // Tolerates the rounding error of binary fractions, which is far smaller than a fourth decimal.
                if (ms - ms.round()).abs() < 1e-6 * ms.abs().max(1.0) {
                    Ok(Seconds(ms.round() as i64))
                } else {
                    Err(E::custom("expected seconds with at most three decimals"))
                }
            }
        }
        deserializer.deserialize_any(SecondsVisitor)
    }
}

impl Seconds {
    /// Converts a number of milliseconds.
    pub fn from_ms(ms: u64) -> Seconds {
        Seconds(i64::try_from(ms).unwrap_or(i64::MAX))
    }
}

impl From<Duration> for Seconds {
    fn from(length: Duration) -> Seconds {
        Seconds(i64::try_from(length.as_millis()).unwrap_or(i64::MAX))
    }
}

impl Serialize for Seconds {
    /// Writes whole seconds without decimals.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1000 {
            0 => serializer.serialize_i64(self.0 / 1000),
            _ => serializer.serialize_f64(self.0 as f64 / 1000.0),
        }
    }
}

/// Any JSON value in its original bytes, including `null`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Any<'a>(pub &'a RawValue);

impl<'de> Deserialize<'de> for Any<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Any<'de>, D::Error> {
        Deserialize::deserialize(deserializer).map(Any)
    }
}

/// Stored JSON, such as a payload or a result. A response contains it with its original bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawJson<'a>(pub &'a [u8]);

impl Serialize for RawJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value: &RawValue = serde_json::from_slice(self.0).map_err(serde::ser::Error::custom)?;
        value.serialize(serializer)
    }
}

/// A field name, borrowed unless it contains escapes.
#[derive(Debug)]
pub struct Key<'a>(pub Cow<'a, str>);

impl<'de> Deserialize<'de> for Key<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Key<'de>, D::Error> {
        Text::deserialize(deserializer).map(|text| Key(text.0))
    }
}

/// Text, borrowed unless it contains escapes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Text<'a>(pub Cow<'a, str>);

impl std::ops::Deref for Text<'_> {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Text<'a> {
        Text(text.into())
    }
}

impl<'de> Deserialize<'de> for Text<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text<'de>, D::Error> {
        struct TextVisitor;
        impl<'de> Visitor<'de> for TextVisitor {
            type Value = Text<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }
            fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Text<'de>, E> {
                Ok(Text(text.into()))
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Text<'de>, E> {
                Ok(Text(text.to_owned().into()))
            }
        }
        deserializer.deserialize_str(TextVisitor)
    }
}

/// Gives a type a schema that stands in the place of each use.
macro_rules! inline_schema {
    ($type:ty, $schema:tt) => {
        impl JsonSchema for $type {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!($schema)
            }
        }
    };
}

inline_schema!(Int, {"type": "integer"});
inline_schema!(Seconds, {"type": "number"});
inline_schema!(Text<'_>, {"type": "string"});
inline_schema!(Any<'_>, {});
inline_schema!(RawJson<'_>, {});
