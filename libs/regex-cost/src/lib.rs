//! Estimates the work of compiling a regular expression, and of searching with it.
//!
//! The crate `regex` expands all classes before it applies its size limit. To ignore case, it visits
//! every character of a class, so six bytes of a pattern can cost a million steps. It also
//! compiles a repeated part once for each copy, even if most of that work adds nothing to the size.

#![forbid(unsafe_code)]

mod search;

use std::convert::Infallible;
use std::fmt;

use regex_syntax::ast::{
    self, Ast, ClassPerlKind, ClassSet, ClassSetItem, ClassUnicode, ClassUnicodeKind, Flag, Flags,
    RepetitionKind, RepetitionRange,
};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Class, ClassUnicodeRange, HirKind};

pub use search::steps_per_byte;

/// Maximum length of a regular expression, in bytes. One class such as `\W` needs 17 kB of memory.
pub const MAX_PATTERN_BYTES: usize = 4 << 10;

/// The number of Unicode code points, which is the assumed width of a class of unknown width.
const ALL_CHARACTERS: usize = 0x11_0000;
/// An upper bound for the number of characters in `\w`.
const WORD_CHARACTERS: usize = 200_000;
/// An upper bound for the number of characters in `\d`, `\s` and ASCII classes.
const FEW_CHARACTERS: usize = 1_000;
/// The number of operations charged per Unicode table. A class such as `\w` loads one table.
const TABLE_OPERATIONS: usize = 20_000;
/// The number of Unicode tables charged for a class of the form `\p{name=value}`. The costliest
/// is `\p{age=16.0}`, which merges the tables of all Unicode versions.
const MAX_TABLES_PER_PROPERTY: usize = 100;
/// The number of operations charged per character of a case-insensitive class.
const FOLDING_OPERATIONS: usize = 10;
/// The number of operations charged per syntax node, and again for each repetition of the node.
const NODE_OPERATIONS: usize = 10;
/// The number of syntax nodes charged per byte of a class such as `[a-z_]`. The compiler visits
/// all ranges of the class again for each repetition.
const NODES_PER_CLASS_BYTE: usize = 4;
/// The maximum number of repetitions that are charged. The compiler reaches its size limit of
/// 1 MiB before it makes more copies.
const MAX_COPIES: usize = 50_000;

/// The error for a pattern that is longer than [`MAX_PATTERN_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong;

impl fmt::Display for TooLong {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "it is longer than the limit of {MAX_PATTERN_BYTES} bytes")
    }
}

impl std::error::Error for TooLong {}

/// Estimates the number of operations needed to expand a pattern's classes and repetitions.
/// Returns 0 for invalid syntax, because the compilation then fails before the expansion.
pub fn expansion_operations(pattern: &str) -> Result<usize, TooLong> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(TooLong);
    }
    let Ok(tree) = ast::parse::Parser::new().parse(pattern) else { return Ok(0) };
    let Ok(operations) = ast::visit(&tree, Estimate::default());
    Ok(operations)
}

#[derive(Default)]
struct Estimate {
    /// Whether a flag for ignoring case has appeared so far.
    ignores_case: bool,
    tables: usize,
    /// The total width of all sets whose case may be folded.
    folded_characters: usize,
    /// The number of copies inside of each repetition around the current node, outermost first.
    copies: Vec<usize>,
    /// The number of nodes with all their copies.
    nodes: usize,
}

impl Estimate {
    fn add_flags(&mut self, flags: Option<&Flags>) {
        let state = flags.and_then(|flags| flags.flag_state(Flag::CaseInsensitive));
        self.ignores_case |= state == Some(true);
    }

    /// Counts a set whose case is folded as a whole, and returns an upper bound for its width. The
    /// parser limits the depth of the recursion.
    fn fold(&mut self, set: &ClassSet) -> usize {
        let width = match set {
            ClassSet::Item(item) => self.width(item),
            ClassSet::BinaryOp(operation) => self.fold(&operation.lhs) + self.fold(&operation.rhs),
        };
        self.add_folded(width.min(ALL_CHARACTERS))
    }

    /// Like [`Estimate::fold`], for a class such as `\pL`. It is folded before it is negated.
    fn fold_property(&mut self, class: &ClassUnicode) -> usize {
        let has_value = matches!(class.kind, ClassUnicodeKind::NamedValue { .. });
        self.tables += if has_value { MAX_TABLES_PER_PROPERTY } else { 1 };
        let width = if self.ignores_case && !has_value { property_width(class) } else { None };
        self.add_folded(width.unwrap_or(ALL_CHARACTERS))
    }

    fn add_folded(&mut self, width: usize) -> usize {
        if self.ignores_case {
            self.folded_characters = self.folded_characters.saturating_add(width);
        }
        width
    }

    /// Returns an upper bound for the width of a part of a set.
    fn width(&mut self, item: &ClassSetItem) -> usize {
        let (width, is_negated) = match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) => (1, false),
            ClassSetItem::Range(range) => ((range.start.c..=range.end.c).size_hint().0, false),
            ClassSetItem::Ascii(class) => (FEW_CHARACTERS, class.negated),
            ClassSetItem::Perl(class) => {
                self.tables += 1;
                let is_word = class.kind == ClassPerlKind::Word;
                (if is_word { WORD_CHARACTERS } else { FEW_CHARACTERS }, class.negated)
            }
            ClassSetItem::Unicode(class) => (self.fold_property(class), class.is_negated()),
            ClassSetItem::Bracketed(class) => (self.fold(&class.kind), class.negated),
            ClassSetItem::Union(union) => {
                (union.items.iter().map(|it| self.width(it)).sum(), false)
            }
        };
        if is_negated { ALL_CHARACTERS } else { width.min(ALL_CHARACTERS) }
    }
}

/// Returns the number of characters that have a property, or `None` if it is unknown.
fn property_width(class: &ClassUnicode) -> Option<usize> {
    let class = Ast::class_unicode(ClassUnicode { negated: false, ..class.clone() });
    let HirKind::Class(Class::Unicode(class)) =
        Translator::new().translate("", &class).ok()?.into_kind()
    else {
        return None;
    };
    Some(class.ranges().iter().map(ClassUnicodeRange::len).sum())
}

impl ast::Visitor for Estimate {
    type Output = usize;
    type Err = Infallible;

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        let copies = self.copies.last().copied().unwrap_or(1);
        self.nodes = self.nodes.saturating_add(copies);
        match node {
            Ast::Repetition(repetition) => {
                let copies = copies.saturating_mul(count_copies(&repetition.op.kind));
                self.copies.push(copies.min(MAX_COPIES));
            }
            Ast::Flags(set) => self.add_flags(Some(&set.flags)),
            Ast::Group(group) => self.add_flags(group.flags()),
            Ast::ClassPerl(_) => self.tables += 1,
            Ast::ClassUnicode(class) => _ = self.fold_property(class),
            Ast::ClassBracketed(class) => {
                let bytes = class.span.end.offset - class.span.start.offset;
                self.nodes = self.nodes.saturating_add(copies * bytes * NODES_PER_CLASS_BYTE);
                self.fold(&class.kind);
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_post(&mut self, node: &Ast) -> Result<(), Infallible> {
        if let Ast::Repetition(_) = node {
            self.copies.pop();
        }
        Ok(())
    }

    fn finish(self) -> Result<usize, Infallible> {
        let folding = FOLDING_OPERATIONS.saturating_mul(self.folded_characters);
        let nodes = NODE_OPERATIONS.saturating_mul(self.nodes);
        Ok(folding.saturating_add(nodes).saturating_add(TABLE_OPERATIONS * self.tables))
    }
}

/// Returns how often the compiler copies the part that an operator repeats.
fn count_copies(kind: &RepetitionKind) -> usize {
    let RepetitionKind::Range(range) = kind else { return 1 };
    let (RepetitionRange::Exactly(count)
    | RepetitionRange::AtLeast(count)
    | RepetitionRange::Bounded(_, count)) = *range;
    usize::try_from(count).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_costly_class_is_charged() {
        let one_fold = FOLDING_OPERATIONS * 1_000_000;
        for (pattern, folds) in [
            (r"(?i)[\S]", 1),
            (r"(?x)( ?i)[\S]", 1),
            (r"(?s-m)(?i:\p{Any}\P{Any}[\PL])", 3),
            (r"\p{age=16.0}\p{Age:15.0}\p{age=14.0}\p{age=13.0}\p{age=12.0}\p{age=11.0}", 1),
            (r"(?i)[[^a]b]", 1),
            (r"(?i)[[:^alpha:]]", 1),
            (r"(?i)[!-\x{10fffd}&&!-\x{10fffd}--\S~~\D]", 4),
        ] {
            assert!(expansion_operations(pattern).unwrap() > folds * one_fold, "{pattern}");
        }
    }

    #[test]
    fn usual_patterns_are_cheap() {
        for pattern in [r"(?i)^[a-z0-9-]+/[^/]+\.ya?ml$", r"^[\S]+\pL", r"(?-i)[\S]", "(?i)[("] {
            assert!(expansion_operations(pattern).unwrap() < 100_000, "{pattern}");
        }
    }

    #[test]
    fn a_property_is_charged_by_its_real_width() {
        let operations =
            expansion_operations(r"(?i)^[\pL\pN_-]+/[\pL\pN_-]+/[\pL\pN_.-]+$").unwrap();
        assert!((5_000_000..15_000_000).contains(&operations), "{operations}");
    }

    #[test]
    fn each_copy_of_a_repeated_part_is_charged() {
        let alternatives = ["ab"; 1_000].join("|");
        let operations = |pattern: String| expansion_operations(&pattern).unwrap();
        for repetitions in ["{6000}", "{6000,}", "{1,6000}", "{60}{100}"] {
            assert!(operations(format!("(?:{alternatives}){repetitions}")) > 100_000_000);
        }
        let class: String = ('\u{1000}'..'\u{1800}').step_by(2).collect();
        assert!(operations(format!("[{class}]{{2000}}")) > 200_000_000);
        assert!(operations("[a-z0-9-]{1,63}".to_owned()) < 100_000);
        assert!(operations(format!("a{{6000}}(?:{alternatives})+")) < 100_000);
    }

    #[test]
    fn a_long_pattern_is_refused() {
        assert_eq!(expansion_operations(&r"\W".repeat(2_049)), Err(TooLong));
    }
}
