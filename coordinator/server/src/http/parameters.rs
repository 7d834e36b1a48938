//! Parses the query parameters of a URL. Unknown names are rejected, because a request with a
//! misspelled filter would return too much.

use axum::extract::Query;
use axum::http::Uri;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::did_you_mean;

use super::query_parameters::Parameter;

/// Query parameters that every HTTP route accepts.
const COMMON_PARAMETERS: [&str; 1] = ["stale"];

/// The query parameters that the route handler has not consumed yet, as name-value pairs.
pub struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub fn parse(uri: &Uri) -> Result<Parameters> {
        let query = Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map_err(|error| Fault::new(codes::INVALID_QUERY, error.body_text()))?;
        Ok(Parameters(query.0))
    }

    /// Returns an error if the request contains a query parameter that the route does not support.
    pub fn refuse_unknown(&self, known: &[Parameter]) -> Result<()> {
        let mut names: Vec<&str> = known.iter().map(|it| it.name).collect();
        names.extend(COMMON_PARAMETERS);
        match self.0.iter().find(|(name, _)| !names.contains(&name.as_str())) {
            None => Ok(()),
            Some((name, _)) => {
                let hint = did_you_mean(name, &names)
                    .unwrap_or_else(|| format!("supported parameters: {}", names.join(", ")));
                Err(Fault::new(
                    codes::INVALID_PARAMETER,
                    format!("unknown query parameter {name:?}"),
                )
                .hint(hint)
                .field(name))
            }
        }
    }

    /// Returns the value of a query parameter, or an empty string if it is missing.
    pub fn text(&mut self, name: &str) -> Result<String> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    /// Returns the value of a query parameter, or `None` if it is missing. Fails if the parameter
    /// occurs several times.
    pub fn optional(&mut self, name: &str) -> Result<Option<String>> {
        let mut values = self.all(name);
        match values.len() {
            0 => Ok(None),
            1 => Ok(values.pop()),
            several => {
                let message = format!(
                    "the query parameter {name} occurs {several} times, but only one value is \
                     allowed"
                );
                Err(Fault::new(codes::INVALID_PARAMETER, message).field(name))
            }
        }
    }

    /// Returns all values of a query parameter that may occur several times.
    pub fn all(&mut self, name: &str) -> Vec<String> {
        self.0.extract_if(.., |(key, _)| key == name).map(|(_, value)| value).collect()
    }

    /// Returns all values of a query parameter that may occur several times. Each occurrence can
    /// contain several values, separated by commas.
    pub fn list(&mut self, name: &str) -> Vec<String> {
        let values = self.all(name);
        let parts = values.iter().flat_map(|value| value.split(','));
        parts.map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
    }

    /// Parses each value of a query parameter as `NAME=VALUE` and returns the pairs.
    pub fn pairs(&mut self, name: &str) -> Result<Vec<(String, String)>> {
        let pair = |text: String| match text.split_once('=') {
            Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
            None => {
                let message = format!(
                    "invalid value {text:?} of the query parameter {name}: expected NAME=VALUE"
                );
                Err(Fault::new(codes::INVALID_PARAMETER, message).field(name))
            }
        };
        self.all(name).into_iter().map(pair).collect()
    }

    /// Returns the value of a numeric query parameter, or `None` if it is missing.
    pub fn number<T: std::str::FromStr>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.optional(name)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| {
            Fault::new(
                codes::INVALID_PARAMETER,
                format!(
                    "invalid value {text:?} of the query parameter {name}: expected a number in \
                     the valid range"
                ),
            )
            .field(name)
        })
    }

    /// Returns the value of a boolean query parameter, or `None` if it is missing. A parameter
    /// without a value counts as `true`.
    pub fn flag(&mut self, name: &str) -> Result<Option<bool>> {
        match self.optional(name)?.as_deref() {
            None => Ok(None),
            Some("true" | "1" | "") => Ok(Some(true)),
            Some("false" | "0") => Ok(Some(false)),
            Some(other) => {
                let message = format!(
                    "invalid value {other:?} of the query parameter {name}: expected true or false"
                );
                Err(Fault::new(codes::INVALID_PARAMETER, message).field(name))
            }
        }
    }
}

/// The type of a request field that a query parameter sets.
pub trait FromQuery: Sized {
    /// Returns the value of a query parameter, or the default value if it is missing.
    fn from_query(query: &mut Parameters, name: &str) -> Result<Self>;
}

/// Implements [`FromQuery`] for a type, and for the same type in an `optional` field.
macro_rules! from_query {
    ($($type:ty: $read:ident),*) => {$(
        impl FromQuery for Option<$type> {
            fn from_query(query: &mut Parameters, name: &str) -> Result<Self> {
                query.$read(name)
            }
        }

        impl FromQuery for $type {
            fn from_query(query: &mut Parameters, name: &str) -> Result<Self> {
                Ok(query.$read(name)?.unwrap_or_default())
            }
        }
    )*};
}

from_query!(String: optional, bool: flag, u32: number, u64: number);

impl FromQuery for Vec<String> {
    fn from_query(query: &mut Parameters, name: &str) -> Result<Self> {
        Ok(query.list(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(query: &str) -> Parameters {
        Parameters::parse(&format!("/x?{query}").parse().unwrap()).unwrap()
    }

    #[test]
    fn values_are_parsed() {
        let mut query = parsed("n=7&flag&list=a,b&list=c&p=k%3Dv%26w&bad=x");
        assert_eq!(query.number::<u64>("n").unwrap(), Some(7));
        assert_eq!(query.flag("flag").unwrap(), Some(true));
        assert_eq!(query.list("list"), ["a", "b", "c"]);
        assert_eq!(query.pairs("p").unwrap(), [("k".to_owned(), "v&w".to_owned())]);
        assert_eq!(query.number::<u64>("bad").unwrap_err().code(), "invalid/parameter");
        assert_eq!(query.text("absent").unwrap(), "");
        assert!(parsed("a=1&a=2").optional("a").is_err());
        assert!(parsed("a=perhaps").flag("a").is_err());
        assert!(parsed("p=novalue").pairs("p").is_err());
    }

    #[test]
    fn the_error_for_a_misspelled_name_suggests_the_right_one() {
        let known = [Parameter { name: "namespace", description: "", kind: "string", many: false }];
        let fault = parsed("namespce=x").refuse_unknown(&known).unwrap_err();
        assert_eq!(fault.0.hint, "did you mean \"namespace\"?");
    }
}
