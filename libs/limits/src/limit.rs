//! A limit, and the way in which messages and the manual write its value.

use std::fmt;

/// The unit of a [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    /// A number of things, with their name in the plural, such as `entries`.
    Count(&'static str),
}

/// An upper bound, with the words of its error message.
///
/// `Display` writes the value with its unit, such as `64 MiB` or `10,000 entries`. The generator of
/// `docs/reference/limits.md` reads the second argument of the constructors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The limited thing as it follows "for" in a sentence, such as `the paths of a snapshot`.
    pub name: &'static str,
    /// The largest permitted amount.
    pub value: u64,
    pub unit: Unit,
    /// The remedy as a clause in the imperative, such as `split the run`.
    pub advice: Option<&'static str>,
}

impl Limit {
    /// Creates a limit for a size.
    pub const fn bytes(name: &'static str, value: u64) -> Self {
        Self { name, value, unit: Unit::Bytes, advice: None }
    }

    /// Creates a limit for a number of `things`, such as `entries`.
    pub const fn count(name: &'static str, value: u64, things: &'static str) -> Self {
        Self { name, value, unit: Unit::Count(things), advice: None }
    }

    /// Adds a remedy to the error message.
    #[must_use]
    pub const fn with_advice(self, advice: &'static str) -> Self {
        Self { advice: Some(advice), ..self }
    }

    /// Returns the value for comparisons with lengths. It saturates at `usize::MAX`.
    pub const fn as_usize(&self) -> usize {
        if self.value > usize::MAX as u64 { usize::MAX } else { self.value as usize }
    }

    /// Accepts any amount up to and including the value.
    pub const fn check(&self, amount: u64) -> Result<(), LimitExceeded> {
        if amount > self.value { Err(self.exceeded()) } else { Ok(()) }
    }

    /// Returns the error for an amount above this limit.
    pub const fn exceeded(&self) -> LimitExceeded {
        LimitExceeded { limit: *self }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unit {
            Unit::Bytes => Bytes(self.value).fmt(out),
            Unit::Count(things) => write!(out, "{} {things}", Count(self.value)),
        }
    }
}

/// The error for an amount above a limit. Its message reads "the limit of 1 GiB for all paths is
/// exceeded", followed by the advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitExceeded {
    pub limit: Limit,
}

impl fmt::Display for LimitExceeded {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the limit of {} for {} is exceeded", self.limit, self.limit.name)?;
        self.limit.advice.map_or(Ok(()), |advice| write!(out, "; {advice}"))
    }
}

impl std::error::Error for LimitExceeded {}

/// Displays a size without rounding, in the largest suitable unit: `64 MiB`, `4.5 GB` or
/// `253 bytes`.
#[derive(Clone, Copy, Debug)]
pub struct Bytes(pub u64);

impl fmt::Display for Bytes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const GB: u64 = 1_000_000_000;
        const UNITS: [(u64, &str); 5] = [
            (1 << 40, "TiB"),
            (1 << 30, "GiB"),
            (1 << 20, "MiB"),
            (1_000_000, "MB"),
            (1 << 10, "KiB"),
        ];
        let size = self.0;
        let unit = UNITS.iter().find(|(unit, _)| size >= *unit && size.is_multiple_of(*unit));
        if size >= GB && size.is_multiple_of(GB / 10) {
            return match size % GB / (GB / 10) {
                0 => write!(out, "{} GB", Count(size / GB)),
                tenths => write!(out, "{}.{tenths} GB", Count(size / GB)),
            };
        }
        match unit {
            Some((unit, name)) => write!(out, "{} {name}", Count(size / unit)),
            None if size == 1 => out.write_str("1 byte"),
            None => write!(out, "{} bytes", Count(size)),
        }
    }
}

/// Displays a number with thousands separators, such as `10,000`.
#[derive(Clone, Copy, Debug)]
pub struct Count(pub u64);

impl fmt::Display for Count {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 / 1000 {
            0 => write!(out, "{}", self.0),
            thousands => write!(out, "{},{:03}", Count(thousands), self.0 % 1000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Count, Limit};

    #[test]
    fn sizes_are_exact_in_the_largest_unit() {
        for (size, text) in [
            (0, "0 bytes"),
            (1, "1 byte"),
            (1025, "1,025 bytes"),
            (4096, "4 KiB"),
            (25_000_000, "25 MB"),
            (64 << 20, "64 MiB"),
            (1536 << 20, "1,536 MiB"),
            (20 << 30, "20 GiB"),
            (4_500_000_000, "4.5 GB"),
            (200_000_000_000, "200 GB"),
            (u64::MAX, "18,446,744,073,709,551,615 bytes"),
        ] {
            assert_eq!(Bytes(size).to_string(), text);
        }
    }

    #[test]
    fn counts_have_separators() {
        let texts = [0, 999, 1000, 2_000_050].map(|count| Count(count).to_string());
        assert_eq!(texts, ["0", "999", "1,000", "2,000,050"]);
    }

    #[test]
    fn the_value_is_permitted_and_the_error_names_the_limit() {
        let limit = Limit::count("a copy", 2000, "entries");
        assert_eq!(limit.check(2000), Ok(()));
        let message = "the limit of 2,000 entries for a copy is exceeded";
        assert_eq!(limit.check(2001).unwrap_err().to_string(), message);
        let advised = limit.with_advice("delete files").exceeded();
        assert_eq!(advised.to_string(), format!("{message}; delete files"));
    }
}
