//! Types that are too large already, and may not grow. A new part owns its state, as `Forwarder` does.

use super::fields::structs;
use super::tokens::{closing, product_tokens};
use super::{Finding, TextFile, is_test_file};

/// The size of a type, which may only fall.
struct Limit {
    src: &'static str,
    name: &'static str,
    unit: &'static str,
    /// Counts in the source of one file, for the type of this name.
    count: fn(&str, &str) -> usize,
    max: usize,
}

const LIMITS: [Limit; 2] = [
    Limit { src: "crates/node/src/", name: "Worker", unit: "methods", count: methods, max: 246 },
    Limit { src: "crates/replica/src/", name: "Replica", unit: "fields", count: fields, max: 35 },
];

pub(super) fn check(files: &[TextFile]) -> Vec<Finding> {
    LIMITS.iter().filter_map(|limit| finding(limit, files)).collect()
}

fn finding(limit: &Limit, files: &[TextFile]) -> Option<Finding> {
    let Limit { src, name, unit, count, max } = *limit;
    let is_checked = |file: &&TextFile| {
        file.path.starts_with(src) && file.path.ends_with(".rs") && !is_test_file(&file.path)
    };
    let found: usize = files.iter().filter(is_checked).map(|file| count(&file.text, name)).sum();
    let remedy = if found > max {
        "give the new part its own type"
    } else {
        "lower the limit in tidy's growth.rs"
    };
    (found != max).then(|| {
        Finding::new(src, 0, format!("{name} has {found} {unit}, and its limit is {max}: {remedy}"))
    })
}

fn fields(source: &str, name: &str) -> usize {
    structs(source).into_iter().filter(|(found, _)| found == name).map(|(_, fields)| fields).sum()
}

/// The functions in the type's own `impl` blocks. Those of traits do not count.
fn methods(source: &str, name: &str) -> usize {
    let tokens = product_tokens(source);
    let mut methods = 0;
    let mut at = 0;
    // Where the present item begins.
    let mut item = 0;
    while at < tokens.len() {
        if tokens[at] == "{" {
            let has = |word: &str| tokens[item..at].iter().any(|token| token == word);
            let end = closing(&tokens, at);
            if has("impl") && has(name) && !has("for") && !has("fn") {
                methods += functions(&tokens[at + 1..end]);
            }
            at = end;
        }
        if matches!(tokens.get(at).map(String::as_str), Some("}" | ";")) {
            item = at + 1;
        }
        at += 1;
    }
    methods
}

/// The functions outside of brackets.
fn functions(tokens: &[String]) -> usize {
    let mut functions = 0;
    let mut at = 0;
    while at < tokens.len() {
        match tokens[at].as_str() {
            "(" | "[" | "{" => at = closing(tokens, at),
            "fn" => functions += 1,
            _ => {}
        }
        at += 1;
    }
    functions
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "use a::Large; struct Other { a: Large }\n\
        impl<W: Clone> Large<W> { pub fn a(f: fn()) { fn inner() {} } #[cfg(test)] fn b() {} }\n\
        impl Drop for Large { fn drop(&mut self) {} } impl Other { fn c(large: Large) {} }\n\
        impl Large { fn d() {} }";

    #[test]
    fn a_type_has_as_many_methods_as_its_limit_says() {
        let what = |max| {
            let limit = Limit { src: "src/", name: "Large", unit: "methods", count: methods, max };
            let files = ["src/a.rs", "src/b.rs", "src/tests.rs"]
                .map(|path| TextFile { path: path.into(), text: SOURCE.into() });
            finding(&limit, &files).map(|finding| finding.what)
        };
        assert_eq!(what(4), None);
        assert!(what(3).unwrap().contains("its own type"));
        assert!(what(5).unwrap().contains("lower the limit"));
    }
}
