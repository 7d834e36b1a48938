//! Combines CEL conditions, and simplifies those whose value is already known.

use std::fmt;

/// The length in bytes above which nothing more is added to a condition. This bounds the memory for
/// conditions that are rejected later, because they exceed `MAX_CONDITION_BYTES`.
const MAX_BYTES: usize = 2 * super::MAX_CONDITION_BYTES;

#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    Constant(bool),
    /// An expression that needs no parentheses as an operand of `&&`.
    Cel(String),
}

impl Condition {
    /// Returns the condition for changes that bypass path filters. With more files, the filters of a
    /// large project could exceed the limit of operations for one event.
    pub fn too_many_changes() -> Condition {
        Condition::Cel("size(files.all) > 3000".to_owned())
    }

    pub fn negate(self) -> Condition {
        match self {
            Condition::Constant(value) => Condition::Constant(!value),
            Condition::Cel(text) => Condition::Cel(format!("!({text})")),
        }
    }

    pub fn and(self, other: Condition) -> Condition {
        self.combine(other, false)
    }

    pub fn or(self, other: Condition) -> Condition {
        self.combine(other, true)
    }

    /// Returns `first` if this condition holds, and `second` otherwise.
    pub fn choose(self, first: Condition, second: Condition) -> Condition {
        if first == second { first } else { self.clone().and(first).or(self.negate().and(second)) }
    }

    /// Applies `||` if `deciding` is true, and `&&` otherwise.
    fn combine(self, other: Condition, deciding: bool) -> Condition {
        match (self, other) {
            (Condition::Constant(value), other) | (other, Condition::Constant(value)) => {
                if value == deciding { Condition::Constant(value) } else { other }
            }
            (Condition::Cel(left), Condition::Cel(right)) => Condition::Cel(match deciding {
                _ if left == right || left.len() > MAX_BYTES => left,
                _ if right.len() > MAX_BYTES => right,
                true => format!("({left} || {right})"),
                false => format!("{left} && {right}"),
            }),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Condition::Constant(value) => value.fmt(out),
            Condition::Cel(text) => out.write_str(text),
        }
    }
}
