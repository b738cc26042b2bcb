//! Compares the messages of this crate with the `.proto` files, by means of an independent implementation of protobuf.

use std::io::Write;
use std::path::Path;

use goldenfile::Mint;
use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

/// The services of the server, which its reflection describes.
const FILES: [&str; 4] = ["worker.proto", "producer.proto", "health.proto", "reflection.proto"];

fn compiled(files: &[&str]) -> Vec<u8> {
    let mut compiler = protox::Compiler::new([Path::new(env!("CARGO_MANIFEST_DIR")).join("proto")]).expect("a folder");
    compiler.include_imports(true).include_source_info(false).open_files(files).expect("the files are valid");
    compiler.encode_file_descriptor_set()
}

fn pool() -> DescriptorPool {
    DescriptorPool::decode(&*compiled(&FILES)).expect("the compiler wrote it")
}

/// Goal: the compiled files in this crate are up to date. `UPDATE_GOLDENFILES=1` writes them.
#[test]
fn the_descriptors_are_those_of_the_files() {
    let mut mint = Mint::new("src");
    let mut file = mint.new_goldenfile_with_differ("descriptors.bin", Box::new(goldenfile::differs::binary_diff));
    file.as_mut().expect("the folder exists").write_all(&compiled(&FILES)).expect("it can be written");
}

/// Goal: programs for codeQ's streams understand the messages. `testdata/codeq` lists the fields of codeQ's messages.
#[test]
fn fields_below_100_are_those_of_codeq() {
    let mut fields = Vec::new();
    for message in pool().all_messages().filter(|message| ["workerpb", "producerpb"].contains(&message.package_name()))
    {
        for field in message.fields().filter(|field| field.number() < 100) {
            let list = if field.is_list() { "repeated " } else { "" };
            let kind = match field.kind() {
                Kind::Message(message) => message.full_name().to_owned(),
                scalar => format!("{scalar:?}").to_lowercase(),
            };
            // A field of ours had the name first.
            let name = field.name().trim_start_matches("codeq_");
            fields.push(format!("{} {} {name} {list}{kind}", message.full_name(), field.number()));
        }
    }
    let expected: Vec<&str> = include_str!("../testdata/codeq").lines().collect();
    // Messages that codeQ does not have.
    let own = "Artifact HeartbeatBatch Withdraw HeartbeatAckBatch Drain Cancel Withdrawn Retry Label";
    fields.retain(|field| !own.split(' ').any(|own| field.split([' ', '.']).nth(1) == Some(own)));
    fields.sort();
    assert_eq!(fields, expected);
}

/// Goal: this crate reads and writes every field with its number and type.
#[test]
fn every_message_is_copied_completely() {
    let pool = pool();
    let known: Vec<&str> = proto::messages().map(|(name, _)| name).collect();
    for message in pool.all_messages() {
        assert!(known.contains(&message.full_name()), "{} is missing", message.full_name());
    }
    for (name, copied) in proto::messages() {
        let message = pool.get_message_by_name(name).unwrap_or_else(|| panic!("no file defines {name}"));
        let members = message.oneofs().filter(|oneof| !oneof.is_synthetic()).map(|oneof| oneof.fields().count()).max();
        for member in 0..members.unwrap_or(1) {
            let whole = filled(&message, member, 2);
            let copy = copied(&whole.encode_to_vec()).expect("it is a message");
            let copy = DynamicMessage::decode(message.clone(), &*copy).expect("it is a message");
            assert_eq!(copy, whole, "{name}");
        }
    }
}

/// A message in which every field has a value. A group of exclusive fields has the value of `member`.
fn filled(message: &MessageDescriptor, member: usize, depth: u8) -> DynamicMessage {
    let mut whole = DynamicMessage::new(message.clone());
    for field in message.fields() {
        let group = field.containing_oneof().filter(|oneof| !oneof.is_synthetic());
        let is_chosen = group.is_none_or(|oneof| oneof.fields().position(|one| one == field) == Some(member));
        if !is_chosen || depth == 0 && matches!(field.kind(), Kind::Message(_)) {
            continue;
        }
        let value = || value(&field, depth);
        whole.set_field(&field, if field.is_list() { Value::List(vec![value(), value()]) } else { value() });
    }
    whole
}

fn value(field: &FieldDescriptor, depth: u8) -> Value {
    let number = field.number();
    match field.kind() {
        Kind::String => Value::String(format!("ä{number}")),
        Kind::Bytes => Value::Bytes(vec![0xff, number as u8, 0].into()),
        Kind::Bool => Value::Bool(true),
        Kind::Uint64 => Value::U64(u64::MAX - u64::from(number)),
        Kind::Uint32 => Value::U32(u32::MAX - number),
        Kind::Int64 => Value::I64(-i64::from(number)),
        Kind::Int32 => Value::I32(-(number as i32)),
        Kind::Enum(_) => Value::EnumNumber(2),
        Kind::Message(message) => Value::Message(filled(&message, 0, depth - 1)),
        other => panic!("the messages have no {other:?}"),
    }
}

/// Goal: bytes that are no message are refused, and unknown fields are skipped.
#[test]
fn broken_messages_are_refused() {
    use proto::worker::{Result, WorkerEvent};
    let abandoned = |id: &[u8]| [&[0x32, id.len() as u8 + 2, 0x0a, id.len() as u8], id].concat();
    let read = |bytes: &[u8]| WorkerEvent::read(bytes).map(|event| event.is_some());
    assert_eq!(read(&abandoned(b"x")), Ok(true));
    assert_eq!(read(&[]), Ok(false), "no event");
    assert_eq!(read(&[0xfa, 0x06, 1, 0]), Ok(false), "an unknown event");
    assert!(read(&abandoned(b"\xff")).is_err(), "a text that is not UTF-8");
    for cut in 1..abandoned(b"x").len() {
        assert!(read(&abandoned(b"x")[..cut]).is_err());
    }
    let skipped =
        [&[0x09, 1, 2, 3, 4, 5, 6, 7, 8, 0x0d, 1, 2, 3, 4, 0xf8, 0x7f, 0x80, 1][..], &[0x0a, 1, b'x']].concat();
    let result = <Result<'_> as proto::Message<'_>>::read(&skipped).expect("unknown fields do not matter");
    assert_eq!(result.task_id, "x");
    for broken in [&[0x0b][..], &[0x02, 0], &[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]] {
        assert!(<Result<'_> as proto::Message<'_>>::read(broken).is_err(), "{broken:?}");
    }
}
