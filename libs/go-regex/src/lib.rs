//! Translates a regular expression of Go, which Tekton uses, to the syntax of the crate `regex`.
//!
//! The two agree in most parts. In Go, the classes `\d`, `\s` and `\w` only contain ASCII characters,
//! classes cannot be nested or combined, and a sign that has no meaning in its place is plain text.

#![forbid(unsafe_code)]

/// The characters of Go's class `\s`. Unlike `[:space:]`, it lacks the vertical tab.
const SPACES: &str = r"\t\n\f\r ";
/// All characters that are not in [`SPACES`].
const NON_SPACES: &str = r"\x00-\x08\v\x0E-\x1F!-\x{10FFFF}";

/// Returns a pattern with the same meaning for the crates `regex` and `regex-lite`.
///
/// A pattern with syntax that only these crates have, such as the flag `x`, is returned unchanged.
/// The same applies to an invalid pattern, whose error the caller gets when it compiles the result.
pub fn translate(pattern: &str) -> String {
    let translator = Translator { rest: pattern, output: String::new() };
    translator.translate_all().unwrap_or_else(|| pattern.to_owned())
}

/// The meaning of an escape sequence, or of an item between brackets.
enum Item {
    Character(char),
    /// A set of characters, as it is written between brackets.
    Set(String),
}

/// The state of a translation. The methods return `None` for syntax that Go does not have.
struct Translator<'p> {
    rest: &'p str,
    output: String,
}

impl<'p> Translator<'p> {
    fn translate_all(mut self) -> Option<String> {
        while let Some(character) = self.take_character() {
            match character {
                '\\' => self.translate_escape()?,
                '[' => self.translate_class()?,
                '{' => self.translate_brace(),
                '(' if has_foreign_flag(self.rest) => return None,
                _ => self.output.push(character),
            }
        }
        Some(self.output)
    }

    /// Translates an escape sequence outside of brackets, whose backslash has been read.
    fn translate_escape(&mut self) -> Option<()> {
        if self.accept("Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            quoted.chars().for_each(|character| self.write_literal(character));
            return Some(());
        }
        let special = [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")];
        if let Some((_, translation)) = special.into_iter().find(|(name, _)| self.accept(name)) {
            self.output.push_str(translation);
            return Some(());
        }
        // If case is ignored, a negated class is much cheaper to compile than its many characters.
        let item =
            if self.accept("S") { Item::Set(format!("^{SPACES}")) } else { self.read_escape()? };
        match item {
            Item::Character(character) => self.write_literal(character),
            Item::Set(set) => self.output.extend(["[", &set, "]"]),
        }
        Some(())
    }

    /// Translates a class such as `[^a-z_]`, whose opening bracket has been read.
    fn translate_class(&mut self) -> Option<()> {
        let start = if self.accept("^") { "[^" } else { "[" };
        self.output.push_str(start);
        // The first item can be a closing bracket.
        loop {
            if let Some(name) = self.read_named_set() {
                self.output.extend(["[:", name, ":]"]);
            } else {
                match self.read_item()? {
                    Item::Set(set) => self.output.push_str(&set),
                    Item::Character(first) => self.translate_range(first)?,
                }
            }
            if self.accept("]") {
                self.output.push(']');
                return Some(());
            }
        }
    }

    /// Translates a character of a class, and the rest of the range that it may begin.
    fn translate_range(&mut self, first: char) -> Option<()> {
        self.write_literal(first);
        if !self.rest.starts_with("-]") && self.accept("-") {
            let last = match self.read_item()? {
                Item::Character(last) if last >= first => last,
                _ => return None,
            };
            self.output.push('-');
            self.write_literal(last);
        }
        Some(())
    }

    /// Translates an opening brace, which is plain text unless it begins `{1}`, `{1,}` or `{1,2}`.
    fn translate_brace(&mut self) {
        let is_count = |text: &str| {
            let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
            is_number && (text == "0" || !text.starts_with('0'))
        };
        let counts =
            self.rest.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
        let (counts, after) = self.rest.split_at(self.rest.len() - counts.len());
        let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
        let repeats =
            after.starts_with('}') && is_count(least) && (most.is_empty() || is_count(most));
        self.output.push_str(if repeats { "{" } else { r"\{" });
    }

    /// Reads a set such as `[:alpha:]`, and returns its name.
    fn read_named_set(&mut self) -> Option<&'p str> {
        let start = self.rest.strip_prefix("[:")?;
        let after = start.trim_start_matches(|next: char| next.is_ascii_lowercase() || next == '^');
        self.rest = after.strip_prefix(":]")?;
        Some(&start[..start.len() - after.len()])
    }

    fn read_item(&mut self) -> Option<Item> {
        match self.take_character()? {
            '\\' => self.read_escape(),
            character => Some(Item::Character(character)),
        }
    }

    /// Reads an escape sequence that is also valid between brackets.
    fn read_escape(&mut self) -> Option<Item> {
        let set = |set: &str| Some(Item::Set(set.to_owned()));
        let character = match self.take_character()? {
            'd' => return set("[:digit:]"),
            'D' => return set("[:^digit:]"),
            'w' => return set("[:word:]"),
            'W' => return set("[:^word:]"),
            's' => return set(SPACES),
            'S' => return set(NON_SPACES),
            letter @ ('p' | 'P') => {
                let name = self.read_argument(1)?;
                let letter = if (letter == 'p') == name.starts_with('^') { 'P' } else { 'p' };
                return set(&format!(r"\{letter}{{{}}}", name.strip_prefix('^').unwrap_or(name)));
            }
            'x' => char::from_u32(u32::from_str_radix(self.read_argument(2)?, 16).ok()?)?,
            digit @ '0'..='7' => self.read_octal(digit)?,
            'a' => '\x07',
            'f' => '\x0C',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0B',
            sign if sign.is_ascii() && !sign.is_ascii_alphanumeric() => sign,
            _ => return None,
        };
        Some(Item::Character(character))
    }

    /// Reads up to two more digits of an octal code. A single digit other than 0 would refer to a group.
    fn read_octal(&mut self, first: char) -> Option<char> {
        let count =
            self.rest.bytes().take(2).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        let code = u32::from_str_radix(&format!("{first}{digits}"), 8).ok()?;
        char::from_u32(code).filter(|_| first == '0' || count > 0)
    }

    /// Reads a text between braces, or otherwise the next `length` bytes.
    fn read_argument(&mut self, length: usize) -> Option<&'p str> {
        let (argument, rest) = match self.rest.strip_prefix('{') {
            Some(start) => start.split_once('}')?,
            None => self.rest.split_at_checked(length)?,
        };
        self.rest = rest;
        Some(argument)
    }

    fn write_literal(&mut self, character: char) {
        if r"\.+*?()|[]{}^$&-~:,".contains(character) {
            self.output.push('\\');
        }
        self.output.push(character);
    }

    fn take_character(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let first = characters.next()?;
        self.rest = characters.as_str();
        Some(first)
    }

    /// Skips `text` if it comes next, and returns whether it did.
    fn accept(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }
}

/// Returns whether the text after an opening parenthesis sets a flag that Go does not have.
fn has_foreign_flag(group: &str) -> bool {
    let flags = group.strip_prefix('?').unwrap_or_default();
    flags.trim_start_matches(['i', 'm', 's', 'U', '-']).starts_with(['x', 'u', 'R'])
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test controls the patterns")]
mod tests {
    use super::*;

    /// Patterns, each with a text that it matches in Go and one that it does not match.
    const EXAMPLES: [(&str, &str, &str); 19] = [
        (r"^refs/heads/[\w-.]+$", "refs/heads/release-1.2", "refs/heads/a/b"),
        (r"^/users/{name}$", "/users/{name}", "/users/ann"),
        (r"^a{,2}b{1, 2}c{01}$", "a{,2}b{1, 2}c{01}", "abc"),
        (r"^a{2}b{1,}c{0,1}$", "aab", "ab"),
        (r"^\Qa.b[\E+\Q(", "a.b[[(", "axb[("),
        (r"^\<a\>$", "<a>", "a"),
        (r"^\w\d$", "a1", "é١"),
        (r"^\W\D$", "é١", "a1"),
        (r"^\s[\S]\S$", " \x0B\u{a0}", "\x0Bab"),
        (r"\bb\B", "ébc", "abc"),
        (r"^[a&&b~~]+$", "a&b~", "c"),
        (r"^[[a]]$", "[]", "a"),
        (r"^[]a-]+[^]]$", "]-b", "a]"),
        (r"^[+--a-c-e]+$", ",b-e", "d"),
        (r"^[:alpha:]$", ":", "b"),
        (r"^[[:alpha:][:^word:]]+$", "a-", "1"),
        (r"^\101\0\x41\x{e9}\_$", "A\0Aé_", "101"),
        (r"(?i)^(?P<word>ab|c)\z", "AB", "ab\n"),
        (r"^a{2\Q,\E}$", "a{2,}", "aa"),
    ];

    #[test]
    fn patterns_match_the_same_texts_as_in_go() {
        for (pattern, matching, other) in EXAMPLES {
            let translated = translate(pattern);
            let full = regex::Regex::new(&translated).unwrap();
            let lite = regex_lite::Regex::new(&translated).unwrap();
            assert!(full.is_match(matching) && lite.is_match(matching), "{translated}");
            assert!(!full.is_match(other) && !lite.is_match(other), "{translated}");
        }
    }

    #[test]
    fn a_unicode_class_can_be_negated_twice() {
        assert_eq!(translate(r"\pL[\p{^Greek}\P{^Lu}]"), r"[\p{L}][\P{Greek}\p{Lu}]");
    }

    #[test]
    fn patterns_that_go_refuses_stay_unchanged() {
        for pattern in [r"(?x) \w [a b]", r"\u00e9\w", r"\w\1", r"\w[a", r"[a-\d]", r"\w\", "[b-a]"]
        {
            assert_eq!(translate(pattern), pattern);
        }
    }
}
