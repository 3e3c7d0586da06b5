//! Checks that every stored field has a feature level.

use std::collections::BTreeSet;
use std::path::Path;

use protox::prost_reflect::{Kind, MessageDescriptor};

/// A line for each field and value that can be stored, by level. Released lists never change.
const LEVELS: [&str; types::level::NEWEST as usize] = [
    include_str!("../../levels/1.txt"),
    include_str!("../../levels/2.txt"),
    include_str!("../../levels/3.txt"),
    include_str!("../../levels/4.txt"),
    include_str!("../../levels/5.txt"),
    include_str!("../../levels/6.txt"),
    include_str!("../../levels/7.txt"),
    include_str!("../../levels/8.txt"),
];

/// Adds the fields of a message and of its nested messages.
fn walk(message: &MessageDescriptor, lines: &mut BTreeSet<String>) {
    for field in message.fields() {
        let kind = field.kind();
        let many = if field.is_list() { "repeated " } else { "" };
        let line = format!("{} = {} {many}{kind:?}", field.full_name(), field.number());
        match (lines.insert(line), kind) {
            (true, Kind::Message(inner)) => walk(&inner, lines),
            (true, Kind::Enum(values)) => {
                lines
                    .extend(values.values().map(|v| format!("{} = {}", v.full_name(), v.number())));
            }
            _ => {}
        }
    }
}

#[test]
fn every_stored_field_has_a_level_and_none_goes_away() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
    let mut compiler = protox::Compiler::new([root]).unwrap();
    compiler.open_files(["swarm/v1/log.proto", "swarm/v1/snapshot.proto"]).unwrap();
    let pool = compiler.descriptor_pool();
    let mut stored = BTreeSet::new();
    for name in ["swarm.v1.Transaction", "swarm.v1.SnapshotFrame"] {
        walk(&pool.get_message_by_name(name).unwrap(), &mut stored);
    }
    let listed = LEVELS.iter().flat_map(|list| list.lines()).map(str::to_owned);
    let listed: BTreeSet<_> = listed.collect();
    let gone: Vec<_> = listed.difference(&stored).collect();
    assert!(gone.is_empty(), "what was stored could not be read: {gone:#?}");
    let new: Vec<_> = stored.difference(&listed).cloned().collect();
    assert!(
        new.is_empty(),
        "these need a feature level (design/checklists.md):\n{}",
        new.join("\n")
    );
}
