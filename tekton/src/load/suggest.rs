//! Suggests the name that a user probably meant.

use strsim::osa_distance;

/// Maximum number of pairs of characters that are compared for one word.
const MAX_COMPARISONS: usize = 100_000;
/// Maximum number of known names that are compared with a misspelled name. Without this limit, a
/// file with thousands of wrong names would take too long.
const MAX_CANDIDATES: usize = 500;

/// Returns the known name that is most similar to a misspelled `word`, or `None` if all of them are
/// too different. An edit inserts, deletes or replaces a character, or swaps two adjacent ones.
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // Long words are not compared, which limits the cost.
    if word.is_empty() || word.len() > 64 {
        return None;
    }
    // At least one character must match, so words with a single letter have no suggestions.
    let allowed = (word.chars().count() / 3).clamp(1, 3).min(word.chars().count() - 1);
    let word = word.to_lowercase();
    candidates
        .take(MAX_CANDIDATES)
        .filter(|candidate| candidate.len().abs_diff(word.len()) <= 4 * allowed)
        .take(MAX_COMPARISONS / word.len().pow(2))
        .map(|candidate| (osa_distance(&word, &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_the_most_similar_name() {
        let fields = ["steps", "params", "workspaces", "results", "image", "script"];
        for (word, meant) in [
            ("step", Some("steps")),
            ("stepz", Some("steps")),
            ("workspace", Some("workspaces")),
            ("parms", Some("params")),
            ("imgae", Some("image")),
            ("scirpt", Some("script")),
            ("foo", None),
            ("", None),
        ] {
            assert_eq!(nearest(word, fields.into_iter()), meant, "{word}");
        }
        assert_eq!(nearest("b", ["a"].into_iter()), None);
    }
}
