//! Parses the names of results, records and logs.

use tenon_fault::{Fault, Result, codes};
use tenon_query::is_name;

/// The wildcard in a resource name that matches all namespaces or all results.
const WILDCARD: &str = "-";

/// Returns the variable parts of a resource name. For example, `NAMESPACE/results/UID` has the
/// parts NAMESPACE and UID.
pub fn parse_name<const N: usize>(name: &str, collections: [&str; N]) -> Result<Vec<String>> {
    let mut parts = Vec::with_capacity(N + 1);
    let mut rest = name.split('/');
    parts.extend(rest.next());
    for collection in collections {
        if rest.next() != Some(collection) {
            return Err(invalid_name(&collections));
        }
        parts.extend(rest.next());
    }
    let is_whole = parts.len() == N + 1 && rest.next().is_none();
    match is_whole && parts.iter().all(|part| is_name(part)) {
        true => Ok(parts.into_iter().map(str::to_owned).collect()),
        false => Err(invalid_name(&collections)),
    }
}

fn invalid_name(collections: &[&str]) -> Fault {
    let form: Vec<String> = collections.iter().map(|it| format!("/{it}/UID")).collect();
    let message = format!(
        "name must match NAMESPACE{}, of lower-case letters, digits, - and _",
        form.concat()
    );
    Fault::new(codes::INVALID_NAME, message)
}

/// Returns a segment of a resource name, or `None` if the segment is the wildcard.
pub fn specific(part: &str) -> Option<&str> {
    Some(part).filter(|part| *part != WILDCARD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_split_into_parts() {
        assert_eq!(parse_name("team/results/u1", ["results"]).unwrap(), ["team", "u1"]);
        assert_eq!(parse_name("-/results/-", ["results"]).unwrap(), ["-", "-"]);
        let record = parse_name("a/results/b/records/c", ["results", "records"]);
        assert_eq!(record.unwrap(), ["a", "b", "c"]);
        for wrong in ["", "a", "a/results/", "a/results/b/records/c", "A/results/b", "a/runs/b"] {
            let fault = parse_name(wrong, ["results"]).unwrap_err();
            assert_eq!(fault.code(), "invalid/name", "{wrong}");
            assert!(fault.0.message.starts_with("name must match NAMESPACE/results/UID"));
        }
        assert_eq!((specific("-"), specific("a")), (None, Some("a")));
    }
}
