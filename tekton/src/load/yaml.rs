//! Parses YAML text into [`Node`] trees. Expands aliases and merge keys, reports duplicate keys,
//! and limits the time and memory that any input can use.
//!
//! After an error, parsing continues with the next document. Empty documents are returned as null,
//! so that the indexes are the same as in `kubectl`.

use std::collections::{HashMap, HashSet};

use granit_parser::{ErrorKind, Event, Marker, Parser, ScalarStyle, ScanError, StrInput, Tag};

use super::node::{Entry, Node, Span, Value};
use super::placeholders::MaskedText;
use super::scalar;
use super::yaml_budget::YamlBudget;
use crate::codes;

/// Maximum size of a YAML file in bytes. Larger files are rejected without parsing them.
pub const MAX_BYTES: usize = 16 << 20;
/// Maximum nesting depth of the mappings and sequences in a YAML document.
pub const MAX_DEPTH: usize = 64;
/// Maximum number of values in a YAML file, including the copies that aliases create.
pub const MAX_NODES: usize = 1_000_000;
/// Maximum number of values that the aliases of a YAML file can create. Otherwise a small file with
/// nested aliases could use all memory.
const MAX_ALIASED_NODES: usize = 100_000;
/// Maximum number of bytes in the strings that the aliases of a YAML file can create.
const MAX_ALIASED_BYTES: usize = 4 << 20;
/// Maximum number of errors per YAML file. The same limit applies to warnings.
const MAX_FAULTS: usize = 20;

/// An error or warning about the YAML syntax of a file.
#[derive(Debug)]
pub struct YamlFinding {
    pub code: &'static str,
    pub message: String,
    pub span: Span,
    pub help: Option<String>,
    /// The position of an earlier key with the same name, if the finding is about a duplicate key.
    pub first: Option<Span>,
    /// True if this is only a warning and the document is still valid.
    pub warning: bool,
}

/// The documents of a YAML file and the errors and warnings about them. Each entry contains the
/// index of its document.
#[derive(Debug, Default)]
pub struct ParsedYaml {
    pub documents: Vec<(usize, Node)>,
    pub findings: Vec<(usize, YamlFinding)>,
    /// The byte offsets of all block scalars, which are strings that follow `|` or `>`.
    pub blocks: HashSet<u32>,
}

impl ParsedYaml {
    fn has_room_for(&self, warning: bool) -> bool {
        let same = self.findings.iter().filter(|(_, finding)| finding.warning == warning);
        same.count() < MAX_FAULTS
    }
}

/// Parses all documents of a YAML file.
pub fn parse(text: &str) -> ParsedYaml {
    parse_within(text, &mut YamlBudget::for_files())
}

/// Like [`parse`], with a budget that several texts can share.
pub fn parse_within(text: &str, budget: &mut YamlBudget) -> ParsedYaml {
    let mut parsed = ParsedYaml::default();
    let start = Span { line: 1, column: 1, ..Span::default() };
    if let Err(message) = budget.charge(0, 0) {
        parsed.findings.push((0, limit_error(message, start)));
        return parsed;
    }
    if text.len() > MAX_BYTES {
        let message = format!("the text has {} bytes, but the limit is {MAX_BYTES}", text.len());
        parsed.findings.push((0, limit_error(message, start)));
        return parsed;
    }
    // The byte order mark is not part of the YAML text, but positions in the file include it.
    let (body, skipped) = match text.strip_prefix('\u{feff}') {
        Some(rest) => (rest, '\u{feff}'.len_utf8()),
        None => (text, 0),
    };
    let mut options = granit_parser::options! {
        flow_nesting_limit: MAX_DEPTH + 1,
        block_nesting_limit: MAX_DEPTH + 1,
    };
    options.set_emit_comments(false);
    let masked = MaskedText::new(body);
    let mut builder = Builder {
        masked: &masked,
        parser: Parser::new_from_str_with_options(&masked.text, options),
        anchors: HashMap::new(),
        stack: Vec::new(),
        done: None,
        nodes: 0,
        aliased_nodes: 0,
        aliased_bytes: 0,
        anchored_bytes: 0,
        budget,
        skipped: u32::try_from(skipped).unwrap_or(0),
        index: 0,
    };
    builder.run(&mut parsed);
    // If this exhausts the budget, the next text is refused.
    let _ = builder.budget.charge(builder.nodes, 0);
    parsed
}

/// A mapping or sequence that the parser has started, but not finished.
struct OpenCollection {
    value: Value,
    span: Span,
    anchor: usize,
    /// The mapping key that has been parsed and is waiting for its value.
    key: Option<(Box<str>, Span, bool)>,
    /// The position of each key in a large mapping, so that duplicate keys are found quickly.
    keys: HashMap<Box<str>, usize>,
    /// The values of the merge key `<<`, whose entries are added when the mapping ends.
    merges: Vec<Node>,
}

struct Builder<'a> {
    masked: &'a MaskedText<'a>,
    parser: Parser<'a, StrInput<'a>>,
    /// The anchored values (`&name`) in the current document, keyed by the parser's anchor ID. An
    /// entry is `None` while its value is still being parsed.
    anchors: HashMap<usize, Option<Node>>,
    stack: Vec<OpenCollection>,
    done: Option<Node>,
    nodes: usize,
    aliased_nodes: usize,
    aliased_bytes: usize,
    anchored_bytes: usize,
    budget: &'a mut YamlBudget,
    skipped: u32,
    /// The index of the current document in the file.
    index: usize,
}

impl<'a> Builder<'a> {
    fn run(&mut self, parsed: &mut ParsedYaml) {
        loop {
            let event = match self.parser.next_event() {
                None | Some(Ok((Event::StreamEnd { .. }, _))) => return,
                Some(Ok(event)) => event,
                Some(Err(error)) => {
                    parsed.findings.push((self.index, self.syntax(&error)));
                    if !self.recover(parsed) {
                        return;
                    }
                    self.index += 1;
                    continue;
                }
            };
            let (event, span) = event;
            let span = self.span(&span);
            let outcome = match event {
                Event::DocumentStart { .. } => {
                    self.start_document();
                    Ok(())
                }
                Event::DocumentEnd { .. } => {
                    parsed.documents.extend(self.done.take().map(|node| (self.index, node)));
                    self.index += 1;
                    Ok(())
                }
                event => self.node_event(event, span, parsed),
            };
            if let Err(finding) = outcome {
                let fatal = finding.code == codes::YAML_LIMIT;
                parsed.findings.push((self.index, finding));
                if fatal || !self.recover(parsed) {
                    return;
                }
                self.index += 1;
            }
        }
    }

    /// Continues with the next document after an error. Returns false if there is none, or if the
    /// file already has the maximum number of errors.
    fn recover(&mut self, parsed: &mut ParsedYaml) -> bool {
        self.start_document();
        parsed.has_room_for(false) && self.parser.proceed_next_document().unwrap_or(false)
    }

    fn start_document(&mut self) {
        self.anchors.clear();
        self.stack.clear();
        self.done = None;
    }

    fn node_event(
        &mut self,
        event: Event<'a>,
        span: Span,
        parsed: &mut ParsedYaml,
    ) -> Result<(), YamlFinding> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let [start, end] = [span.start, span.end].map(|at| (at - self.skipped) as usize);
                let mut text = self.masked.restore(text, start, end);
                if matches!(style, ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. }) {
                    parsed.blocks.insert(span.start);
                    if self.ends_without_line_break(end) && text.ends_with('\n') {
                        text.to_mut().pop();
                    }
                }
                let node = Node { value: self.scalar(&text, style, tag.as_deref(), span)?, span };
                let merge =
                    matches!(style, ScalarStyle::Plain { .. }) && tag.is_none() && text == "<<";
                self.store_anchor(anchor, &node)?;
                self.add(node, merge, parsed)
            }
            Event::SequenceStart { anchor_id, .. } => {
                self.open(Value::Seq(Vec::new()), span, anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => {
                self.open(Value::Map(Vec::new()), span, anchor_id)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.close(span, parsed),
            Event::Alias { anchor_id: id, .. } => {
                let node = self.expand(id, span)?;
                self.add(node, false, parsed)
            }
            _ => Ok(()),
        }
    }

    /// Returns true if a block scalar ends at the end of the file, without a line break. This
    /// parser adds a line break to such a string, but Go's parser does not. The difference would
    /// invalidate signatures.
    fn ends_without_line_break(&self, end: usize) -> bool {
        end == self.masked.text.len()
            && !self.masked.text.trim_end_matches([' ', '\t']).ends_with('\n')
    }

    fn open(&mut self, value: Value, span: Span, anchor: usize) -> Result<(), YamlFinding> {
        if self.stack.len() >= MAX_DEPTH {
            return Err(nesting_error(span));
        }
        if anchor != 0 {
            self.anchors.insert(anchor, None);
        }
        self.stack.push(OpenCollection {
            value,
            span,
            anchor,
            key: None,
            keys: HashMap::new(),
            merges: Vec::new(),
        });
        Ok(())
    }

    fn close(&mut self, border: Span, parsed: &mut ParsedYaml) -> Result<(), YamlFinding> {
        let Some(open) = self.stack.pop() else {
            return Ok(());
        };
        let mut value = open.value;
        if let Value::Map(entries) = &mut value
            && !open.merges.is_empty()
        {
            merge_into(entries, open.merges)?;
            // Nested merges copy each key again.
            let bytes = entries.iter().map(|entry| entry.key.len()).sum();
            self.budget.charge(entries.len(), bytes).map_err(|why| limit_error(why, border))?;
        }
        // The parser reports the end of a block collection at the next token. The end of the last
        // child is more precise.
        let end = match &value {
            Value::Seq(items) => items.last().map(|item| item.span.end),
            Value::Map(entries) => entries.last().map(|entry| entry.value.span.end),
            _ => None,
        };
        let mut span = match &value {
            Value::Map(entries) if self.byte(open.span) != Some(b'{') => {
                entries.iter().map(|entry| entry.key_span).min().unwrap_or(open.span)
            }
            _ => open.span,
        };
        span.end = span.end.max(end.unwrap_or(span.end));
        // A collection in brackets ends at its closing bracket.
        if matches!(self.byte(border), Some(b'}' | b']')) && border.end > border.start {
            span.end = border.end;
        }
        let node = Node { value, span };
        self.store_anchor(open.anchor, &node)?;
        self.add(node, false, parsed)
    }

    fn byte(&self, span: Span) -> Option<u8> {
        let at = span.start.checked_sub(self.skipped)?;
        self.masked.text.as_bytes().get(at as usize).copied()
    }

    /// Adds a parsed value to the innermost open mapping or sequence. If none is open, the value
    /// becomes the document root.
    fn add(&mut self, node: Node, merge: bool, parsed: &mut ParsedYaml) -> Result<(), YamlFinding> {
        self.nodes += 1;
        if self.nodes > self.budget.max_values {
            let message = format!("the text contains more than {} values", self.budget.max_values);
            return Err(limit_error(message, node.span));
        }
        let Some(open) = self.stack.last_mut() else {
            self.done = Some(node);
            return Ok(());
        };
        match &mut open.value {
            Value::Seq(items) => items.push(node),
            Value::Map(entries) => match open.key.take() {
                None => {
                    let span = node.span;
                    open.key = Some((to_json_key(node.value, span)?, span, merge));
                }
                Some((_, _, true)) => open.merges.push(node),
                Some((key, key_span, false)) => {
                    let known = find_key(entries, &mut open.keys, &key);
                    let entry = Entry { key, key_span, value: node };
                    match known {
                        Some(at) => {
                            let before = std::mem::replace(&mut entries[at], entry);
                            if parsed.has_room_for(true) {
                                parsed
                                    .findings
                                    .push((self.index, duplicate_key_warning(&before, key_span)));
                            }
                        }
                        None => entries.push(entry),
                    }
                }
            },
            _ => {}
        }
        Ok(())
    }

    /// Stores a copy of a value with an anchor (`&name`), so that aliases can refer to it. The copy
    /// counts towards the size limits.
    fn store_anchor(&mut self, anchor: usize, node: &Node) -> Result<(), YamlFinding> {
        if anchor == 0 {
            return Ok(());
        }
        let empty = Node { value: Value::Map(Vec::new()), span: node.span };
        let node = if self.budget.skips_aliases { &empty } else { node };
        let size = measure(node);
        self.nodes += size.nodes;
        self.anchored_bytes += size.bytes;
        if self.anchored_bytes > MAX_BYTES {
            return Err(limit_error(
                "the values of the YAML anchors are too large".to_owned(),
                node.span,
            ));
        }
        self.budget.charge(size.nodes, size.bytes).map_err(|why| limit_error(why, node.span))?;
        self.anchors.insert(anchor, Some(node.clone()));
        Ok(())
    }

    fn expand(&mut self, id: usize, span: Span) -> Result<Node, YamlFinding> {
        let Some(Some(node)) = self.anchors.get(&id) else {
            return Err(new_error(
                codes::YAML_ALIAS,
                "this alias is inside the value that it refers to".to_owned(),
                span,
            ));
        };
        let depth_left = MAX_DEPTH.saturating_sub(self.stack.len());
        let size = measure(node);
        self.aliased_nodes += size.nodes;
        self.aliased_bytes += size.bytes;
        self.nodes += size.nodes;
        if size.depth > depth_left {
            return Err(nesting_error(span));
        }
        if self.aliased_nodes > MAX_ALIASED_NODES || self.aliased_bytes > MAX_ALIASED_BYTES {
            let mut finding = limit_error("aliases make this document too large".to_owned(), span);
            finding.help = Some(format!(
                "all aliases together can expand to at most {MAX_ALIASED_NODES} values and {MAX_ALIASED_BYTES} bytes"
            ));
            return Err(finding);
        }
        self.budget.charge(size.nodes, size.bytes).map_err(|why| limit_error(why, span))?;
        // The copy keeps the original positions, because errors must be fixed there.
        Ok(node.clone())
    }

    fn scalar(
        &self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&Tag>,
        span: Span,
    ) -> Result<Value, YamlFinding> {
        let core = tag.and_then(Tag::core_suffix);
        let value = match (core, style) {
            (None, ScalarStyle::Plain { .. }) if tag.is_none() => scalar::resolve(text),
            (None | Some("str"), _) => Ok(Value::String(text.into())),
            (Some(name), _) => scalar::resolve_as(name, text),
        };
        value.map_err(|message| new_error(codes::YAML_SCALAR, message, span))
    }

    fn span(&self, span: &granit_parser::Span) -> Span {
        let offset = |marker: &Marker| {
            let bytes = marker.byte_offset().unwrap_or_default();
            u32::try_from(bytes).unwrap_or(u32::MAX) + self.skipped
        };
        Span {
            start: offset(&span.start),
            end: offset(&span.end),
            line: u32::try_from(span.start.line()).unwrap_or(u32::MAX),
            column: u32::try_from(span.start.col() + 1).unwrap_or(u32::MAX),
        }
    }

    fn syntax(&self, error: &ScanError) -> YamlFinding {
        let marker = *error.marker();
        let span = self.span(&granit_parser::Span::empty(marker));
        if matches!(error.kind(), ErrorKind::RecursionLimitExceeded) {
            return nesting_error(span);
        }
        new_error(codes::YAML_SYNTAX, error.info(), span)
    }
}

fn new_error(code: &'static str, message: String, span: Span) -> YamlFinding {
    YamlFinding { code, message, span, help: None, first: None, warning: false }
}

/// Creates the warning about a key that occurs twice in a mapping. The last value is used, as in
/// `kubectl`.
fn duplicate_key_warning(before: &Entry, again: Span) -> YamlFinding {
    let message =
        format!("the key {:?} is already set in this mapping; the last value is used", before.key);
    YamlFinding {
        first: Some(before.key_span),
        warning: true,
        ..new_error(codes::YAML_DUPLICATE_KEY, message, again)
    }
}

fn limit_error(message: String, span: Span) -> YamlFinding {
    new_error(codes::YAML_LIMIT, message, span)
}

fn nesting_error(span: Span) -> YamlFinding {
    limit_error(format!("the document is nested more than {MAX_DEPTH} levels deep"), span)
}

#[derive(Default)]
struct TreeSize {
    nodes: usize,
    bytes: usize,
    depth: usize,
}

/// Measures a YAML tree: the number of values, the bytes in all strings, and the nesting depth.
fn measure(node: &Node) -> TreeSize {
    let mut size = TreeSize { nodes: 1, ..TreeSize::default() };
    let mut add = |child: &Node, key_bytes: usize| {
        let child = measure(child);
        size.nodes += child.nodes;
        size.bytes += child.bytes + key_bytes;
        size.depth = size.depth.max(child.depth + 1);
    };
    match &node.value {
        Value::Seq(items) => items.iter().for_each(|item| add(item, 0)),
        Value::Map(entries) => entries.iter().for_each(|entry| add(&entry.value, entry.key.len())),
        // Searches for placeholders read the written form, which can be much longer.
        Value::String(text) => {
            size.bytes = text.len().max(node.span.end.saturating_sub(node.span.start) as usize);
        }
        _ => {}
    }
    size
}

/// Returns the position of a key in the entries of a mapping. For large mappings, `keys` stores the
/// positions to make the search faster.
fn find_key(entries: &[Entry], keys: &mut HashMap<Box<str>, usize>, key: &str) -> Option<usize> {
    const MAX_LINEAR_SEARCH: usize = 16;
    if entries.len() < MAX_LINEAR_SEARCH {
        return entries.iter().position(|entry| &*entry.key == key);
    }
    if keys.is_empty() {
        keys.extend(entries.iter().enumerate().map(|(at, entry)| (entry.key.clone(), at)));
    }
    let known = keys.get(key).copied();
    if known.is_none() {
        keys.insert(key.into(), entries.len());
    }
    known
}

/// Converts a YAML key to the string that Kubernetes uses in JSON, such as `true` for a boolean.
fn to_json_key(key: Value, span: Span) -> Result<Box<str>, YamlFinding> {
    match key {
        Value::String(text) => Ok(text),
        Value::Bool(value) => Ok(value.to_string().into()),
        Value::Int(value) => Ok(value.to_string().into()),
        Value::Uint(value) => Ok(value.to_string().into()),
        Value::Float(value) => Ok(scalar::go_float(value).into()),
        Value::Null | Value::Seq(_) | Value::Map(_) => {
            Err(new_error(codes::YAML_KEY, "a key must be a string".to_owned(), span))
        }
    }
}

/// Adds the entries of the merge key `<<` to a mapping. Keys that the mapping already contains keep
/// their values.
fn merge_into(entries: &mut Vec<Entry>, merges: Vec<Node>) -> Result<(), YamlFinding> {
    let mut present: HashSet<Box<str>> = entries.iter().map(|entry| entry.key.clone()).collect();
    let mappings = merges.into_iter().flat_map(|merge| match merge.value {
        Value::Seq(items) => items,
        _ => vec![merge],
    });
    for mapping in mappings {
        let Value::Map(merged) = mapping.value else {
            let message = "map merge requires map or sequence of maps as the value";
            return Err(new_error(codes::YAML_MERGE, message.to_owned(), mapping.span));
        };
        for entry in merged {
            if present.insert(entry.key.clone()) {
                entries.push(entry);
            }
        }
    }
    Ok(())
}
