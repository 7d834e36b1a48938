//! Versions of packages, and constraints such as `0.6`, `>= 0.5, < 1` and `~> 0.5`. A constraint
//! without an operator only accepts this version.

use std::cmp::Ordering;

/// Maximum length of a version or constraint in bytes. Each part of a constraint is compared with
/// each version that a hub lists.
const MAX_LENGTH: usize = 128;

/// The numbers of a version, and its pre-release identifier, such as `rc.1`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Version {
    numbers: Vec<u64>,
    pre: String,
}

/// The conditions for selecting a version, such as `>= 0.5`. A version must meet all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    parts: Vec<(Operator, Version)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Greater,
    Less,
    AtLeast,
    AtMost,
    /// The `~>` operator: like `>=`, but only the last given component may increase. For example,
    /// `~> 0.5` accepts 0.6 but not 1.0.
    Compatible,
}

const OPERATORS: [(&str, Operator); 7] = [
    ("!=", Operator::NotEqual),
    (">=", Operator::AtLeast),
    ("<=", Operator::AtMost),
    ("~>", Operator::Compatible),
    ("=", Operator::Equal),
    (">", Operator::Greater),
    ("<", Operator::Less),
];

impl Version {
    fn parse(text: &str) -> Option<Version> {
        if text.len() > MAX_LENGTH {
            return None;
        }
        let text = text.strip_prefix('v').unwrap_or(text);
        // Build metadata after a plus sign is ignored.
        let text = text.split('+').next()?;
        let (numbers, pre) = text.split_once('-').unwrap_or((text, ""));
        let number =
            |part: &str| part.parse().ok().filter(|_| part.bytes().all(|b| b.is_ascii_digit()));
        let numbers = numbers.split('.').map(number).collect::<Option<Vec<u64>>>()?;
        Some(Version { numbers, pre: pre.to_owned() })
    }

    fn number(&self, at: usize) -> u64 {
        self.numbers.get(at).copied().unwrap_or_default()
    }

    fn compare(&self, other: &Version) -> Ordering {
        let length = self.numbers.len().max(other.numbers.len());
        let numbers = (0..length).map(|at| self.number(at).cmp(&other.number(at)));
        let numbers = numbers.fold(Ordering::Equal, Ordering::then);
        numbers.then_with(|| match (self.pre.is_empty(), other.pre.is_empty()) {
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            _ => compare_pre(&self.pre, &other.pre),
        })
    }

    /// Formats the version with at least three numbers, such as `0.5.0`.
    fn canonical(&self) -> String {
        let numbers: Vec<String> =
            (0..self.numbers.len().max(3)).map(|at| self.number(at).to_string()).collect();
        let pre = if self.pre.is_empty() { String::new() } else { format!("-{}", self.pre) };
        numbers.join(".") + &pre
    }
}

/// Compares pre-release identifiers part by part. Numeric parts are compared by value, and sort
/// before non-numeric parts.
fn compare_pre(one: &str, other: &str) -> Ordering {
    let (mut one, mut other) = (one.split('.'), other.split('.'));
    loop {
        let (left, right) = match (one.next(), other.next()) {
            (Some(left), Some(right)) => (left, right),
            (left, right) => return left.is_some().cmp(&right.is_some()),
        };
        let order = match (left.parse::<u64>(), right.parse::<u64>()) {
            (Ok(left), Ok(right)) => left.cmp(&right),
            (Ok(_), Err(_)) => Ordering::Less,
            (Err(_), Ok(_)) => Ordering::Greater,
            _ => left.cmp(right),
        };
        if order != Ordering::Equal {
            return order;
        }
    }
}

impl Constraint {
    /// Parses a constraint. Returns `None` if the text is not a constraint, for example `latest`.
    pub fn parse(text: &str) -> Option<Constraint> {
        if text.len() > MAX_LENGTH {
            return None;
        }
        let part = |part: &str| {
            let part = part.trim();
            let found = OPERATORS.iter().find_map(|(sign, operator)| {
                part.strip_prefix(sign).map(|rest| (*operator, rest.trim()))
            });
            let (operator, version) = found.unwrap_or((Operator::Equal, part));
            Some((operator, Version::parse(version)?))
        };
        let parts = text.split(',').map(part).collect::<Option<Vec<_>>>()?;
        Some(Constraint { parts })
    }

    fn accepts(&self, version: &Version) -> bool {
        self.parts.iter().all(|(operator, limit)| {
            // A range only accepts a pre-release if it contains a pre-release with the same
            // numbers.
            let is_in_range = match (version.pre.is_empty(), limit.pre.is_empty()) {
                (false, true) => false,
                (false, false) => (0..3).all(|at| version.number(at) == limit.number(at)),
                (true, _) => true,
            };
            if !is_in_range && !matches!(operator, Operator::Equal | Operator::NotEqual) {
                return false;
            }
            let order = version.compare(limit);
            match operator {
                Operator::Equal => order.is_eq(),
                Operator::NotEqual => order.is_ne(),
                Operator::Greater => order.is_gt(),
                Operator::Less => order.is_lt(),
                Operator::AtLeast => order.is_ge(),
                Operator::AtMost => order.is_le(),
                Operator::Compatible => {
                    let fixed = limit.numbers.len().saturating_sub(1);
                    order.is_ge() && (0..fixed).all(|at| version.number(at) == limit.number(at))
                }
            }
        })
    }

    /// Returns the highest version that meets the constraint, formatted with at least three
    /// components, such as `0.5.0`.
    pub fn best<'a>(&self, versions: impl IntoIterator<Item = &'a str>) -> Option<String> {
        let known = versions.into_iter().filter_map(Version::parse);
        let best = known.filter(|version| self.accepts(version)).max_by(Version::compare);
        best.map(|version| version.canonical())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greatest_accepted_version_is_selected() {
        let all = ["0.1", "0.5.0", "0.5.2", "v0.6", "0.10.0", "1.0.0-rc.1", "nonsense", "1.2"];
        for (constraint, best) in [
            ("0.6", Some("0.6.0")),
            ("= 0.6.0", Some("0.6.0")),
            ("v1.2", Some("1.2.0")),
            (">= 0.5, < 1", Some("0.10.0")),
            ("~> 0.5.0", Some("0.5.2")),
            ("~> 0.5", Some("0.10.0")),
            ("< 0.5", Some("0.1.0")),
            ("> 0.1, != 1.2, <= 0.6", Some("0.6.0")),
            ("1.0", None),
            ("7", None),
        ] {
            let found = Constraint::parse(constraint).unwrap().best(all);
            assert_eq!(found.as_deref(), best, "{constraint}");
        }
        for none in ["latest", "", ">=", "1..2", "1.x", "-1", ">= 1,", "99999999999999999999"] {
            assert_eq!(Constraint::parse(none), None, "{none}");
        }
    }

    #[test]
    fn pre_releases_are_less_than_releases() {
        let best =
            |versions: &[&str]| Constraint::parse("!= 0").unwrap().best(versions.iter().copied());
        assert_eq!(best(&["1.0.0-rc.2", "1.0.0-rc.10", "1.0.0-beta"]).unwrap(), "1.0.0-rc.10");
        assert_eq!(best(&["1.0.0-rc.2", "1.0.0"]).unwrap(), "1.0.0");
    }

    #[test]
    fn long_versions_and_constraints_are_ignored() {
        assert_eq!(Constraint::parse(&["1"; MAX_LENGTH].join(",")), None);
        assert_eq!(Version::parse(&["1"; MAX_LENGTH].join(".")), None);
    }
}
