//! Characters that cannot be seen, or look like others, are named with their place: an editor or a web page put them there, and
//! they cannot be found by eye.

/// Names the first character of a line of TOML that may stand in strings and comments only, with its column.
pub(crate) fn misplaced(line: &str) -> Option<String> {
    let mut quote = None;
    let mut escaped = false;
    for (position, character) in line.chars().enumerate() {
        match (quote, character) {
            (Some('"'), '\\') if !escaped => {
                escaped = true;
                continue;
            }
            (Some(open), _) if open == character && !escaped => quote = None,
            (None, '"' | '\'') => quote = Some(character),
            (None, '#') => return None,
            (None, _) if !character.is_ascii() || character.is_control() && character != '\t' => {
                let (name, instead) =
                    described(character).unwrap_or(("a special character", "write another one"));
                return Some(format!(
                    "column {} has {name} ({}): {instead}",
                    position + 1,
                    code(character)
                ));
            }
            _ => {}
        }
        escaped = false;
    }
    None
}

/// Names the characters of a value that cannot be seen, or look like others.
pub(crate) fn disguised(value: &str) -> Option<String> {
    let mut names = value.chars().filter_map(|c| Some((described(c)?.0, c)));
    names.next().map(|(name, character)| format!("it has {name} ({})", code(character)))
}

fn code(character: char) -> String {
    format!("U+{:04X}", u32::from(character))
}

/// What a character is that people do not see or mistake for another, and what to do about it.
fn described(character: char) -> Option<(&'static str, &'static str)> {
    Some(match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", "write a plain space"),
        '\u{2000}'..='\u{2006}' | '\u{2008}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => {
            ("a special space", "write a plain space")
        }
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
            ("an invisible character", "remove it")
        }
        '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2039}' | '\u{203a}' => {
            ("a typographic quotation mark", "write a plain one")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "write a plain -"),
        character if character.is_control() => ("a control character", "remove it"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_in_a_wrong_place_are_named_with_it() {
        for (line, expected) in [
            (
                "id\u{a0}= \"a\"",
                Some("column 3 has a non-breaking space (U+00A0): write a plain space"),
            ),
            (
                "id = \u{201c}a\u{201d}",
                Some("column 6 has a typographic quotation mark (U+201C): write a plain one"),
            ),
            ("id\u{200b} = 1", Some("column 3 has an invisible character (U+200B): remove it")),
            ("ü = 1", Some("column 1 has a special character (U+00FC): write another one")),
            ("id = \"\\\"\u{a0}\" # \u{a0}", None),
            (
                "id = '\\' \u{a0}",
                Some("column 10 has a non-breaking space (U+00A0): write a plain space"),
            ),
            ("id = \"a", None),
        ] {
            assert_eq!(misplaced(line).as_deref(), expected, "{line:?}");
        }
    }
}
