//! Parses result files in the same way as Tekton. A result can be an array of strings, an object
//! with strings, or plain text.
//!
//! All other JSON values are treated as plain text. The parser therefore needs no recursion and
//! does not convert numbers. Other files with a known structure can be parsed with [`Parser`].

use std::collections::BTreeMap;

/// The value of a step result: a text, an array or an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    Array(Vec<String>),
    Object(BTreeMap<String, String>),
}

/// Parses the content of a result file. Invalid JSON is treated as plain text.
pub fn read_result(bytes: &[u8]) -> Value {
    let text = String::from_utf8_lossy(bytes);
    match bytes.first() {
        Some(b'[') => {
            if let Some(array) = Parser::new(&text).parse_all(Parser::array) {
                return Value::Array(array);
            }
        }
        Some(b'{') => {
            if let Some(object) = Parser::new(&text).parse_all(Parser::object) {
                return Value::Object(object);
            }
        }
        _ => {}
    }
    Value::Text(text.into_owned())
}

pub struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { rest: text }
    }

    pub fn parse_all<T>(mut self, value: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let value = value(&mut self)?;
        self.skip_whitespace();
        self.rest.is_empty().then_some(value)
    }

    fn skip_whitespace(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\r']);
    }

    /// Skips whitespace, and then `token`. Returns `None` if something else follows.
    fn token(&mut self, token: &str) -> Option<()> {
        self.skip_whitespace();
        self.rest = self.rest.strip_prefix(token)?;
        Some(())
    }

    fn array(&mut self) -> Option<Vec<String>> {
        let mut values = Vec::new();
        self.items(|parser| {
            values.push(parser.string_or_null()?);
            Some(())
        })?;
        Some(values)
    }

    pub fn object(&mut self) -> Option<BTreeMap<String, String>> {
        let mut values = BTreeMap::new();
        self.fields(|parser, key| {
            values.insert(key.to_owned(), parser.string_or_null()?);
            Some(())
        })?;
        Some(values)
    }

    /// Parses a JSON object, calling `field` with each key. The callback must parse the
    /// corresponding value.
    pub fn fields(&mut self, mut field: impl FnMut(&mut Self, &str) -> Option<()>) -> Option<()> {
        self.token("{")?;
        if self.token("}").is_some() {
            return Some(());
        }
        loop {
            let key = self.string()?;
            self.token(":")?;
            field(self, &key)?;
            if self.token("}").is_some() {
                return Some(());
            }
            self.token(",")?;
        }
    }

    /// Parses a JSON array, calling `item` to parse each element. `null` is treated as an empty
    /// array.
    pub fn items(&mut self, mut item: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        if self.token("null").is_some() {
            return Some(());
        }
        self.token("[")?;
        if self.token("]").is_some() {
            return Some(());
        }
        loop {
            item(self)?;
            if self.token("]").is_some() {
                return Some(());
            }
            self.token(",")?;
        }
    }

    /// Skips the next JSON value, regardless of its type.
    pub fn skip(&mut self) -> Option<()> {
        let mut depth = 0_u32;
        loop {
            self.skip_whitespace();
            match self.rest.as_bytes().first()? {
                b'"' => drop(self.string()?),
                b'{' | b'[' => {
                    depth += 1;
                    self.rest = &self.rest[1..];
                }
                b'}' | b']' => {
                    depth = depth.checked_sub(1)?;
                    self.rest = &self.rest[1..];
                }
                b',' | b':' if depth > 0 => self.rest = &self.rest[1..],
                _ => {
                    let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '+' | '.');
                    let length = self.rest.find(|c| !word(c)).unwrap_or(self.rest.len());
                    if length == 0 {
                        return None;
                    }
                    self.rest = &self.rest[length..];
                }
            }
            if depth == 0 {
                return Some(());
            }
        }
    }

    /// Parses a JSON string. As in Go, null becomes an empty string.
    pub fn string_or_null(&mut self) -> Option<String> {
        if self.token("null").is_some() { Some(String::new()) } else { self.string() }
    }

    fn string(&mut self) -> Option<String> {
        self.token("\"")?;
        let mut value = String::new();
        loop {
            let end = self.rest.find(|letter| letter == '"' || letter == '\\' || letter < ' ')?;
            value.push_str(&self.rest[..end]);
            let special = self.rest.as_bytes()[end];
            self.rest = &self.rest[end + 1..];
            match special {
                b'"' => return Some(value),
                b'\\' => value.push(self.escaped()?),
                _ => return None,
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let letter = letters.next()?;
        self.rest = letters.as_str();
        Some(match letter {
            '"' | '\\' | '/' => letter,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => {
                let first = self.four_digits()?;
                self.second_half(first)
            }
            _ => return None,
        })
    }

    fn four_digits(&mut self) -> Option<u32> {
        let digits =
            self.rest.get(..4).filter(|digits| digits.bytes().all(|d| d.is_ascii_hexdigit()))?;
        self.rest = &self.rest[4..];
        u32::from_str_radix(digits, 16).ok()
    }

    /// Decodes a `\u` escape with the code unit `first`. If it starts a surrogate pair, the second
    /// escape is consumed too. An incomplete pair becomes U+FFFD.
    fn second_half(&mut self, first: u32) -> char {
        if let Some(letter) = char::from_u32(first) {
            return letter;
        }
        let before = self.rest;
        if (0xd800..0xdc00).contains(&first)
            && self.token("\\u").is_some()
            && let Some(second) = self.four_digits()
            && (0xdc00..0xe000).contains(&second)
            && let Some(letter) =
                char::from_u32(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00))
        {
            return letter;
        }
        self.rest = before;
        char::REPLACEMENT_CHARACTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &str) -> Value {
        Value::Text(value.into())
    }

    fn array(values: &[&str]) -> Value {
        Value::Array(values.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn results_are_parsed_as_in_tekton() {
        let cases: &[(&[u8], Value)] = &[
            (b"", text("")),
            (b"plain\n", text("plain\n")),
            (b"\"quoted\"\n", text("\"quoted\"\n")),
            (b"\"unfinished", text("\"unfinished")),
            (b"null", text("null")),
            (b"12", text("12")),
            (b"true", text("true")),
            (b"[]", array(&[])),
            (b"[\"a\", \"b\"]\n", array(&["a", "b"])),
            (b"[null]", array(&[""])),
            (b"[1]", text("[1]")),
            (b"[\"a\",]", text("[\"a\",]")),
            (b"[\"a\"] x", text("[\"a\"] x")),
            (b"[[\"a\"]]", text("[[\"a\"]]")),
            (b" [\"a\"]", text(" [\"a\"]")),
            (b"{\"k\": \"v\", \"k\": \"w\"}", Value::Object([("k".into(), "w".into())].into())),
            (b"{}", Value::Object(BTreeMap::new())),
            (b"{\"k\": 1}", text("{\"k\": 1}")),
            (b"{\"k\" \"v\"}", text("{\"k\" \"v\"}")),
            (
                br#"["\u00e4\n\/", "\ud83d\ude00", "\ud83d", "\ud83dx"]"#,
                array(&["ä\n/", "😀", "\u{fffd}", "\u{fffd}x"]),
            ),
            (br#"["\x"]"#, text(r#"["\x"]"#)),
            (b"[\"a\nb\"]", text("[\"a\nb\"]")),
            (b"a\xffb", text("a\u{fffd}b")),
        ];
        for (bytes, want) in cases {
            assert_eq!(&read_result(bytes), want, "{}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn deeply_nested_values_need_no_recursion() {
        let deep = "[".repeat(1 << 20);
        assert_eq!(read_result(deep.as_bytes()), text(&deep));
    }
}
