//! A common limit for YAML texts that are parsed together.
//!
//! The limits of the parser apply to each text. They are not enough if one request has thousands of
//! files or annotations, each with a few aliases that expand to the maximum.

use tenon_limits::{Limit, Meter};

use super::yaml::MAX_NODES;
use crate::budget::ELEMENT_SIZE;

pub const MAX_YAML_SIZE: Limit = Limit::bytes("the values and copies in all files", 32 << 20);
/// The size in bytes that anchors and aliases can copy in any embedded text.
const MIN_EMBEDDED_BYTES: usize = 4 << 10;
/// The additional size in bytes that they can copy for each byte of an embedded text.
const EMBEDDED_FACTOR: usize = 16;

/// The size of the parsed YAML values. Each one counts as [`ELEMENT_SIZE`], and a copy also
/// counts with its text.
#[derive(Debug)]
pub struct YamlBudget {
    size: Meter,
    is_embedded: bool,
    /// The maximum number of values in each text.
    pub max_values: usize,
    /// Whether each alias stands for an empty map instead of a copy.
    pub skips_aliases: bool,
}

impl YamlBudget {
    /// Creates the budget for a set of files.
    pub fn for_files() -> YamlBudget {
        YamlBudget {
            size: Meter::new(MAX_YAML_SIZE),
            is_embedded: false,
            max_values: MAX_NODES,
            skips_aliases: false,
        }
    }

    /// Creates the budget for YAML in an annotation or a param, in proportion to its length.
    pub fn for_embedded(text: &str) -> YamlBudget {
        let value = (MIN_EMBEDDED_BYTES + text.len() * EMBEDDED_FACTOR) as u64;
        let size = Meter::new(Limit { value, ..MAX_YAML_SIZE });
        YamlBudget { size, is_embedded: true, ..YamlBudget::for_files() }
    }

    /// Returns the charged bytes, up to [`MAX_YAML_SIZE`].
    pub fn size(&self) -> usize {
        self.size.used().min(MAX_YAML_SIZE.as_usize())
    }

    /// Charges a number of values, and the bytes of their text. Fails with a message about the limit
    /// if nothing is left.
    pub fn charge(&mut self, values: usize, bytes: usize) -> Result<(), String> {
        let charged = self.size.charge(values * ELEMENT_SIZE + bytes);
        match (charged.and_then(|()| self.size.check_room(1)), self.is_embedded) {
            (Ok(()), _) => Ok(()),
            (Err(_), true) => Err(format!(
                "anchors and aliases can expand this text to at most {EMBEDDED_FACTOR} times its size"
            )),
            (Err(_), false) => Err(format!(
                "the values of all files, with the copies of anchors and aliases, exceed the limit \
                 of {MAX_YAML_SIZE}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::load::{Source, load};

    #[test]
    fn nested_merges_count_as_copies() {
        let keys: Vec<String> = (0..20_000).map(|number| format!("k{number}")).collect();
        let text = format!("{}{{{}{}", "{<<: ".repeat(60), keys.join(","), "}".repeat(61));
        let found =
            load(&[Source { name: "a".to_owned(), text: text.into() }], &Default::default());
        assert!(found.diagnostics.iter().any(|it| it.message.contains("all files")));
    }

    #[test]
    fn the_aliases_of_many_files_share_a_limit() {
        let (long, aliases) = ("x".repeat(10_000), "*a,".repeat(300));
        let text = format!("apiVersion: v1\nkind: Service\nspec: [&a {long}, {aliases}]");
        let is_refused = |count| {
            let files =
                vec![Source { name: "a.yaml".to_owned(), text: text.clone().into() }; count];
            let found = load(&files, &Default::default()).diagnostics;
            found.iter().any(|it| it.message.contains("all files"))
        };
        assert!(!is_refused(10) && is_refused(100));
    }
}
