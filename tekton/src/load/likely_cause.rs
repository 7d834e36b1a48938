//! Finds the likely cause of an error from the YAML parser or the decoder: characters that look
//! like a space or a quote, tabs, lines of Markdown, and templates that were not rendered.

use super::decode::Finding;
use super::node::Span;
use super::{other_systems, syntax_hints};
use crate::codes;

/// Maximum number of lookalike characters that are examined in one line.
const MAX_CHECKED: usize = 32;

/// The likely cause of an error in a YAML file, and how to fix it.
pub struct LikelyCause {
    /// An error message that is clearer than that of the parser. If it is empty, the original
    /// message is shown.
    pub message: String,
    pub span: Span,
    pub help: String,
}

/// Characters that web pages and word processors insert instead of normal spaces and quotes. Each
/// entry contains the character, its name, and how to fix it.
const LOOKALIKE_CHARACTERS: [(char, &str, &str); 12] = [
    ('\u{a0}', "a no-break space", "replace it with a normal space"),
    ('\u{202f}', "a narrow no-break space", "replace it with a normal space"),
    ('\u{2002}', "an en space", "replace it with a normal space"),
    ('\u{2003}', "an em space", "replace it with a normal space"),
    ('\u{2009}', "a thin space", "replace it with a normal space"),
    ('\u{3000}', "an ideographic space", "replace it with a normal space"),
    ('\u{200b}', "a zero-width space", "remove it"),
    ('\u{feff}', "a byte order mark", "remove it"),
    ('\u{201c}', "a curly quote", "replace it with a straight quote"),
    ('\u{201d}', "a curly quote", "replace it with a straight quote"),
    ('\u{2018}', "a curly quote", "replace it with a straight quote"),
    ('\u{2019}', "a curly quote", "replace it with a straight quote"),
];

/// Number of lines above a YAML error to search for its cause. An unquoted string can span lines,
/// so the cause may precede the error.
const LINES_ABOVE: usize = 3;

/// Returns the likely cause of an error in a YAML file, or `None` if the text gives no hint.
pub fn find(text: &str, found: &Finding) -> Option<LikelyCause> {
    let start = (found.span.start as usize).min(text.len());
    if matches!(found.code, codes::YAML_SYNTAX | codes::DECODE_DOCUMENT)
        && let Some(other) = other_systems::describe_text(text)
    {
        return Some(other);
    }
    match found.code {
        _ if found.warning => None,
        codes::YAML_SYNTAX | codes::YAML_KEY => {
            let end = text.get(start..)?.find('\n').map_or(text.len(), |at| start + at);
            let above = text[..end].rsplit('\n').filter(|line| !line.trim_ascii().is_empty());
            let lines: Vec<&str> = above.take(1 + LINES_ABOVE).collect();
            let in_line = |line: &&str| {
                let cause =
                    find_template_action(text, line).or_else(|| find_markdown_fence(text, line));
                cause.or_else(|| find_lookalike(text, line))
            };
            let known = lines.iter().rev().find_map(in_line);
            let known = known.or_else(|| find_tab(lines.first()?, found.span));
            known.or_else(|| syntax_hints::find(text, start, &found.message))
        }
        code if code.starts_with("decode/") => {
            let written = text.get(start..found.span.end as usize)?;
            let cause =
                written.lines().take(1 + LINES_ABOVE).find_map(|line| find_lookalike(text, line));
            // The message stays the same as in Tekton. Only the position and the help text change.
            cause.map(|cause| LikelyCause { message: String::new(), ..cause })
        }
        _ => None,
    }
}

/// Detects a syntax error caused by a Unicode character that only looks like a space or a quote.
fn find_lookalike(text: &str, line: &str) -> Option<LikelyCause> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    let all = line.char_indices().filter_map(|(at, c)| {
        Some((at, LOOKALIKE_CHARACTERS.iter().find(|(known, ..)| *known == c)?))
    });
    let (at, (c, name, fix)) = all.take(MAX_CHECKED).find_map(|(at, known)| {
        let (before, after) = (line[..at].trim(), line[at..].trim());
        // Such characters are harmless between words.
        let has_meaning = before.is_empty()
            || after.is_empty()
            || before.ends_with([':', '-', '?', ',', '[', '{']);
        has_meaning.then_some((at, *known))
    })?;
    let code = u32::from(c);
    Some(LikelyCause {
        message: format!("this is {name} (U+{code:04X}), which YAML treats like a letter"),
        span: place(text, offset(text, line) + at, c.len_utf8()),
        help: format!(
            "the text contains {name} (U+{code:04X}), as text from web pages often does; {fix}"
        ),
    })
}

/// Detects a syntax error caused by an unrendered template action at the start of a line, such as
/// Helm's `{{ if … }}`.
fn find_template_action(text: &str, line: &str) -> Option<LikelyCause> {
    let action = line.trim();
    let is_action = action.starts_with("{{") || action.starts_with("{%");
    is_action.then(|| LikelyCause {
        message: "this is a template, not YAML".to_owned(),
        span: place(text, offset(text, action), action.len()),
        help: RENDER_TEMPLATE_HELP.to_owned(),
    })
}

/// Detects a syntax error caused by a Markdown code fence that was pasted along with the YAML.
fn find_markdown_fence(text: &str, line: &str) -> Option<LikelyCause> {
    let fence = line.trim();
    fence.starts_with("```").then(|| LikelyCause {
        message: "this line is Markdown, not YAML".to_owned(),
        span: place(text, offset(text, fence), fence.len()),
        help: "remove the lines with ```".to_owned(),
    })
}

/// Returns the byte offset of `part` in `text`. `part` must be a slice of `text`.
pub fn offset(text: &str, part: &str) -> usize {
    part.as_ptr().addr().saturating_sub(text.as_ptr().addr())
}

/// The help text for files that are templates, which a tool such as Helm must process first.
pub const RENDER_TEMPLATE_HELP: &str =
    "render the template first; for a Helm chart: helm template CHART | tenon run -f -";

fn find_tab(line: &str, fault: Span) -> Option<LikelyCause> {
    let indentation = &line[..line.len() - line.trim_start().len()];
    indentation.contains('\t').then(|| LikelyCause {
        message: String::new(),
        span: fault,
        help: "YAML does not allow tabs as indentation; use spaces".to_owned(),
    })
}

/// Returns the line, column and byte range of a piece of text that starts at the byte offset
/// `start`.
pub fn place(text: &str, start: usize, length: usize) -> Span {
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let before = &text[..start];
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    Span {
        start: number(start),
        end: number(start + length),
        line: number(before.bytes().filter(|byte| *byte == b'\n').count() + 1),
        column: number(before[line_start..].chars().count() + 1),
    }
}
