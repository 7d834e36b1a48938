//! Label selectors in the syntax of `kubectl --selector`, for example `app=web,!test`.
//!
//! Lists of runs, retention rules and the Kubernetes API use these selectors. The value after `=`
//! or `!=` can be any text without a comma. The Kubernetes API checks the values separately.

#![forbid(unsafe_code)]

/// Maximum number of requirements in the selector of a request.
pub const MAX_REQUIREMENTS: usize = 100;

/// A Kubernetes-style label selector. An object matches if its labels meet all of the requirements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelSelector(Vec<(String, LabelRequirement)>);

/// The condition that a selector places on one label. The values of `In` and `NotIn` are sorted for
/// a binary search.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LabelRequirement {
    Exists,
    DoesNotExist,
    In(Vec<String>),
    NotIn(Vec<String>),
    GreaterThan(i64),
    LessThan(i64),
}

impl LabelRequirement {
    fn is_met_by(&self, value: Option<&str>) -> bool {
        let is_in = |values: &[String]| {
            value.is_some_and(|value| values.binary_search_by_key(&value, String::as_str).is_ok())
        };
        let number = || value.and_then(|value| value.parse::<i64>().ok());
        match self {
            LabelRequirement::Exists => value.is_some(),
            LabelRequirement::DoesNotExist => value.is_none(),
            LabelRequirement::In(values) => is_in(values),
            LabelRequirement::NotIn(values) => !is_in(values),
            LabelRequirement::GreaterThan(limit) => number().is_some_and(|number| number > *limit),
            LabelRequirement::LessThan(limit) => number().is_some_and(|number| number < *limit),
        }
    }
}

impl LabelSelector {
    /// Parses a comma-separated list of label requirements. The supported forms are `a=b`, `a==b`,
    /// `a!=b`, `a`, `!a`, `a in (b,c)`, `a notin (b,c)`, `a>1` and `a<1`. On failure, returns a
    /// description of the first syntax error.
    pub fn parse(text: &str) -> Result<LabelSelector, String> {
        let (mut rest, mut requirements) = (text.trim(), Vec::new());
        while !rest.is_empty() {
            requirements.push(parse_requirement(&mut rest)?);
            if !skip(&mut rest, ",") && !rest.is_empty() {
                return Err(format!("found {rest:?}, expected: ',' or the end of the selector"));
            }
        }
        Ok(LabelSelector(requirements))
    }

    /// Parses the selector of an API request, and fails if it has more than [`MAX_REQUIREMENTS`].
    /// Stored selectors, such as those of retention rules, use [`LabelSelector::parse`] instead.
    pub fn parse_for_request(text: &str) -> Result<LabelSelector, String> {
        let selector = LabelSelector::parse(text)?;
        if selector.0.len() > MAX_REQUIREMENTS {
            return Err(format!("more than the limit of {MAX_REQUIREMENTS} requirements"));
        }
        Ok(selector)
    }

    /// Returns whether an object meets all requirements. `label` returns the value of one label of
    /// the object.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0.iter().all(|(key, requirement)| requirement.is_met_by(label(key)))
    }

    /// Returns the key of each requirement, with the values that the requirement lists.
    pub fn keys_and_values(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.0.iter().map(|(key, requirement)| match requirement {
            LabelRequirement::In(values) | LabelRequirement::NotIn(values) => (&**key, &values[..]),
            _ => (&**key, &[][..]),
        })
    }
}

/// Removes `prefix` and the whitespace after it from the text. Returns `false` if the text does not
/// start with `prefix`.
fn skip(text: &mut &str, prefix: &str) -> bool {
    let Some(rest) = text.strip_prefix(prefix) else { return false };
    *text = rest.trim_start();
    true
}

/// Consumes `text` up to the first character that matches `is_end`. Returns the consumed part,
/// trimmed of whitespace.
fn take_until<'a>(text: &mut &'a str, is_end: fn(char) -> bool) -> &'a str {
    let (taken, rest) = text.split_at(text.find(is_end).unwrap_or(text.len()));
    *text = rest.trim_start();
    taken.trim()
}

/// Parses and consumes one requirement at the start of `text`. Returns the label key and the
/// requirement.
fn parse_requirement(text: &mut &str) -> Result<(String, LabelRequirement), String> {
    let is_negated = skip(text, "!");
    let key = take_until(text, |c| !c.is_ascii_alphanumeric() && !"-_./".contains(c));
    if key.is_empty() {
        return Err(format!("found {text:?}, expected: a label key"));
    }
    let value = |text: &mut &str| take_until(text, |c| c == ',').to_owned();
    let number = |value: String| value.parse().map_err(|_| format!("{value:?} is not an integer"));
    let requirement = if is_negated {
        LabelRequirement::DoesNotExist
    } else if text.is_empty() || text.starts_with(',') {
        LabelRequirement::Exists
    } else if skip(text, "==") || skip(text, "=") {
        LabelRequirement::In(vec![value(text)])
    } else if skip(text, "!=") {
        LabelRequirement::NotIn(vec![value(text)])
    } else if skip(text, "in") {
        LabelRequirement::In(parse_values(text)?)
    } else if skip(text, "notin") {
        LabelRequirement::NotIn(parse_values(text)?)
    } else if skip(text, ">") {
        LabelRequirement::GreaterThan(number(value(text))?)
    } else if skip(text, "<") {
        LabelRequirement::LessThan(number(value(text))?)
    } else {
        return Err(format!("found {text:?}, expected: in, notin, =, ==, !=, <, >"));
    };
    Ok((key.to_owned(), requirement))
}

/// Parses and consumes a value list such as `(b,c)` at the start of `text`.
fn parse_values(text: &mut &str) -> Result<Vec<String>, String> {
    if !skip(text, "(") {
        return Err(format!("found {text:?}, expected: '('"));
    }
    let values = take_until(text, |c| c == ')');
    if !skip(text, ")") {
        return Err("found the end of the selector, expected: ')'".to_owned());
    }
    let mut values: Vec<String> = values.split(',').map(|value| value.trim().to_owned()).collect();
    values.sort_unstable();
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::LabelSelector;

    const LABELS: [(&str, &str); 5] = [
        ("app", "web"),
        ("tekton.dev/pipeline", "build"),
        ("n", "5"),
        ("e", ""),
        ("title", "fix (a=b)"),
    ];

    #[test]
    fn all_forms_of_requirements_are_supported() {
        let label = |key: &str| LABELS.iter().find(|it| it.0 == key).map(|it| it.1);
        for (selector, matches) in [
            ("", true),
            ("app=web", true),
            ("app == web", true),
            ("app = db", false),
            ("app!=web", false),
            ("other!=web", true),
            ("app", true),
            ("!app", false),
            ("!other,app", true),
            ("app in (db, web)", true),
            ("app in (web, db, cache, api)", true),
            ("app in (db)", false),
            ("app notin (db,cache)", true),
            ("other notin (db)", true),
            ("app notin (web),app", false),
            ("tekton.dev/pipeline=build,app=web", true),
            ("e=", true),
            ("app=", false),
            ("in", false),
            ("title = fix (a=b) , ! old", true),
            ("n>4", true),
            ("n<5", false),
            ("app>1", false),
        ] {
            let parsed = LabelSelector::parse(selector).unwrap();
            assert_eq!(parsed.matches(label), matches, "{selector}");
        }
    }

    #[test]
    fn only_the_selector_of_a_request_has_a_limit() {
        let selector = |count| vec!["!a"; count].join(",");
        assert!(LabelSelector::parse_for_request(&selector(100)).is_ok());
        let why = LabelSelector::parse_for_request(&selector(101)).unwrap_err();
        assert!(why.contains("limit of 100 requirements"), "{why}");
        assert!(LabelSelector::parse(&selector(101)).is_ok());
    }

    #[test]
    fn syntax_errors_are_rejected() {
        for wrong in
            ["a b", "=b", "a in b", "a in (b", "a in (b) c", ",", "a,,b", "n>x", "!", "!a=b"]
        {
            assert!(LabelSelector::parse(wrong).is_err(), "{wrong}");
        }
    }
}
