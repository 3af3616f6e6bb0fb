//! Structs with many fields: such a struct has parts that should own their state.

use super::tokens::{closing, is_name, product_tokens};
use super::{Finding, TextFile, is_test_file};

const FIELDS_MAX: usize = 20;

/// The crates that are checked.
const CRATES: [&str; 3] = ["crates/cluster/src/", "crates/node/src/", "crates/server/src/"];

pub(super) fn check(files: &[TextFile]) -> Vec<Finding> {
    let is_checked = |file: &&TextFile| {
        CRATES.iter().any(|src| file.path.starts_with(src))
            && file.path.ends_with(".rs")
            && !is_test_file(&file.path)
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_checked) {
        for (name, fields) in structs(&file.text) {
            if fields > FIELDS_MAX {
                let what = format!(
                    "struct {name} has {fields} fields; at most {FIELDS_MAX}: give its parts their own structs"
                );
                findings.push(Finding::new(&file.path, 0, what));
            }
        }
    }
    findings
}

/// The structs with named fields, and how many those are.
pub(super) fn structs(source: &str) -> Vec<(String, usize)> {
    let tokens = product_tokens(source);
    let mut found = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        let [keyword, name] = pair else { continue };
        if keyword != "struct" || !is_name(name) {
            continue;
        }
        // A tuple struct, or one without fields, ends before any brace.
        let begin = tokens[at..].iter().position(|token| matches!(token.as_str(), "{" | "(" | ";"));
        let Some(open) = begin.map(|offset| at + offset).filter(|open| tokens[*open] == "{") else {
            continue;
        };
        found.push((name.clone(), fields(&tokens[open + 1..closing(&tokens, open)])));
    }
    found
}

/// The fields between the braces of a struct: each has one colon outside of brackets.
fn fields(tokens: &[String]) -> usize {
    let mut fields = 0;
    let mut at = 0;
    while at < tokens.len() {
        match tokens[at].as_str() {
            "(" | "[" | "{" => at = closing(tokens, at),
            ":" => fields += 1,
            _ => {}
        }
        at += 1;
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted() {
        let source = "pub struct One<T: Clone> where T: Copy { a: u8, pub(crate) b: Vec<[u8; 4]>,\n\
            #[cfg(test)] c: u8, /* d: u8 */ e: Box<dyn Fn(u8) -> std::io::Result<T>> }\n\
            struct Tuple(u8); struct Unit; enum E { A { a: u8 } }";
        assert_eq!(structs(source), [("One".to_owned(), 3)]);
    }

    #[test]
    fn a_large_struct_is_found() {
        let found = |path: &str, fields: usize| {
            let fields: String = (0..fields).map(|field| format!("f{field}: u8, ")).collect();
            check(&[TextFile { path: path.into(), text: format!("struct Large {{ {fields} }}") }])
        };
        assert_eq!(found("crates/node/src/a.rs", FIELDS_MAX), []);
        let findings = found("crates/node/src/a.rs", FIELDS_MAX + 1);
        assert!(findings[0].what.contains("struct Large has 21 fields"), "{findings:?}");
        assert_eq!(found("crates/node/tests/a.rs", FIELDS_MAX + 1), []);
    }
}
