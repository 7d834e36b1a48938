//! The syntax tree of a YAML document: values with their source positions.
//!
//! Aliases are already replaced by copies. The parser in [`super::yaml`] limits the size and depth
//! of the tree. Scalars follow the rules of YAML 1.1, as in Kubernetes. This module is independent
//! of Tekton.

/// The position of a piece of text in a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The byte offset at which the text starts.
    pub start: u32,
    /// The byte offset after the end of the text.
    pub end: u32,
    /// The line in which the text starts, counted from 1, or 0 if the position is unknown.
    pub line: u32,
    /// The column in which the text starts, counted in characters from 1.
    pub column: u32,
}

impl Span {
    /// Returns the span of a substring. `written` is the full text of this span. The substring
    /// starts at byte offset `at` and is `length` bytes long.
    pub fn part(self, written: &str, at: usize, length: usize) -> Span {
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let before = &written[..at];
        let column = match before.rfind('\n') {
            Some(line) => number(before[line..].chars().count()),
            None => self.column + number(before.chars().count()),
        };
        Span {
            start: self.start + number(at),
            end: self.start + number(at + length),
            line: self.line + number(before.matches('\n').count()),
            column,
        }
    }
}

/// A YAML value with its position in the file.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// The value without its position.
    pub value: Value,
    /// The position of the value in the file.
    pub span: Span,
}

/// A YAML value without its position. Tags, quotes and aliases are already resolved.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null`, `~` or an empty value.
    Null,
    /// A boolean such as `true`, `yes` or `on` without quotes.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An integer that is larger than `i64::MAX`, which [`Value::Int`] cannot store.
    Uint(u64),
    /// A number with a fraction or exponent, or a number that is too large for an integer.
    Float(f64),
    /// A string.
    String(Box<str>),
    /// A list of values.
    Seq(Vec<Node>),
    /// A mapping with unique keys, in their original order.
    Map(Vec<Entry>),
}

/// A key and its value in a YAML mapping.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The key as a string. Numbers and booleans are converted, as in Kubernetes.
    pub key: Box<str>,
    /// The position of the key in the file.
    pub key_span: Span,
    /// The value of this key.
    pub value: Node,
}

impl Node {
    /// Returns the value of a key, or `None` if this is not a mapping or has no such key.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entry(key).map(|entry| &entry.value)
    }

    /// Looks up a mapping entry by key. Falls back to a case-insensitive match, like Go's JSON
    /// decoder.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        let exact = entries.iter().find(|entry| &*entry.key == key);
        exact.or_else(|| entries.iter().find(|entry| entry.key.eq_ignore_ascii_case(key)))
    }

    /// Returns the string, or `None` if the value has another type.
    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the items of the list, or `None` if the value has another type.
    pub fn as_seq(&self) -> Option<&[Node]> {
        match &self.value {
            Value::Seq(items) => Some(items),
            _ => None,
        }
    }

    /// Returns the entries of the mapping, or `None` if the value has another type.
    pub fn as_map(&self) -> Option<&[Entry]> {
        match &self.value {
            Value::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Returns true if the value is null, which Tekton treats like a missing field.
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }
}
