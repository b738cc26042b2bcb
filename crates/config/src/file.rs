//! Parses the configuration file, YAML, TOML or JSON, into a tree with line numbers.
//!
//! Values keep their original text, because the type of the setting determines how to parse them.

use std::io::Read;
use std::path::Path;

use saphyr::{MarkedYaml, ScalarStyle, YamlData, YamlLoader};
use saphyr_parser::{BufferedInput, Parser};
use toml::de::{DeTable, DeValue};

/// Maximum size of the file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A value in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Line where it begins, from 1.
    pub(crate) line: usize,
    pub(crate) data: Data,
}

/// The content of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Data {
    /// Empty or `null`.
    Null,
    /// A string.
    Text(String),
    /// A string with a YAML tag of another program, such as `!ENV`. The tag has no effect.
    Tagged {
        tag: String,
        text: String,
    },
    /// A number or a boolean, in its original spelling.
    Bare(String),
    List(Vec<Node>),
    /// Keys with their lines, in file order.
    Map(Vec<(String, usize, Node)>),
}

/// Reads a configuration file. The extension determines the format.
///
/// # Errors
/// The reason, with the line number if known.
pub(crate) fn read(path: &Path) -> Result<Node, String> {
    let shown = path.display();
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let parse = match &*extension.to_ascii_lowercase() {
        "yaml" | "yml" => parse_yaml,
        "toml" => parse_toml,
        "json" => parse_json,
        _ => return Err(format!("{shown}: unknown file type; expected .yaml, .yml, .toml or .json")),
    };
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|cause| format!("cannot read the configuration file {shown}: {cause}"))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("{shown} is too large; the maximum is {FILE_BYTES_MAX} bytes"));
    }
    let text = base::text::decode(&bytes).map_err(|error| format!("{shown}:{}: {}", error.line, error.cause))?;
    parse(&text).map_err(|(line, what)| format!("{shown}:{line}: {what}"))
}

/// A line number with an error message.
type SyntaxError = (usize, String);

fn parse_yaml(text: &str) -> Result<Node, SyntaxError> {
    let mut loader = YamlLoader::<MarkedYaml<'_>>::default();
    // Without early parsing, scalars keep their original text.
    loader.early_parse(false);
    let wrong = |error: &saphyr::ScanError| (error.marker().line(), format!("invalid YAML: {}", error.info()));
    Parser::new(BufferedInput::new(text.chars())).load(&mut loader, true).map_err(|error| wrong(&error))?;
    if let Some(error) = loader.error() {
        return Err(wrong(error));
    }
    let mut documents = loader.into_documents();
    match documents.len() {
        0 => Ok(Node { line: 1, data: Data::Null }),
        1 => from_yaml(documents.remove(0)),
        _ => Err((documents[1].span.start.line(), "expected a single YAML document".into())),
    }
}

fn from_yaml(yaml: MarkedYaml<'_>) -> Result<Node, SyntaxError> {
    let line = yaml.span.start.line();
    let data = match yaml.data {
        YamlData::Representation(text, style, Some(tag))
            if !tag.is_yaml_core_schema() && (style != ScalarStyle::Plain || matches!(plain(&text), Data::Text(_))) =>
        {
            Data::Tagged { tag: tag.suffix.clone(), text: text.into_owned() }
        }
        YamlData::Representation(text, ScalarStyle::Plain, _) => plain(&text),
        YamlData::Representation(text, ..) => Data::Text(text.into_owned()),
        YamlData::Sequence(items) => Data::List(items.into_iter().map(from_yaml).collect::<Result<_, _>>()?),
        YamlData::Mapping(pairs) => {
            let mut map = Vec::new();
            for (key, value) in pairs {
                let line = key.span.start.line();
                let YamlData::Representation(key, ..) = key.data else {
                    return Err((line, "a key must be a string".into()));
                };
                map.push((key.into_owned(), line, from_yaml(value)?));
            }
            Data::Map(map)
        }
        YamlData::Tagged(_, inner) => return from_yaml(*inner),
        YamlData::Value(_) | YamlData::Alias(_) | YamlData::BadValue => {
            return Err((line, "unsupported YAML value".into()));
        }
    };
    Ok(Node { line, data })
}

/// Classifies an unquoted scalar by YAML's core schema.
fn plain(text: &str) -> Data {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Data::Null,
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => Data::Bare(text.to_ascii_lowercase()),
        _ if serde_json::from_str::<serde_json::Number>(text).is_ok() => Data::Bare(text.into()),
        _ => Data::Text(text.into()),
    }
}

/// Validates the text as JSON, then parses it as YAML, a superset of JSON, to get line numbers.
fn parse_json(text: &str) -> Result<Node, SyntaxError> {
    serde_json::from_str::<serde::de::IgnoredAny>(text)
        .map_err(|error| (error.line(), format!("invalid JSON: {error}")))?;
    parse_yaml(&without_surrogates(text))
}

/// Replaces each escaped surrogate pair in valid JSON by its character, because YAML has no such pairs.
fn without_surrogates(json: &str) -> String {
    let (mut plain, mut rest) = (String::new(), json);
    while let Some(start) = rest.find('\\') {
        plain.push_str(&rest[..start]);
        rest = &rest[start..];
        let pair = rest.get(..12).and_then(|pair| serde_json::from_str::<char>(&format!("\"{pair}\"")).ok());
        match pair {
            Some(character) => plain.push(character),
            None => plain.push_str(&rest[..2]),
        }
        rest = &rest[if pair.is_some() { 12 } else { 2 }..];
    }
    plain + rest
}

fn parse_toml(text: &str) -> Result<Node, SyntaxError> {
    let line_at = |offset: usize| 1 + text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_at(span.start));
        (line, format!("invalid TOML: {}", error.message()))
    })?;
    Ok(Node { line: 1, data: from_table(table.get_ref(), &line_at) })
}

fn from_table(table: &DeTable<'_>, line_at: &dyn Fn(usize) -> usize) -> Data {
    let pair = |(key, value): (&toml::Spanned<_>, &toml::Spanned<DeValue<'_>>)| {
        let line = line_at(key.span().start);
        let key: &std::borrow::Cow<'_, str> = key.get_ref();
        (key.to_string(), line, Node { line, data: from_toml(value.get_ref(), line_at) })
    };
    let mut pairs: Vec<_> = table.iter().map(pair).collect();
    pairs.sort_by_key(|(_, line, _)| *line);
    Data::Map(pairs)
}

fn from_toml(value: &DeValue<'_>, line_at: &dyn Fn(usize) -> usize) -> Data {
    match value {
        DeValue::String(text) => Data::Text(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Data::Bare(number.as_str().into()),
        DeValue::Integer(number) => {
            let prefix = if number.radix() == 16 {
                "0x"
            } else if number.radix() == 8 {
                "0o"
            } else {
                "0b"
            };
            Data::Text(format!("{prefix}{}", number.as_str()))
        }
        DeValue::Float(number) => Data::Bare(number.as_str().into()),
        DeValue::Boolean(flag) => Data::Bare(flag.to_string()),
        DeValue::Datetime(time) => Data::Text(time.to_string()),
        DeValue::Array(items) => {
            let item = |item: &toml::Spanned<DeValue<'_>>| Node {
                line: line_at(item.span().start),
                data: from_toml(item.get_ref(), line_at),
            };
            Data::List(items.iter().map(item).collect())
        }
        DeValue::Table(table) => from_table(table, line_at),
    }
}

impl Node {
    /// The text of the value, for the setting to parse. `None` for `null`. Lists and mappings are converted to JSON.
    ///
    /// # Errors
    /// A reference to a variable that is not set.
    pub(crate) fn text(&self, variable: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>, String> {
        Ok(match &self.data {
            Data::Null => None,
            Data::Text(text) | Data::Tagged { text, .. } => Some(fill_in(text, variable)?),
            Data::Bare(text) => Some(text.clone()),
            Data::List(_) | Data::Map(_) => Some(self.json(variable)?.to_string()),
        })
    }

    /// Returns the line and a description of each string that probably does not mean what its author thinks.
    pub(crate) fn doubts(&self) -> Vec<(usize, &'static str)> {
        // Before a brace or a second pair, the pair is needed.
        let is_needless = |text: &str| text.replace("$$$$", "").replace("$${", "").contains("$$");
        match &self.data {
            Data::Tagged { text, .. } if !text.contains("${") => {
                vec![(
                    self.line,
                    "a YAML tag has no effect, so the text after it is the value; for a variable, write ${NAME}",
                )]
            }
            Data::Text(text) if is_needless(text) => {
                vec![(self.line, "$$ stands for one dollar sign; write $$$$ for two, or $ for one")]
            }
            Data::List(items) => items.iter().flat_map(Node::doubts).collect(),
            Data::Map(pairs) => pairs.iter().flat_map(|(_, _, value)| value.doubts()).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the strings with the tag `!ENV`, which other programs replace with the variable of that name.
    pub(crate) fn tagged_names(&self) -> Vec<String> {
        match &self.data {
            Data::Tagged { tag, text } if tag.eq_ignore_ascii_case("env") => vec![text.clone()],
            Data::List(items) => items.iter().flat_map(Node::tagged_names).collect(),
            Data::Map(pairs) => pairs.iter().flat_map(|(_, _, value)| value.tagged_names()).collect(),
            _ => Vec::new(),
        }
    }

    /// The value as JSON.
    ///
    /// # Errors
    /// As for `text`.
    pub(crate) fn json(&self, variable: &dyn Fn(&str) -> Option<String>) -> Result<serde_json::Value, String> {
        use serde_json::Value;
        Ok(match &self.data {
            Data::Null => Value::Null,
            Data::Text(text) | Data::Tagged { text, .. } => Value::String(fill_in(text, variable)?),
            Data::Bare(text) => serde_json::from_str(text).unwrap_or_else(|_| Value::String(text.clone())),
            Data::List(items) => Value::Array(items.iter().map(|item| item.json(variable)).collect::<Result<_, _>>()?),
            Data::Map(pairs) => {
                let pairs = pairs.iter().map(|(key, _, value)| Ok((key.clone(), value.json(variable)?)));
                Value::Object(pairs.collect::<Result<_, String>>()?)
            }
        })
    }
}

/// Returns the items of a list as one text. An empty list is like `null`.
///
/// # Errors
/// An item is not a single value, or refers to a variable that is not set.
pub(crate) fn joined(
    items: &[Node],
    separator: &str,
    variable: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<String>, String> {
    let text = |(number, item): (usize, &Node)| {
        let is_one = !matches!(item.data, Data::List(_) | Data::Map(_));
        let text = item.text(variable)?.filter(|text| is_one && !text.trim().contains(separator));
        text.ok_or_else(|| format!("item {} must be one text without {separator:?}", number + 1))
    };
    let texts = items.iter().enumerate().map(text).collect::<Result<Vec<_>, _>>()?;
    Ok((!texts.is_empty()).then(|| texts.join(separator)))
}

/// Replaces `${NAME}` with the value of the environment variable, and `$$` with a dollar sign.
fn fill_in(text: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        filled.push_str(before);
        rest = if let Some(after) = after.strip_prefix('$') {
            filled.push('$');
            after
        } else if let Some((name, after)) = after.strip_prefix('{').and_then(|after| after.split_once('}')) {
            filled.push_str(&variable(name).ok_or_else(|| match name.split_once([':', '-', '?']) {
                Some((name, _)) => format!("a variable cannot have a default here; write ${{{name}}}, and set it"),
                None => format!("the environment variable {name} is not set"),
            })?);
            after
        } else {
            filled.push('$');
            after
        };
    }
    Ok(filled + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tree as text, one line per leaf: line number, path, value.
    fn leaves(node: &Node) -> String {
        fn walk(node: &Node, path: &str, out: &mut String) {
            match &node.data {
                Data::Map(pairs) => {
                    for (key, line, value) in pairs {
                        match &value.data {
                            Data::Map(_) => walk(value, &format!("{path}{key}/"), out),
                            data => out.push_str(&format!("{line} {path}{key} {data:?}\n")),
                        }
                    }
                }
                data => out.push_str(&format!("{path} {data:?}\n")),
            }
        }
        let mut out = String::new();
        walk(node, "", &mut out);
        out
    }

    const EXPECTED: &str = "1 shards Bare(\"4\")\n2 env Text(\"dev\")\n3 http/addr Text(\":8080\")\n4 http.threads \
                            Bare(\"2\")\n5 insecure Bare(\"true\")\n";

    #[test]
    fn the_three_formats_say_the_same() {
        let yaml = "shards: 4\nenv: dev\nhttp: {addr: ':8080'}\nhttp.threads: 2\ninsecure: true\n";
        assert_eq!(leaves(&parse_yaml(yaml).expect("it is YAML")), EXPECTED);
        let json = "{\"shards\": 4,\n\"env\": \"dev\",\n\t\"http\": {\"addr\": \":8080\"},\n\t\"http.threads\": 2,\n\
                    \"insecure\": true}";
        assert_eq!(leaves(&parse_json(json).expect("it is JSON")), EXPECTED);
        let toml = "shards = 4\nenv = 'dev'\nhttp = {addr = ':8080'}\n'http.threads' = 2\ninsecure = true\n";
        assert_eq!(leaves(&parse_toml(toml).expect("it is TOML")), EXPECTED);
    }

    /// Goal: byte order marks, UTF-16, other line endings and upper-case extensions do not change the meaning of a
    /// file.
    #[test]
    fn a_file_reads_the_same_in_every_form() {
        let folder = tempfile::tempdir().expect("a folder");
        let yaml = "shards: 4\nenv: dev\nhttp:\n  addr: ':8080'\nnote: |\n  one\n  two\n";
        let json = "{\"shards\": 4,\n\"env\": \"dev\"}\n";
        let toml = "shards = 4\nenv = 'dev'\nnote = \"\"\"one\ntwo\"\"\"\n";
        let little = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (extension, text) in [("yaml", yaml), ("JSON", json), ("Toml", toml), ("YML", yaml)] {
            let path = folder.path().join(format!("codeq.{extension}"));
            let read_as = |bytes: Vec<u8>| {
                std::fs::write(&path, bytes).expect("it is written");
                read(&path)
            };
            let clean = read_as(text.into()).expect("it is clean");
            for text in [text.to_owned(), text.replace('\n', "\r\n"), text.replace('\n', "\r")] {
                assert_eq!(read_as(format!("\u{feff}{text}").into()).as_ref(), Ok(&clean), "{extension} with a mark");
                assert_eq!(read_as(little(&text)).as_ref(), Ok(&clean), "{extension} in UTF-16");
                assert_eq!(read_as(text.into()).as_ref(), Ok(&clean), "{extension} with other line ends");
            }
        }
        let path = folder.path().join("codeq.yaml");
        std::fs::write(&path, b"env: dev\nzone: caf\xe9\n").expect("it is written");
        let expected = format!("{}:2: this is not UTF-8; save the text as UTF-8", path.display());
        assert_eq!(read(&path), Err(expected));
    }

    #[test]
    fn what_cannot_be_read_is_named_with_its_line() {
        let line = |wrong: Result<Node, SyntaxError>| wrong.expect_err("it is refused");
        assert_eq!(line(parse_yaml("a: 1\nb: 2\na: 3\n")), (3, "invalid YAML: duplicated key in mapping".into()));
        assert_eq!(line(parse_yaml("a: 1\n---\nb: 2\n")).1, "expected a single YAML document");
        assert_eq!(line(parse_yaml("a: 1\nb: [\n")).0, 3);
        assert_eq!(line(parse_yaml("a: 1\nb: 2 # \u{1b}[0m\n")).0, 2);
        assert_eq!(line(parse_yaml("a: 1\n? [x]\n: 2\n")), (2, "a key must be a string".into()));
        assert_eq!(line(parse_json("{\n\"a\": 1,\n}")).0, 3);
        assert_eq!(line(parse_json("a: 1")).0, 1);
        assert_eq!(line(parse_toml("a = 1\na = 2\n")).0, 2);
        assert_eq!(line(parse_toml("a = 1\nb = \n")).0, 2);
    }

    /// Goal: JSON as Python writes it, with escaped surrogate pairs, means the same as JSON with their characters.
    #[test]
    fn json_can_have_surrogate_pairs() {
        let escaped = parse_json(r#"{"zone": "\ud83d\udc69 \\ud83d\\udc69 \u00e9\u00e9"}"#);
        assert_eq!(escaped, parse_json(r#"{"zone": "👩 \\ud83d\\udc69 éé"}"#));
        assert!(escaped.is_ok());
    }

    #[test]
    fn aliases_cannot_grow_without_bound() {
        let mut bomb = String::from("a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n");
        for level in 1..9 {
            let items = vec![format!("*a{}", level - 1); 10].join(", ");
            bomb.push_str(&format!("a{level}: &a{level} [{items}]\n"));
        }
        assert!(parse_yaml(&bomb).is_err());
    }

    #[test]
    fn references_are_filled_in() {
        let variable = |name: &str| (name == "NAME").then(|| "value".to_owned());
        let fill = |text: &str| fill_in(text, &variable);
        assert_eq!(fill("a ${NAME} b ${NAME}"), Ok("a value b value".into()));
        assert_eq!(fill("$${NAME} 5$ $x $"), Ok("${NAME} 5$ $x $".into()));
        assert_eq!(fill("${OTHER}"), Err("the environment variable OTHER is not set".into()));
        assert_eq!(fill("${NAME"), Ok("${NAME".into()));
        assert!(fill("${NAME:-x}").is_err_and(|why| why.ends_with("write ${NAME}, and set it")));
    }

    #[test]
    fn tags_and_needless_escapes_keep_their_meaning_and_are_named() {
        let yaml = "a: !ENV NAME\nb: [pa$$w0rd]\nc: !ENV ${NAME}\nd: $${NAME} $$$$\ne: !!str x\nf: !ENV 7\n";
        let node = parse_yaml(yaml).expect("it is YAML");
        assert_eq!(Vec::from_iter(node.doubts().iter().map(|(line, _)| *line)), [1, 2]);
        let text = node.text(&|_| Some("value".into())).expect("it is set").expect("it is something");
        assert_eq!(text, r#"{"a":"NAME","b":["pa$w0rd"],"c":"value","d":"${NAME} $$","e":"x","f":7}"#);
    }

    #[test]
    fn mappings_become_json() {
        let node = parse_yaml("token: \"12\"\nscopes: [a, \"b\"]\nlist: ~\nraw: {n: 1, yes: true, t: \"${T}\"}\n")
            .expect("it is YAML");
        let variable = |_: &str| Some("x\"y".to_owned());
        let text = node.text(&variable).expect("the variable is set").expect("it is something");
        assert_eq!(text, r#"{"list":null,"raw":{"n":1,"t":"x\"y","yes":true},"scopes":["a","b"],"token":"12"}"#);
    }
}
