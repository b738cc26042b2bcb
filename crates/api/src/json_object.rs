//! The macro that declares request bodies.

/// Declares a request body, with its parser, its writer and its schema.
///
/// Each field becomes an `Option`, and the service checks which ones are required. Unknown fields are ignored. If the
/// declaration ends with `..unknown`, that field contains the name of the first unknown field.
///
/// Doc comments and `#[schemars(…)]` attributes describe the body to clients. They do not change what the parser
/// accepts.
#[macro_export]
macro_rules! json_object {
    ($(#[$meta:meta])* $visibility:vis struct $name:ident<$lifetime:lifetime> {
        $($(#[$field_meta:meta])* $field:ident: $type:ty = $key:literal,)*
        $(..$unknown:ident)?
    }) => {
        #[derive(Clone, Debug, Default, schemars::JsonSchema)]
        $(#[$meta])*
        $visibility struct $name<$lifetime> {
            $(
                $(#[$field_meta])*
                #[schemars(rename = $key)]
                pub $field: Option<$type>,
            )*
            $(
                /// Name of the first unknown field.
                #[schemars(skip)]
                pub $unknown: Option<$crate::json::Text<$lifetime>>,
            )?
            // Public, so that clients can build a body with `..Default::default()`.
            #[doc(hidden)]
            #[schemars(skip)]
            pub mistakes: Vec<$crate::names::Mistake>,
            #[doc(hidden)]
            #[schemars(skip)]
            pub lifetime: std::marker::PhantomData<&$lifetime ()>,
        }

        impl serde::Serialize for $name<'_> {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeMap;
                let map = serializer.serialize_map(None)?;
                $(
                    let mut map = map;
                    if let Some(value) = &self.$field {
                        map.serialize_entry($key, value)?;
                    }
                )*
                map.end()
            }
        }

        impl $crate::json::Object for $name<'_> {
            fn mistakes(&self) -> &[$crate::names::Mistake] {
                &self.mistakes
            }
        }

        impl<$lifetime> serde::de::Deserialize<$lifetime> for $name<$lifetime> {
            fn deserialize<D: serde::de::Deserializer<$lifetime>>(deserializer: D) -> Result<Self, D::Error> {
                struct ObjectVisitor;
                impl<$lifetime> serde::de::Visitor<$lifetime> for ObjectVisitor {
                    type Value = $name<$lifetime>;

                    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                        f.write_str("an object")
                    }

                    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Self::Value, E> {
                        Err($crate::json::unexpected_string(text, &self))
                    }

                    fn visit_map<A>(self, mut map: A) -> Result<Self::Value, A::Error>
                    where
                        A: serde::de::MapAccess<$lifetime>,
                    {
                        let (mut object, mut members) = ($name::default(), 0);
                        while let Some(key) = map.next_key::<$crate::json::Key<'_>>()? {
                            $crate::json::count_member(&mut members)?;
                            match $crate::names::meaning(&key.0, &[$($key),*]) {
                                $($crate::names::Meaning::Known($key) => {
                                    object.$field = $crate::json::Member::read(&mut map)?;
                                })*
                                meaning => {
                                    if let Some(mistake) = $crate::names::Mistake::of(&key.0, meaning)
                                        && object.mistakes.iter().all(|known| known.right != mistake.right)
                                    {
                                        object.mistakes.push(mistake);
                                    }
                                    $(object.$unknown.get_or_insert_with(|| $crate::json::Text(key.0.clone()));)?
                                    map.next_value::<serde::de::IgnoredAny>()?;
                                }
                            }
                        }
                        Ok(object)
                    }
                }
                deserializer.deserialize_any(ObjectVisitor)
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use crate::json::{Any, Int, Seconds, Text};
    use crate::names::Mistake;

    json_object! {
        /// A body with a field of each kind.
        struct Sample<'a> {
            /// A name.
            #[schemars(required)]
            name: Text<'a> = "name",
            #[schemars(range(min = 1))]
            count: Int = "count",
            wait: Seconds = "waitSeconds",
            payload: Any<'a> = "payload",
            result: &'a RawValue = "result",
            #[schemars(skip)]
            flag: bool = "flag",
            #[schemars(skip)]
            share: f64 = "share",
            #[schemars(skip)]
            names: Vec<Text<'a>> = "names",
        }
    }

    fn read(json: &str) -> Result<Sample<'_>, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn fields_are_read_by_the_rules() {
        let sample =
            read(r#"{"payload": {"a" : 1}, "unknown": [1, {}], "name": "x", "count": 2.0, "waitSeconds": 1.5}"#)
                .unwrap();
        assert_eq!(sample.name.as_deref(), Some("x"));
        assert_eq!((sample.count, sample.wait), (Some(Int(2)), Some(Seconds(1500))));
        assert_eq!(sample.payload.map(|payload| payload.0.get()), Some(r#"{"a" : 1}"#));
        let last = read(r#"{"name": "first", "name": "last", "count": null}"#).unwrap();
        assert_eq!((last.name.as_deref(), last.count), (Some("last"), None));
        assert_eq!(read(r#"{"name": "t\u00e4st \"\\"}"#).unwrap().name.as_deref(), Some("täst \"\\"));
        assert!(read("{}").unwrap().payload.is_none());
        let null = read(r#"{"payload": null, "result": null}"#).unwrap();
        assert_eq!((null.payload.map(|payload| payload.0.get()), null.result.map(RawValue::get)), (Some("null"), None));
    }

    #[test]
    fn names_are_read_in_both_spellings() {
        let sample = read(r#"{"wait_seconds": 2, "waitSeconds": 3}"#).unwrap();
        assert_eq!((sample.wait, sample.mistakes), (Some(Seconds(3000)), Vec::new()));
        let wrong = read(r#"{"other": 1, "wait": 2, "waitMs": 2, "Name": "x"}"#).unwrap();
        let first = Mistake { name: "wait".into(), right: "waitSeconds" };
        assert_eq!((wrong.wait, wrong.mistakes), (None, vec![first]));
    }

    #[test]
    fn what_breaks_the_rules_is_refused() {
        for bad in [
            "",
            "[]",
            "\"x\"",
            "{} x",
            "{\"name\": 1}",
            "{\"count\": \"1\"}",
            "{\"count\": 1.5}",
            "{\"count\": true}",
            "{\"waitSeconds\": \"1\"}",
            "{\"waitSeconds\": 1.0001}",
            "{\"waitSeconds\": [1]}",
            "{\"payload\": }",
            "{\"payload\": {\"a\": tru}}",
            "{'name': \"x\"}",
            "{\"name\": \"x\",}",
        ] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_error_repeats_only_the_start_of_a_string() {
        let long = format!("\"{}\"", "ä".repeat(10_000));
        let fields = ["count", "waitSeconds", "flag", "share", "names"].map(|name| format!("{{\"{name}\": {long}}}"));
        for body in fields.iter().chain([&long]) {
            let error = read(body).unwrap_err().to_string();
            assert!(error.len() < 200 && error.starts_with("invalid type: string \"ää"), "{error}");
        }
        let sample = read(r#"{"flag": true, "share": 2, "names": ["a"]}"#).unwrap();
        assert_eq!(
            (sample.flag, sample.share, sample.names.map(|names| names.len())),
            (Some(true), Some(2.0), Some(1))
        );
        assert!(read(r#"{"flag": 1}"#).is_err() && read(r#"{"share": true}"#).is_err());
    }

    #[test]
    fn the_members_of_an_object_are_counted() {
        let object = |members: usize| format!("{{{}}}", vec!["\"a\": 0"; members].join(","));
        assert!(read(&object(1_000)).is_ok());
        assert!(read(&object(1_001)).unwrap_err().to_string().starts_with("an object has more than 1000 members"));
    }

    #[test]
    fn absurd_numbers_saturate() {
        let sample = read(r#"{"count": 1e300, "waitSeconds": 1e300}"#).unwrap();
        assert_eq!((sample.count, sample.wait), (Some(Int(i64::MAX)), Some(Seconds(i64::MAX))));
        let sample = read(r#"{"count": -99999999999999999999, "waitSeconds": -1e300}"#).unwrap();
        assert_eq!((sample.count, sample.wait), (Some(Int(i64::MIN)), Some(Seconds(i64::MIN))));
        assert_eq!(read(r#"{"waitSeconds": 18446744073709551615}"#).unwrap().wait, Some(Seconds(i64::MAX)));
        for (text, ms) in
            [("0.001", 1), ("1e3", 1_000_000), ("-0.5", -500), ("0.1", 100), ("1234567.891", 1_234_567_891)]
        {
            assert_eq!(read(&format!("{{\"waitSeconds\": {text}}}")).unwrap().wait, Some(Seconds(ms)), "{text}");
        }
    }

    #[test]
    fn the_schema_has_the_names_of_the_wire() {
        let schema = schemars::schema_for!(Sample<'_>).to_value();
        let properties = serde_json::json!({
            "name": {"type": "string", "description": "A name."},
            "count": {"type": ["integer", "null"], "minimum": 1},
            "waitSeconds": {"type": ["number", "null"]},
            "payload": {},
            "result": true,
        });
        assert_eq!(schema["properties"], properties);
        assert_eq!(schema["required"], serde_json::json!(["name"]));
    }
}
