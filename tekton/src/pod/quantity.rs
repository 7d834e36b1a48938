//! Parses, formats and divides Kubernetes quantities.

use crate::k8s::Quantity;

/// The suffixes of Kubernetes quantities, such as `Gi`, and their multipliers.
const SUFFIXES: &[(&str, i128)] = &[
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("Ei", 1 << 60),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
    ("E", 1_000_000_000_000_000_000),
];
const NANO: i128 = 1_000_000_000;
/// The largest parsed quantity, in billionths of its unit. Larger quantities are reduced to it, so
/// that rounding and adding cannot overflow. It is far above any real amount of memory.
const MAX_NANOS: i128 = 1 << 104;

/// Parses a Kubernetes quantity into billionths of its base unit. Returns `None` if it is invalid
/// or too large.
pub(super) fn parse(quantity: &Quantity) -> Option<i128> {
    nanos(&quantity.0)
}

/// Converts a Kubernetes quantity such as `100m`, `64Mi` or `1.5` to billionths. Smaller fractions
/// are rounded up, as in Kubernetes. Returns `None` if the quantity is invalid or too large.
pub fn nanos(text: &str) -> Option<i128> {
    let text = text.trim();
    let (sign, unsigned) = match text.strip_prefix('-') {
        Some(unsigned) => (-1, unsigned),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let end = unsigned.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(unsigned.len());
    let (number, suffix) = unsigned.split_at(end);
    let (factor, exponent) = match (suffix, SUFFIXES.iter().find(|(name, _)| *name == suffix)) {
        (_, Some((_, factor))) => (*factor, 0),
        ("", _) => (1, 0),
        ("m", _) => (1, -3),
        ("u", _) => (1, -6),
        ("n", _) => (1, -9),
        _ => (1, suffix.strip_prefix(['e', 'E'])?.parse::<i32>().ok()?),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let exponent = exponent.checked_add(9)?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let power = 10_i128.checked_pow(exponent.unsigned_abs())?;
    let value = digits.checked_mul(factor)?;
    let value = match exponent {
        0.. => value.checked_mul(power)?,
        _ => value / power + i128::from(value % power != 0),
    };
    Some(sign * value.min(MAX_NANOS))
}

/// Formats a quantity as Kubernetes does: `1024Mi` becomes `1Gi`. Returns `None` if the quantity is
/// invalid.
pub fn canonical_quantity(quantity: &Quantity) -> Option<String> {
    const DECIMAL: [(&str, u32); 10] = [
        ("E", 27),
        ("P", 24),
        ("T", 21),
        ("G", 18),
        ("M", 15),
        ("k", 12),
        ("", 9),
        ("m", 6),
        ("u", 3),
        ("n", 0),
    ];
    let value = parse(quantity)?;
    let text = quantity.0.trim();
    if value == 0 {
        return Some("0".to_owned());
    }
    if text.ends_with('i') && value % NANO == 0 && (value / NANO).abs() >= 1024 {
        let binary = SUFFIXES.iter().filter(|(name, _)| name.ends_with('i')).rev();
        let fits = |(_, size): &&(&str, i128)| (value / NANO) % size == 0;
        let (suffix, size) = binary.into_iter().find(fits).copied().unwrap_or(("", 1));
        return Some(format!("{}{suffix}", value / NANO / size));
    }
    let has_exponent = text.contains(['e', 'E']) && !text.ends_with('E');
    let fits = |(_, exponent): &&(&str, u32)| value % 10_i128.pow(*exponent) == 0;
    let (suffix, exponent) = DECIMAL.iter().find(fits)?;
    let number = value / 10_i128.pow(*exponent);
    Some(match (has_exponent, i64::from(*exponent) - 9) {
        (true, 0) => number.to_string(),
        (true, exponent) => format!("{number}e{exponent}"),
        (false, _) => format!("{number}{suffix}"),
    })
}

/// Divides a resource quantity equally among `steps` steps and returns one share. The rounding
/// depends on the resource `name`, such as `memory`.
pub(super) fn share(name: &str, quantity: &Quantity, steps: usize) -> Quantity {
    let (Some(value), Ok(steps)) = (parse(quantity), i128::try_from(steps)) else {
        return quantity.clone();
    };
    if matches!(name, "memory" | "ephemeral-storage") {
        // Kubernetes rounds fractions of a byte up before the division.
        let bytes = (value + NANO - 1) / NANO / steps.max(1);
        return Quantity(format_quantity(bytes, quantity.0.ends_with('i')));
    }
    let milli_size = NANO / 1_000;
    let milli = (value + milli_size - 1) / milli_size / steps.max(1);
    Quantity(if milli % 1_000 == 0 {
        format_quantity(milli / 1_000, false)
    } else {
        format!("{milli}m")
    })
}

/// Formats an integer as the shortest exact Kubernetes quantity, such as `512Mi`, `2k` or `7`.
fn format_quantity(value: i128, is_binary: bool) -> String {
    let best = SUFFIXES
        .iter()
        .filter(|(name, factor)| {
            name.ends_with('i') == is_binary && value != 0 && value % factor == 0
        })
        .max_by_key(|(_, factor)| *factor);
    match best {
        Some((name, factor)) => format!("{}{name}", value / factor),
        None => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_quantity_is_divided_without_an_overflow() {
        let largest = Quantity(format!("{}n", i128::MAX));
        for name in ["memory", "cpu"] {
            assert!(parse(&share(name, &largest, 2)) > Some(MAX_NANOS / 3), "{name}");
        }
    }

    #[test]
    fn quantities_are_parsed_and_divided() {
        let q = |text: &str| Quantity(text.into());
        assert_eq!(parse(&q("1.5")), Some(1_500_000_000));
        assert!(parse(&q("1Gi")) > parse(&q("1G")));
        assert_eq!(parse(&q("1e3")), parse(&q("1k")));
        assert_eq!(parse(&q("x")), None);
        for (text, expected) in [
            ("1", Some(1_000_000_000)),
            ("100m", Some(100_000_000)),
            ("0.5", Some(500_000_000)),
            (".5", Some(500_000_000)),
            ("1.", Some(1_000_000_000)),
            ("64Mi", Some(67_108_864_000_000_000)),
            ("1.5Ki", Some(1_536_000_000_000)),
            ("2e3", Some(2_000_000_000_000)),
            ("1e-3", Some(1_000_000)),
            ("1.5E-3", Some(1_500_000)),
            ("1E", Some(1_000_000_000_000_000_000_000_000_000)),
            ("0.1n", Some(1)),
            ("-1", Some(-1_000_000_000)),
            ("--1", None),
            ("", None),
            ("Mi", None),
            ("1x", None),
            ("1.2.3", None),
            ("1e999", None),
        ] {
            assert_eq!(nanos(text), expected, "{text}");
        }
        assert_eq!(canonical_quantity(&q("1e-3")).as_deref(), Some("1e-3"));
        for (name, text, steps, part) in [
            ("cpu", "2", 4, "500m"),
            ("cpu", "1", 3, "333m"),
            ("cpu", "4", 2, "2"),
            ("memory", "1Gi", 2, "512Mi"),
            ("memory", "3k", 3, "1k"),
        ] {
            assert_eq!(share(name, &q(text), steps), q(part), "{text}");
        }
    }
}
