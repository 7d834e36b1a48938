//! Replaces the values of Secrets with `***` in all output, in any form in which programs write
//! them.
//!
//! Everything that is stored or shown passes through a [`Masker`]. The module `contents` decides
//! which parts of a value are secret, and `match_scope` which of them are too short or too common
//! to be replaced inside words. `written` lists the forms of a complete text such as base64, and
//! `escaped` finds texts in which single characters are escaped.
//!
//! A single search finds the first bytes of all these texts, and only then the rest is compared.
//! Speed and memory therefore hardly depend on the length of the values.

mod contents;
mod escaped;
mod match_scope;
mod spelling;
mod visible;
mod written;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use aho_corasick::{AhoCorasick, Input, MatchKind};

use crate::budget::{Budget, Exceeded};
use crate::k8s::Secret;
use crate::secrets;
use escaped::EscapedTexts;
use match_scope::MatchScope;
use visible::{ESCAPE, VisibleText};

const STARS: &[u8] = b"***";
const RESET_COLOURS: &[u8] = b"\x1b[0m";
/// Maximum length in bytes of the escape sequences inside a secret that has only partly arrived.
const MAX_HELD_ESCAPE_BYTES: usize = 16 << 10;
/// Number of leading bytes of each secret used by the fast prefilter. The rest is compared only
/// where the prefix matches.
const PREFIX_LENGTH: usize = 12;
/// With more prefixes than this, the prefilter only uses [`SHORT_PREFIX_LENGTH`] bytes of each.
/// Building it takes time and memory for every byte.
const MAX_LONG_PREFIXES: usize = 10_000;
const SHORT_PREFIX_LENGTH: usize = 4;
/// Maximum length in bytes of a secret that is matched as a whole. Longer secrets are split into
/// pieces of this length, because programs do not print them in a single write.
const MAX_SEARCH_LENGTH: usize = 32 << 10;
/// Maximum total length in bytes of the values that are also found in wrapped base64 text, and in
/// the paths of URLs.
const MAX_WRAPPED_BYTES: usize = 8 << 10;
/// The length in bytes that each such value counts at least, because it has about 200 forms.
const MIN_WRAPPED_BYTES: usize = 64;
/// The memory in bytes that a stored text needs besides its content.
const ENTRY_BYTES: usize = 48;
/// The cost, in operations of a [`Budget`], of finding the secret texts that can start at a position.
const LOOKUP_OPERATIONS: usize = 1024;
/// The cost, in operations of a [`Budget`], of each output byte that matches a secret text.
const BYTE_OPERATIONS: usize = 8;

/// Counts the operations of a search, and returns whether it may continue.
type Charge<'a> = &'a dyn Fn(usize) -> bool;

/// Replaces secret values in output with `***`. Cloning is cheap. The type does not implement
/// `Debug`, so that the values cannot be logged by accident.
#[derive(Clone, Default)]
pub struct Masker {
    forms: Option<Arc<Forms>>,
    too_short: usize,
}

/// The order in which secret texts are numbered. Stored placeholders contain these numbers, so a new
/// kind of text needs a new batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Batch {
    First,
    /// Settings without their comments, wrapped base64 text, and the paths of URLs.
    Second,
}

struct Forms {
    /// The search index that finds the first bytes of all secret texts in a single pass.
    prefixes: AhoCorasick,
    /// All forms in which a program can write a complete secret text, such as the text itself and
    /// its base64. They are sorted and have no duplicates.
    all: Vec<(Box<[u8]>, MatchScope)>,
    /// The batch of each form and its index in `all`, sorted. A position in this list is the number
    /// in [`Form::Whole`].
    numbered: Vec<(Batch, usize)>,
    /// The secret texts that programs can also write with escaped characters, such as `\"` for
    /// `"`.
    escaped: EscapedTexts,
    /// The maximum length in bytes of any encoding of a secret, plus one byte of lookahead to
    /// detect a word boundary.
    longest: usize,
}

/// The encoding in which a secret appeared in the output. The contained index is only meaningful
/// for the [`Masker`] that found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A fixed encoding of the whole secret, such as base64. Pass the index to [`Masker::form`] to
    /// get the matched bytes.
    Whole(usize),
    /// A secret text with escaped characters. [`Masker::describe_escaped`] describes how they were
    /// escaped.
    Escaped(usize),
}

/// Returns the number of texts that a [`Masker`] searches for this value, without their encodings.
/// Long texts need more memory, so each full KiB of a text adds one to the number.
pub fn count_texts(value: &[u8]) -> usize {
    let mut count = 0;
    contents::secret_texts(value, &mut |text, _, _| count += 1 + (text.len() >> 10));
    count
}

impl Masker {
    /// Creates a masker that replaces the given secret values.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a [u8]>) -> Masker {
        let mut wrapped_bytes = MAX_WRAPPED_BYTES;
        let mut all: Vec<(Box<[u8]>, MatchScope, Batch)> = Vec::new();
        let mut escaped = [BTreeSet::new(), BTreeSet::new()];
        let mut too_short = 0;
        for value in values.into_iter().collect::<BTreeSet<_>>() {
            too_short += usize::from(match_scope::is_too_short(value.trim_ascii()));
            contents::secret_texts(value, &mut |text, scope, batch| {
                let as_text = std::str::from_utf8(text).ok();
                escaped[batch as usize].extend(as_text.map(|text| (text.into(), scope)));
                for piece in pieces(text) {
                    written::forms(piece, scope, &mut |form| all.push((form.into(), scope, batch)));
                }
            });
            if MatchScope::for_text(value.trim_ascii()) == Some(MatchScope::Anywhere) {
                let mut add =
                    |form: Vec<u8>| all.push((form.into(), MatchScope::Anywhere, Batch::First));
                // Files contain the white space around a value, but variables do not. Therefore,
                // both forms are searched.
                pieces(value).for_each(|piece| written::base64_inside(piece, &mut add));
                written::base64_lines(value, &mut add);
                if let Some(rest) = wrapped_bytes.checked_sub(value.len().max(MIN_WRAPPED_BYTES)) {
                    wrapped_bytes = rest;
                    let mut add = |form: Vec<u8>| {
                        all.push((form.into(), MatchScope::Anywhere, Batch::Second));
                    };
                    written::base64_wrapped(value.trim_ascii(), &mut add);
                    add(written::url_path(value.trim_ascii()));
                }
            }
        }
        // If the same form occurs twice, the scope `Anywhere` and the earlier batch are used.
        all.sort_unstable();
        all.dedup_by(|later, kept| {
            let is_same = later.0 == kept.0;
            if is_same {
                kept.2 = kept.2.min(later.2);
            }
            is_same
        });
        let forms =
            (!all.is_empty()).then(|| Arc::new(Forms::new(all, EscapedTexts::new(escaped))));
        Masker { forms, too_short }
    }

    /// Returns a warning for the user if some secret values are too short to be masked, or `None`.
    pub fn warning(&self) -> Option<String> {
        let values = match self.too_short {
            0 => return None,
            1 => "a secret value is".to_owned(),
            count => format!("{count} secret values are"),
        };
        let shortest = match_scope::MIN_LENGTH;
        Some(format!("{values} shorter than {shortest} characters and not masked in output"))
    }

    /// Estimates the memory of this masker in bytes.
    pub fn size(&self) -> usize {
        let Some(forms) = &self.forms else { return 0 };
        let whole: usize = forms.all.iter().map(|(text, _)| ENTRY_BYTES + text.len()).sum();
        whole + forms.prefixes.memory_usage() + forms.escaped.size()
    }

    /// Returns the length in bytes of the longest text that may have to be masked, or 0 if there is
    /// none.
    pub fn longest(&self) -> usize {
        self.forms.as_ref().map_or(0, |forms| forms.longest)
    }

    /// Appends `bytes` to `out`, and replaces all secret texts with `***`.
    pub fn mask_into(&self, bytes: &[u8], out: &mut Vec<u8>) {
        self.mask_part(None, bytes, bytes.len(), out);
    }

    /// Appends the first `length` bytes to `out`, and replaces all secret texts with `***`.
    /// `length` must come from [`Masker::safe_length`], so that no secret text is cut. `before` is
    /// the byte that precedes `bytes` in the output.
    pub fn mask_part(&self, before: Option<u8>, bytes: &[u8], length: usize, out: &mut Vec<u8>) {
        let mut done = 0;
        let mut replace = |found: Range<usize>, suffix: &[u8]| {
            out.extend_from_slice(&bytes[done..found.start]);
            out.extend_from_slice(STARS);
            out.extend_from_slice(suffix);
            done = found.end;
        };
        let is_due = |found: &Range<usize>| found.start < length;
        if let Some(visible) = self.visible_text(bytes) {
            for found in self.find_coloured(before, bytes, &visible).into_iter().take_while(is_due)
            {
                let has_colours = bytes[found.clone()].contains(&ESCAPE);
                replace(found, if has_colours { RESET_COLOURS } else { &[] });
            }
        } else {
            self.find_all(before, bytes).take_while(is_due).for_each(|found| replace(found, &[]));
        }
        out.extend_from_slice(bytes.get(done..length).unwrap_or_default());
    }

    /// Returns the output without its escape sequences, if they could hide a secret.
    fn visible_text(&self, bytes: &[u8]) -> Option<VisibleText> {
        (self.forms.is_some() && bytes.contains(&ESCAPE)).then(|| VisibleText::of(bytes))
    }

    fn find_all(&self, before: Option<u8>, bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
        let next = move |from: usize| self.find(before, bytes, from).map(|(found, _)| found);
        std::iter::successors(next(0), move |found| next(found.end))
    }

    /// Finds the secrets in the visible text, and also in the original output, because an escape
    /// sequence can itself contain one. The ranges are sorted and do not overlap.
    fn find_coloured(
        &self,
        before: Option<u8>,
        bytes: &[u8],
        visible: &VisibleText,
    ) -> Vec<Range<usize>> {
        let shown =
            self.find_all(before, &visible.bytes).map(|found| visible.original_range(&found));
        let mut all: Vec<Range<usize>> = shown.chain(self.find_all(before, bytes)).collect();
        all.sort_unstable_by_key(|found| found.start);
        all.dedup_by(|later, earlier| {
            let overlaps = later.start < earlier.end;
            if overlaps {
                earlier.end = earlier.end.max(later.end);
            }
            overlaps
        });
        all
    }

    /// Returns the text with all secret texts replaced with `***`.
    pub fn mask(&self, text: &str) -> String {
        if self.forms.is_none() {
            return text.to_owned();
        }
        let mut out = Vec::with_capacity(text.len());
        self.mask_into(text.as_bytes(), &mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Returns the position and form of the first secret text in `bytes` that starts at `from` or
    /// later. `before` is the byte that precedes `bytes` in the output.
    pub fn find(
        &self,
        before: Option<u8>,
        bytes: &[u8],
        from: usize,
    ) -> Option<(Range<usize>, Form)> {
        self.search(before, bytes, from, &|_| true)
    }

    /// Like [`Masker::find`] for a complete text, but charges the comparisons to a budget. If the text
    /// almost matches many values at many positions, their number is the product of both.
    pub fn find_within(
        &self,
        bytes: &[u8],
        from: usize,
        budget: &Budget,
    ) -> Result<Option<(Range<usize>, Form)>, Exceeded> {
        let found =
            self.search(None, bytes, from, &|count| budget.charge_operations(count).is_ok());
        budget.check().map(|()| found)
    }

    /// Returns the positions of the secret texts that have escape sequences, such as colours, inside.
    pub fn find_coloured_within(
        &self,
        bytes: &[u8],
        budget: &Budget,
    ) -> Result<Vec<Range<usize>>, Exceeded> {
        let (mut all, mut from) = (Vec::new(), 0);
        let Some(visible) = self.visible_text(bytes) else { return Ok(all) };
        while let Some((found, _)) = self.find_within(&visible.bytes, from, budget)? {
            from = found.end;
            let original = visible.original_range(&found);
            all.extend((original.len() > found.len()).then_some(original));
        }
        Ok(all)
    }

    /// Searches until `charge` fails. After that, the result can be wrong.
    fn search(
        &self,
        before: Option<u8>,
        bytes: &[u8],
        from: usize,
        charge: Charge<'_>,
    ) -> Option<(Range<usize>, Form)> {
        let forms = self.forms.as_ref()?;
        let mut from = from;
        loop {
            let start = forms.prefixes.find(Input::new(bytes).range(from..))?.start();
            if !charge(LOOKUP_OPERATIONS) {
                return None;
            }
            let whole = forms.longest_at(before, bytes, start, charge);
            let escaped = forms.escaped.longest_at(before, bytes, start, charge);
            let whole = whole.map(|(end, index)| (end, Form::Whole(forms.number_of(index))));
            let escaped = escaped.map(|(end, number)| (end, Form::Escaped(number)));
            // If both matches are equally long, the complete form is preferred, because
            // `max_by_key` returns the last maximum.
            let longest = escaped.into_iter().chain(whole).max_by_key(|(end, _)| *end);
            if let Some((end, form)) = longest {
                return Some((start..end, form));
            }
            from = start + 1;
        }
    }

    /// Returns the secret text for the number in [`Form::Whole`], exactly as it was found in the
    /// output.
    pub fn form(&self, number: usize) -> Option<&[u8]> {
        let forms = self.forms.as_ref()?;
        forms.all.get(forms.numbered.get(number)?.1).map(|(text, _)| &**text)
    }

    /// Describes how the characters of a secret text were escaped in the output, without revealing
    /// the text. [`Masker::restore_escaped`] converts the description back to the output.
    ///
    /// `number` comes from [`Form::Escaped`], and `written` is the text in the output.
    pub fn describe_escaped(&self, number: usize, written: &str) -> Option<String> {
        self.forms.as_ref()?.escaped.describe(number, written.as_bytes())
    }

    /// Reconstructs an escaped secret from a description produced by [`Masker::describe_escaped`].
    pub fn restore_escaped(&self, description: &str) -> Option<String> {
        self.forms.as_ref()?.escaped.restore(description)
    }

    /// Returns how many leading bytes can safely be masked and written now. The rest must be
    /// buffered, because it could be the start of a secret.
    pub fn safe_length(&self, bytes: &[u8]) -> usize {
        self.safe_length_after(None, bytes)
    }

    /// Like [`Self::safe_length`], for bytes that are preceded by the byte `before` in the output.
    pub fn safe_length_after(&self, before: Option<u8>, bytes: &[u8]) -> usize {
        let safe = self.safe_plain_length(before, bytes);
        let Some(visible) = self.visible_text(bytes) else { return safe };
        let safe =
            safe.min(visible.original_position(self.safe_plain_length(before, &visible.bytes)));
        let found = self.find_coloured(before, bytes, &visible);
        let safe =
            found.iter().find(|found| found.contains(&safe)).map_or(safe, |found| found.start);
        safe.max(bytes.len().saturating_sub(self.longest() + MAX_HELD_ESCAPE_BYTES))
    }

    fn safe_plain_length(&self, before: Option<u8>, bytes: &[u8]) -> usize {
        let Some(forms) = &self.forms else { return bytes.len() };
        let mut done = 0;
        let mut open = forms.first_open(bytes, done);
        while let Some((found, _)) = self.find(before, bytes, done)
            && found.start < open
        {
            done = found.end;
            if done > open {
                open = forms.first_open(bytes, done);
            }
        }
        open
    }
}

impl Forms {
    fn new(all: Vec<(Box<[u8]>, MatchScope, Batch)>, escaped: EscapedTexts) -> Forms {
        let mut numbered: Vec<_> = all.iter().map(|(.., batch)| *batch).zip(0..).collect();
        numbered.sort_unstable();
        let all: Vec<_> = all.into_iter().map(|(form, scope, _)| (form, scope)).collect();
        let count = all.len() + escaped.prefixes().count();
        let length = if count > MAX_LONG_PREFIXES { SHORT_PREFIX_LENGTH } else { PREFIX_LENGTH };
        let texts = all.iter().map(|(form, _)| &**form).chain(escaped.prefixes());
        let prefixes: BTreeSet<&[u8]> = texts.map(|text| &text[..text.len().min(length)]).collect();
        // This can only fail if there are too many patterns. A panic is then better than output
        // with unmasked secrets.
        let built = AhoCorasick::builder().match_kind(MatchKind::LeftmostFirst).build(prefixes);
        let behind = |scope: &MatchScope| usize::from(*scope == MatchScope::WholeWord);
        let whole = all.iter().map(|(text, scope)| text.len() + behind(scope));
        Forms {
            prefixes: built.expect("fits because an attempt's secrets are far below 2^31 bytes"),
            longest: whole.max().unwrap_or(0).max(escaped.longest()),
            all,
            numbered,
            escaped,
        }
    }

    /// Returns the number of the form that has this index in `all`.
    fn number_of(&self, index: usize) -> usize {
        let find = |batch| self.numbered.binary_search(&(batch, index));
        find(Batch::First).or_else(|_| find(Batch::Second)).expect("each form has a batch")
    }

    /// Finds the longest encoding of a whole secret that begins at `start`. Returns its end
    /// position and its index.
    fn longest_at(
        &self,
        before: Option<u8>,
        bytes: &[u8],
        start: usize,
        charge: Charge<'_>,
    ) -> Option<(usize, usize)> {
        let rest = &bytes[start..];
        // The forms are sorted, so every form that is a prefix of `rest` comes before this
        // position. The longest one is the closest.
        let mut upto = self.all.partition_point(|(text, _)| **text <= *rest);
        let common =
            |text: &[u8]| text.iter().zip(rest).take_while(|(one, other)| one == other).count();
        // The binary search has read the most bytes of the forms on both sides of this position.
        if !charge(self.all.get(upto).map_or(0, |(text, _)| common(text)) * BYTE_OPERATIONS) {
            return None;
        }
        while let Some(number) = upto.checked_sub(1) {
            let (text, scope) = &self.all[number];
            let same = common(text);
            if !charge(LOOKUP_OPERATIONS + same * BYTE_OPERATIONS) {
                return None;
            }
            let end = start + same;
            if same < text.len() {
                upto = self.all[..number].partition_point(|(text, _)| **text <= rest[..same]);
            } else if scope.allows_match(before, bytes, start, end) {
                return Some((end, number));
            } else {
                upto = number;
            }
        }
        None
    }

    /// Finds the first position at or after `from` where `bytes` could end in an incomplete secret.
    /// Returns the length of `bytes` if there is none.
    fn first_open(&self, bytes: &[u8], from: usize) -> usize {
        let is_open = |at: &usize| {
            let rest = &bytes[*at..];
            let next = self.all.partition_point(|(text, _)| **text < *rest);
            let prefix = self.all.get(next).filter(|(text, _)| text.starts_with(rest));
            let is_open = prefix.is_some_and(|(text, scope)| {
                let goes_on = text.len() > rest.len() || *scope == MatchScope::WholeWord;
                let is_next = |(next, _): &(Box<[u8]>, MatchScope)| next.starts_with(rest);
                goes_on || self.all.get(next + 1).is_some_and(is_next)
            });
            is_open || self.escaped.is_open(rest)
        };
        let first = from.max((bytes.len() + 1).saturating_sub(self.longest));
        (first..bytes.len()).find(is_open).unwrap_or(bytes.len())
    }
}

/// Splits a secret text that is too long for a single search into pieces. A short last piece is
/// omitted, because it would also match normal output.
fn pieces(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.chunks(MAX_SEARCH_LENGTH).filter(|piece| {
        piece.len() == text.len() || piece.len() >= match_scope::MIN_LENGTH_ANYWHERE
    })
}

/// Returns a warning that lists the values of Secrets which are too short to be masked everywhere,
/// or `None` if there are none.
pub fn short_values_warning<'a>(of: impl IntoIterator<Item = &'a Secret>) -> Option<String> {
    let (mut never, mut words) = (Vec::new(), Vec::new());
    for secret in of {
        for (key, value) in secrets::values(secret).unwrap_or_default() {
            let value = crate::connection::part_to_mask(&secret.metadata.name, value);
            let value = value.trim_ascii();
            let name = format!("{key} of Secret {}", secret.metadata.name);
            if match_scope::is_too_short(value) {
                never.push(name);
            } else if MatchScope::for_text(value) == Some(MatchScope::WholeWord)
                && value.len() < match_scope::MIN_LENGTH_ANYWHERE
            {
                words.push(name);
            }
        }
    }
    let told = [("not masked", never), ("only masked as whole words", words)];
    let told: Vec<String> = told
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(how, names)| format!("{how}: {}", names.join(", ")))
        .collect();
    (!told.is_empty()).then(|| {
        format!("some values of Secrets are too short to be masked everywhere; {}", told.join("; "))
    })
}

#[cfg(test)]
mod tests;
