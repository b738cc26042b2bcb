//! Reads inputs as people and programs save them.

use base::rng::SplitMix;
use encoding_rs::{WINDOWS_1251, WINDOWS_1252};
use serde_json::json;

use crate::tasks::records::RECORD_BYTES_MAX;
use crate::tasks::records::args::{FileFormat, RecordArgs};
use crate::tasks::records::reader::Reader;

/// Returns the line and the JSON of each record, or the first error.
fn read(input: impl std::io::Read, args: &RecordArgs) -> Result<Vec<(u64, String)>, String> {
    let mut reader = Reader::new(input, args, &["wanted"], |_| {}).map_err(|why| format!("{why:#}"))?;
    let mut records = Vec::new();
    while let Some(record) = reader.next_record().map_err(|why| format!("{why:#}"))? {
        records.push((record.line, record.json.map_err(|why| format!("line {}: {why}", record.line))?.get().into()));
    }
    Ok(records)
}

#[track_caller]
fn payloads(input: impl AsRef<[u8]>, args: &RecordArgs) -> Vec<String> {
    read(input.as_ref(), args).unwrap().into_iter().map(|(_, json)| json).collect()
}

fn encodings(text: &str) -> [Vec<u8>; 6] {
    let marked = format!("\u{feff}{text}");
    [
        text.into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        WINDOWS_1252.encode(text).0.into(),
        marked.into(),
    ]
}

/// Random tables in random forms give their cells, and the line of each row.
#[test]
fn every_form_of_a_table_gives_the_same_records() {
    const CELLS: [&str; 9] = ["007", "Zoë", "1,5", "a;b", "say \"hi\"", "two\nlines", "", " x ", "5 €"];
    for seed in 0..300 {
        let mut rng = SplitMix::new(seed);
        let delimiter = [",", ";", "\t"][rng.below(3) as usize];
        let padding = delimiter.repeat(rng.below(3) as usize);
        let mut text = if rng.one_in(4) { format!("sep={delimiter}\n") } else { String::new() };
        if rng.one_in(2) {
            text += &format!("Customers{delimiter}{delimiter}{padding}\n{}", "\n".repeat(rng.below(2) as usize));
        }
        text += &format!("id{delimiter}name{delimiter}note{padding}\n");
        let mut expected = Vec::new();
        // Some tables are longer than a part of the decoder.
        for id in 0..if seed % 100 == 0 { 3_000 } else { 2 + rng.below(6) } {
            text += &[String::new(), "\n".into(), delimiter.repeat(2) + "\n"][rng.below(3) as usize];
            let [name, note] = [(); 2].map(|()| CELLS[rng.below(CELLS.len() as u64) as usize]);
            let record = json!({"id": id.to_string(), "name": name, "note": note});
            expected.push((1 + text.matches('\n').count() as u64, record.to_string()));
            let [name, note] = [name, note].map(|cell| {
                let needs_quotes = cell.contains(delimiter) || cell.contains(['"', '\n']);
                if needs_quotes { format!("\"{}\"", cell.replace('"', "\"\"")) } else { cell.into() }
            });
            text += &format!("{id}{delimiter}{name}{delimiter}{note}{padding}\n");
        }
        text.truncate(text.len() - rng.below(2) as usize);
        let text = text.replace('\n', ["\n", "\r\n", "\r"][rng.below(3) as usize]);
        for bytes in encodings(&text) {
            assert_eq!(read(&bytes[..], &RecordArgs::default()).as_ref(), Ok(&expected), "seed {seed}");
        }
    }
}

#[test]
fn a_space_after_each_delimiter_is_no_part_of_the_cells() {
    assert_eq!(payloads("a, b\n1,  2\n", &RecordArgs::default()), [r#"{"a":"1","b":" 2"}"#]);
}

#[test]
fn a_header_that_shows_itself_needs_no_flag() {
    for input in [
        "user,video\nada,a.mp4\nbob,b.mp4\n",
        "First name,City\nAda,Paris\nBob,Rome\n",
        "wanted,city\nAda,Paris\nBob,Rome\n",
        "name,city\n\nAda,Paris\n\nBob,Rome\n",
        "name,due\n\nAda,1\nBob,2\n",
        "q1,q2\n5,n/a\n7,8\n",
        "user\nfdcbafed-ceba-4bca-afde-bcdefa1bcdef\n550e8400-e29b-41d4-a716-446655440000\n",
        "user,name\n-,-\nBob,n/a\n",
    ] {
        assert_eq!(payloads(input, &RecordArgs::default()).len(), 2, "{input}");
    }
}

#[test]
fn western_punctuation_does_not_pass_for_shift_jis() {
    for name in ["Žižek", "Šiška", "“I’m here”", "rock’n’roll", "„A“ und “B”—C", "“L’été”"]
    {
        let text = format!("name\n{name}\n");
        assert_eq!(payloads(WINDOWS_1252.encode(&text).0, &RecordArgs::default()), [json!({"name": name}).to_string()]);
    }
}

#[test]
fn only_a_final_end_mark_is_dropped() {
    for end in ["\u{1a}", "\r\n\u{1a}", "\r\n\u{1a}\u{1a}\r\n"] {
        for (text, record) in [("id\n1\u{1a}2", r#"{"id":"1\u001a2"}"#), ("[7]", "7"), ("{}", "{}")] {
            for bytes in encodings(&format!("{text}{end}")) {
                assert_eq!(payloads(bytes, &RecordArgs::default()), [record], "{text:?} {end:?}");
            }
        }
    }
}

#[test]
fn json_values_keep_their_bytes_in_every_form() {
    let records = [r#"{"n": 12345678901234567890123, "s": "é\"]}"}"#, "{\n  \"tags\": [\n    1.50\n  ]\n}", "{}"];
    for text in [records.join("\n\n"), records.concat(), format!("[\n{}\n]\n", records.join(",\n"))] {
        for bytes in encodings(&text.replace('\n', "\r\n")) {
            assert_eq!(payloads(bytes, &RecordArgs::default()), records);
        }
    }
    let lines = read(&b"[1,\n\n{\"a\":\n2}, \"x,\"\n]"[..], &RecordArgs::default()).unwrap();
    assert_eq!(lines, [(1, "1".into()), (3, "{\"a\":\n2}".into()), (4, "\"x,\"".into())]);
}

#[test]
fn a_refusal_names_its_cause() {
    for (input, expected) in [
        (&b"PK\x03\x04\x14\0"[..], "workbook"),
        (b"\x1f\x8b\x08\0", "gzip -d"),
        (b"<table>", "HTML"),
        (b"1\n2\n", "--format jsonl or --format csv"),
        (b"[1]\n[2]\n", "line 2: text follows the array"),
        (b"[{},\n{}", "line 2: the array is not closed"),
        (b"{}\n{\"a\":1\n{}\n", "line 2: invalid JSON"),
        (b"{}\n{\"a\":\"x}\n{}\n", "line 2: invalid JSON: the value is incomplete"),
        (b"{}\n// note\n", "line 2: invalid JSON: expected value, found \"// note\""),
        (b"[{\n\"a\": NaN\n}]", "found \"NaN\" in line 2"),
        (b"{\"data\":[{},{}]}", "a list in \"data\""),
        (b"{\"data\":{\"items\":[{},{}]},\"next\":null}", "a list in \"data.items\""),
        (b"{\"columns\":[\"a\"],\"rows\":[[1],[2]]}", "a list in \"rows\""),
        (b"{\"ids\":[1,2]}", "a list in \"ids\""),
        (b"{\"7\":{},\"8\":{}}", "an object in each member"),
        (b"{}\n[{},{}]\n", "line 2: the record is a list of objects"),
        (b"[[{},{}]]", "line 1: the record is a list of objects"),
        (b"// users\n{\"a\":1}\n{\"a\":2}\n", "line 2 is JSON"),
        (b"```csv\nid\n1\n```\n", "Markdown"),
        (b"| id | name |\n|---|:--|\n| 1 | Ada |\n", "line 2 is a rule"),
        (b"|id|name|\n|-|-|\n|1|Ada|\n", "line 2 is a rule"),
        (b" id | name\n----+-----\n  1 | Ada\n", "line 2 is a rule"),
        (b"Ada,Paris\nBob,Rome\n", "--header-line 1 if it is the header, or --columns"),
        (b"ada\nbob\n", "--header-line 1 if it is the header, or --columns"),
        (b"Ada,n/a\nBob,3\nCy,4\n", "--header-line 1 if it is the header, or --columns"),
        (b"fdcbafed-ceba-4bca-afde-bcdefa1bcdef,Ada\n550e8400-e29b-41d4-a716-446655440000,Bob\n", "looks like data"),
        (b"Report,Sales\nuser,due\nAda,1\nBob,2\n", "--header-line 1 or --header-line 2"),
        (b"Author,Ada\nYear,2030\n\nuser,due\nAda,1\nBob,2\n", "--header-line 1 or --header-line 4"),
        (b"Report name,Sales\n\nuser,city\nAda,Paris\nBob,Rome\n", "--header-line 1 or --header-line 3"),
        (b"Customers\n\nemail\nada@example.com\nbob@example.com\n", "--header-line 1 or --header-line 3"),
        (b"a\nb\nc\nd\ne\nf\ng\nuser;due\nAda;1\nBob;2\n", "--header-line"),
        (b"a\tb\n1\t\"x\n2\ty\n3\t5\"\n", "line 2: quotes join the lines up to 4"),
        (b"ada@example.com\nbob@example.com\n", "--columns"),
        (b"7,Ada\n8,Bob\n", "--columns"),
        (b"name\nDoe, Jane\nRoe, Jim\n", "--header-line"),
        (b"a,b;c\nd,e;f\n", "--delimiter"),
        (b"a,a\n1,2\n", "two columns"),
        (b"a,b\n1,2\n3\n4,5\n", "line 3: the row has 1 of 2 cells"),
        (b"a,b\n1,2,3\n4,5\n", "line 2: cell 3"),
        (b"a,b\n1,2\na,b\n", "line 3: the row repeats the header"),
        (b"a,b\n1,\"x\n2,y\n", "line 2: a quote is not closed"),
        (b"a,b\n1,\"x\n2,\"y\"\n", "line 2: a quote is not closed"),
        (b"a,b\n1,Zo\xc3\xab\n2,Zo\xeb\n", "line 3: the text is not valid UTF-8"),
        (b"a,b\n1,Zo\xeb\n2,Zo\xc3\xab\n", "line 3: the text is neither"),
        (b"id,name\n1,\x8eR\x93c\n", "--encoding"),
        (b"id,name\n2,\x93c\x92\x86\n", "--encoding"),
        (b"id\n1\n2\n(2 rows)\n", "line 4: the row is the footer"),
        (b"id,name,,,\n1,Ada,,,\nx,Bob,late,call,again\n3,Cy,1,2,3\n4,Di,4,5,6\n", "the header can be line 1"),
        (b"\xef\xbb\xbfid,name\n1,a\n\xef\xbb\xbfid,name\n2,b\n", "line 3: the row repeats the header"),
        (b"a,b\n1,\xc8\xe2\xe0\xed\n", "--encoding"),
    ] {
        let error = read(input, &RecordArgs::default()).unwrap_err();
        assert!(error.contains(expected), "{}: {error}", input.escape_ascii());
    }
}

#[test]
fn a_flag_decides_what_is_ambiguous() {
    let none = RecordArgs::default;
    assert_eq!(payloads("[1]\n2\n", &RecordArgs { format: Some(FileFormat::Jsonl), ..none() }), ["[1]", "2"]);
    assert_eq!(payloads("7\n", &RecordArgs { columns: vec!["id".into()], ..none() }), [r#"{"id":"7"}"#]);
    assert_eq!(payloads("x\n2030\n1\n", &RecordArgs { header_line: Some(2), ..none() }), [r#"{"2030":"1"}"#]);
    assert_eq!(payloads("name\nb, c\n", &RecordArgs { delimiter: Some(b';'), ..none() }), [r#"{"name":"b, c"}"#]);
    let cyrillic = RecordArgs { encoding: Some(WINDOWS_1251), ..none() };
    assert_eq!(payloads(b"name\n\xc8\xe2\xe0\xed\n", &cyrillic), [r#"{"name":"Иван"}"#]);
    assert_eq!(payloads("a\nb\n", &RecordArgs { header_line: Some(1), ..none() }), [r#"{"a":"b"}"#]);
    let quoted = RecordArgs { format: Some(FileFormat::Csv), ..none() };
    assert_eq!(payloads("a\tb\n1\t\"x\n2\ty\"\n", &quoted), [r#"{"a":"1","b":"x\n2\ty"}"#]);
    let named = |format| RecordArgs { file: Some("a.jsonl".into()), format, ..none() };
    assert!(read(&b"[1,2]\n"[..], &named(None)).unwrap_err().contains("--format json for a task per element"));
    assert_eq!(payloads("[1,2]\n", &named(Some(FileFormat::Json))), ["1", "2"]);
    assert_eq!(payloads("[{}]\n", &named(Some(FileFormat::Jsonl))), ["[{}]"]);
}

#[test]
fn an_endless_record_is_refused_at_the_limit() {
    use std::io::Read;
    for (start, byte) in [("a,b\n1,\"", b'\n'), ("a,b\n1,", b'x'), ("{}\n{\"a\":\"", b'x'), ("[\n[", b' ')] {
        let mut rest = std::io::repeat(byte).take(u64::MAX);
        let error = read(start.as_bytes().chain(&mut rest), &RecordArgs::default()).unwrap_err();
        assert!(error.starts_with("line 2: the record exceeds the limit"), "{error}");
        assert!(u64::MAX - rest.limit() < 2 * RECORD_BYTES_MAX as u64);
    }
}
