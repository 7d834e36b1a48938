//! Converts a position in a string to the position in the YAML file.

use crate::load::{Node, Span};

/// Maps a substring of a parsed YAML string back to its span in the file.
///
/// `text` is the value of `node`, and the substring starts at byte offset `at`. Falls back to the
/// span of the whole string if the file spells it differently, for example through an alias.
///
/// The mapping counts non-whitespace characters, because YAML can alter whitespace but never
/// reorders other characters.
pub fn locate(source: &str, node: &Node, text: &str, at: usize, length: usize) -> Span {
    let start = node.span.start as usize;
    let written = source.get(start..node.span.end as usize).unwrap_or_default();
    let wanted = text.get(at..at + length).unwrap_or_default();
    let count = text.get(..at).unwrap_or_default().chars().filter(|c| !c.is_whitespace()).count();
    let place = visible_offsets(written, text).nth(count);
    match place.filter(|&place| written[place..].starts_with(wanted)) {
        Some(place) => node.span.part(written, place, length),
        None => node.span,
    }
}

/// Returns the offsets in the YAML file of all characters of a string, except white space.
fn visible_offsets<'w>(written: &'w str, text: &str) -> impl Iterator<Item = usize> + 'w {
    // A block scalar can start with a quote that belongs to its text. In a quoted string, the first
    // character of the text is different.
    let is_quoted = |quote: char| written.starts_with(quote) && !text.starts_with(quote);
    let (is_double, is_single) = (is_quoted('"'), is_quoted('\''));
    let mut at = usize::from(is_double || is_single);
    std::iter::from_fn(move || {
        loop {
            let start = at;
            // A block scalar that is mistaken for a quoted string can have invalid escapes.
            let c = written.get(start..)?.chars().next()?;
            at += c.len_utf8();
            if is_double && c == '\\' {
                let escaped = written[at..].chars().next()?;
                let digits = match escaped {
                    'x' => 2,
                    'u' => 4,
                    'U' => 8,
                    _ => 0,
                };
                at = (at + escaped.len_utf8() + digits).min(written.len());
                // These escapes represent white space, or an ignored line break.
                if !"nrtvN_LP".contains(escaped) && !escaped.is_whitespace() {
                    return Some(start);
                }
            } else if !c.is_whitespace() {
                if is_single && c == '\'' && written[at..].starts_with('\'') {
                    at += 1;
                }
                return Some(start);
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::parse_values;

    #[test]
    fn positions_are_found_in_all_kinds_of_strings() {
        for (yaml, line, column) in [
            ("a: |\n  echo \"x\"\n\n    [[ b ]]\n", 4, 5),
            ("# first\na: >-\n    echo 'x'\n    [[ b ]]\n", 4, 5),
            ("a: \"echo \\\"x\\\"\\n\\u00e9 [[ b ]]\"\n", 1, 24),
            ("a: \"one\\n\n  \\ two \\\n  [[ b ]]\"\n", 3, 3),
            ("a: 'it''s\n\n  [[ b ]]'\n", 3, 3),
            ("a: one\n  [[ b ]]\n", 2, 3),
            ("a: |\n  'x' [[ b ]]\n", 2, 7),
            ("a: |+2\n    \"x\" [[ b ]]\n\n", 2, 9),
        ] {
            let documents = parse_values(yaml).unwrap();
            let node = documents[0].get("a").unwrap();
            let text = node.as_str().unwrap();
            let span = locate(yaml, node, text, text.find("[[").unwrap(), 2);
            assert_eq!((span.line, span.column), (line, column), "{yaml}");
            assert_eq!(&yaml[span.start as usize..span.end as usize], "[[");
        }
    }

    #[test]
    fn an_invalid_escape_in_a_block_does_not_split_a_character() {
        let yaml = "a: |\n\n  \"\\xaé\" [[ b ]]\n";
        let documents = parse_values(yaml).unwrap();
        let node = documents[0].get("a").unwrap();
        let text = node.as_str().unwrap();
        assert_eq!(locate(yaml, node, text, text.find("[[").unwrap(), 2).line, node.span.line);
    }
}
