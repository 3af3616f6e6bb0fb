//! Every field of every protobuf message that is stored or sent keeps its number and its type.
//!
//! A new field is appended to the fixture of its feature level. A line may change only when a message or a field gets another name, or
//! when a field becomes `optional`, which keeps the encoding of its values.

use std::collections::BTreeSet;
use std::path::Path;

const FIXTURES: [&str; 5] = [
    include_str!("../fixtures/fields-level5.txt"),
    include_str!("../fixtures/other-fields-level5.txt"),
    include_str!("../fixtures/fields-level6.txt"),
    include_str!("../fixtures/fields-level7.txt"),
    include_str!("../fixtures/fields-level8.txt"),
];
/// The directories with schemas, each with the prefix of its lines.
const SCHEMAS: [(&str, &str); 3] = [
    ("crates/proto/proto", ""),
    ("proto/ringfort/gateway", "gateway "),
    ("proto/ringfort/v1", "grpc "),
];
/// The crates that declare messages in Rust, without a schema.
const CRATES: [&str; 7] = ["auth", "backup", "mirror", "node", "proto", "replica", "request"];

#[test]
fn each_field_keeps_its_number_and_type() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut declared = BTreeSet::new();
    for (directory, prefix) in SCHEMAS {
        let fields = of_schema(&code_below(&root.join(directory), "proto"));
        declared.extend(fields.iter().map(|field| format!("{prefix}{field}")));
    }
    for name in CRATES {
        let fields = of_rust(&code_below(&root.join(format!("crates/{name}/src")), "rs"));
        declared.extend(fields.iter().map(|field| format!("{name} {field}")));
    }
    let known = BTreeSet::from_iter(FIXTURES.into_iter().flat_map(str::lines).map(str::to_owned));
    let [lost, new] = [&known - &declared, &declared - &known].map(Vec::from_iter);
    assert!(lost.is_empty(), "these fields have changed:\n{}", lost.join("\n"));
    assert!(new.is_empty(), "these fields are in no fixture:\n{}", new.join("\n"));
}

/// The lines of all files with this extension, without comments and without generated files.
fn code_below(path: &Path, extension: &str) -> Vec<String> {
    if path.extension().is_some_and(|own| own == extension) {
        let code = |line: &str| Some(line.split("//").next()?.trim().to_owned());
        return std::fs::read_to_string(path).unwrap().lines().filter_map(code).collect();
    }
    let entries = path.read_dir().into_iter().flatten().map(|entry| entry.unwrap().path());
    let written = entries.filter(|path| !path.ends_with("generated"));
    written.flat_map(|path| code_below(&path, extension)).collect()
}

/// Each field and value of an enum, with its type, its number and the names around it.
fn of_schema(lines: &[String]) -> Vec<String> {
    let (mut around, mut all) = (Vec::new(), Vec::new());
    for statement in lines.join(" ").split_inclusive(['{', '}', ';']) {
        let text = Vec::from_iter(statement.split_whitespace()).join(" ");
        match text.chars().last() {
            Some('{') => around.push(text.split(' ').nth(1).unwrap().to_owned()),
            Some('}') => drop(around.pop()),
            _ if around.is_empty() || !text.contains('=') => {}
            _ => all.push(format!("{}: {text}", around.join("."))),
        }
    }
    all
}

/// The same for types that derive their encoding. The list of a `oneof`'s tags is left out, because the list may grow.
fn of_rust(lines: &[String]) -> Vec<String> {
    let (mut around, mut attribute, mut is_enumeration, mut all) = ("", None, false, Vec::new());
    // The formatter spreads a long list of tags over several lines.
    let text = lines.join("\n").replace("#[prost(\n", "#[prost(").replace(",\ntags", ", tags");
    for line in text.lines() {
        let words = line.split(|it: char| !it.is_alphanumeric() && it != '_');
        let words = words.filter(|word| !["", "pub", "crate", "super"].contains(word));
        match Vec::from_iter(words)[..] {
            _ if line.starts_with("#[prost(") => attribute = line.split(['(', ')']).nth(1),
            _ if line.starts_with("#[") => is_enumeration |= line.contains("Enumeration"),
            [] => is_enumeration &= line != "}",
            ["struct" | "enum", name, ..] => around = name,
            [name, number] if is_enumeration => all.push(format!("{around}.{name}: {number}")),
            [name, ..] => {
                let kind = attribute.take().and_then(|text| text.split(", tags").next());
                all.extend(kind.map(|kind| format!("{around}.{name}: {kind}")));
            }
        }
    }
    all
}
