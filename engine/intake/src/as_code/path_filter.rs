//! Path filters: the lists in `on-path-change` and `on-path-change-ignore`, and the patterns of
//! `pathChanged()`.
//!
//! Git lists paths such as `api/main.go`, but people also write `api`, `api/`, `./api/**` or
//! `!api/docs/**`. Read literally, these would match nothing, and tests would be skipped. A pattern
//! therefore matches the paths that it means, in addition to those that it spells.

use std::collections::BTreeMap;

use tenon_cel::{LimitExceeded, Meter};

use super::annotations::{AnnotationError, parse_list};
use super::pattern::{AnnotationPattern, InvalidPattern, PathSyntax};

/// The annotation with the paths whose changes start a run.
pub(super) const WANTED_PATHS: &str = "on-path-change";
/// The annotation with the paths whose changes do not count.
pub(super) const IGNORED_PATHS: &str = "on-path-change-ignore";

/// The effect of a match. An ambiguous pattern gets the meaning that starts more runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    Starts,
    Skips,
}

/// A list of patterns, in which the last one that matches a path decides.
pub(super) struct PathFilter {
    pub patterns: Vec<PathPattern>,
    /// The result for a path that no pattern matches.
    matches_others: bool,
}

/// One item of a [`PathFilter`].
pub(super) struct PathPattern {
    pub text: String,
    pub effect: Effect,
    /// Whether the pattern begins with `!`, and so removes paths from those of earlier patterns.
    is_negated: bool,
    meant: AnnotationPattern,
    /// The literal reading, if it differs. A name can begin with `!`, for example.
    literal: Option<AnnotationPattern>,
}

impl PathFilter {
    /// Parses [`WANTED_PATHS`] or [`IGNORED_PATHS`]. Returns `None` if the annotation is missing.
    pub fn parse(
        annotations: &BTreeMap<String, String>,
        name: &str,
        meter: &Meter,
    ) -> Result<Option<PathFilter>, AnnotationError> {
        let Some(items) = parse_list(annotations, name)? else { return Ok(None) };
        let effect = if name == IGNORED_PATHS { Effect::Skips } else { Effect::Starts };
        let filter = PathFilter::new(join_alternatives(items), effect, meter);
        filter.map(Some).map_err(|error| AnnotationError::invalid_path(name, &error))
    }

    /// Parses patterns. Empty ones, such as that after a final comma, are dropped.
    pub fn new(
        texts: Vec<String>,
        effect: Effect,
        meter: &Meter,
    ) -> Result<PathFilter, InvalidPattern> {
        let texts = texts.into_iter().filter(|text| !remove_quotes(text).is_empty());
        let patterns: Vec<PathPattern> =
            texts.map(|text| PathPattern::new(text, effect, meter)).collect::<Result<_, _>>()?;
        if patterns.is_empty() && effect == Effect::Starts {
            return Err(InvalidPattern::Empty);
        }
        let matches_others =
            effect == Effect::Starts && patterns.iter().all(|pattern| pattern.is_negated);
        Ok(PathFilter { patterns, matches_others })
    }

    pub fn matches(&self, path: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        for pattern in self.patterns.iter().rev() {
            if pattern.spells(path, meter)? {
                return Ok(true);
            }
            if pattern.meant.matches_any(std::iter::once(path), meter)? {
                return Ok(!pattern.is_negated);
            }
        }
        Ok(self.matches_others)
    }

    pub fn matches_any<'p>(
        &self,
        paths: impl Iterator<Item = &'p str>,
        meter: &Meter,
    ) -> Result<bool, LimitExceeded> {
        for path in paths {
            if self.matches(path, meter)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl PathPattern {
    fn new(text: String, of_list: Effect, meter: &Meter) -> Result<PathPattern, InvalidPattern> {
        let unquoted = remove_quotes(&text);
        let negated = unquoted.strip_prefix('!');
        let is_negated = negated.is_some();
        let effect = match (of_list, is_negated) {
            (Effect::Starts, false) | (Effect::Skips, true) => Effect::Starts,
            _ => Effect::Skips,
        };
        let path = normalize(negated.unwrap_or(unquoted));
        let literal = (path != text).then(|| AnnotationPattern::new(&text, meter)).transpose()?;
        let has_wildcard = |text: &str| text.contains(['*', '?']);
        let meant = match effect {
            Effect::Starts => {
                // Git lists a changed submodule by the path of its directory.
                let directory = path.strip_suffix("/**").filter(|path| !has_wildcard(path));
                let path = if path.is_empty() { "**" } else { directory.unwrap_or(&path) };
                let syntax = PathSyntax { matches_directories: true, star_matches_slash: true };
                AnnotationPattern::for_paths(path, syntax, meter)?
            }
            Effect::Skips => {
                // `**/build` may mean only scripts, and `/*.md` means only the top directory.
                let syntax = PathSyntax {
                    matches_directories: !has_wildcard(&path),
                    star_matches_slash: path == unquoted,
                };
                AnnotationPattern::for_paths(&path, syntax, meter)?
            }
        };
        Ok(PathPattern { text, effect, is_negated, meant, literal })
    }

    fn spells(&self, path: &str, meter: &Meter) -> Result<bool, LimitExceeded> {
        let literal = self.literal.as_ref();
        literal.map_or(Ok(false), |literal| literal.matches_any(std::iter::once(path), meter))
    }

    /// Returns whether the pattern matches one of the sorted paths that `counts`. A leading `!` is ignored.
    pub fn names_any(
        &self,
        paths: &[&str],
        counts: &dyn Fn(&str) -> Result<bool, LimitExceeded>,
        meter: &Meter,
    ) -> Result<bool, LimitExceeded> {
        for pattern in std::iter::once(&self.meant).chain(&self.literal) {
            for path in select_by_prefix(paths, pattern.prefix()) {
                if pattern.matches_any(std::iter::once(*path), meter)? && counts(path)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Returns those of the sorted paths that begin with a text.
pub(super) fn select_by_prefix<'a, 'p>(paths: &'a [&'p str], prefix: &str) -> &'a [&'p str] {
    let (_, rest) = paths.split_at(paths.partition_point(|path| *path < prefix));
    rest.split_at(rest.partition_point(|path| path.starts_with(prefix))).0
}

/// Returns a path that a pattern without classes and alternatives matches.
pub fn example_path(pattern: &str) -> String {
    normalize(pattern).replace(['*', '?'], "x")
}

/// Joins the items of a list that were split at a comma between `{` and `}`.
fn join_alternatives(items: Vec<String>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    let mut depth = 0_usize;
    for item in items {
        let count =
            |brace: &str| item.matches(brace).count() - item.matches(&format!("\\{brace}")).count();
        let is_continued = depth > 0;
        depth = (depth + count("{")).saturating_sub(count("}"));
        match joined.last_mut() {
            Some(last) if is_continued => last.extend([",", &item]),
            _ => joined.push(item),
        }
    }
    joined
}

/// Removes the quotes around an item, as in `"['api/**']"`.
fn remove_quotes(text: &str) -> &str {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// Converts a pattern to the form in which Git lists paths. A leading `../` leads from `.tekton/` to
/// the top directory. The result is empty for the top directory itself.
fn normalize(pattern: &str) -> String {
    let pattern = normalize_alternatives(&replace_windows_separators(pattern));
    let mut names = Vec::new();
    for name in pattern.split('/') {
        match name {
            "" | "." => {}
            ".." => _ = names.pop(),
            name => names.push(name),
        }
    }
    if pattern.ends_with('/') && !names.is_empty() {
        names.push("**");
    }
    names.join("/")
}

/// Normalizes each alternative of a pattern such as `{./api,web/}`, which begins with a simple group.
fn normalize_alternatives(pattern: &str) -> String {
    let group = pattern.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let Some((inside, rest)) = group.filter(|(inside, _)| !inside.contains(['{', '\\'])) else {
        return pattern.to_owned();
    };
    let normalize_one = |alternative: &str| {
        let path = alternative.trim_start_matches("./").trim_start_matches('/');
        if rest.is_empty() && path.ends_with('/') { format!("{path}**") } else { path.to_owned() }
    };
    format!("{{{}}}{rest}", inside.split(',').map(normalize_one).collect::<Vec<_>>().join(","))
}

/// Replaces each backslash with `/`, unless it escapes punctuation such as `[`.
fn replace_windows_separators(pattern: &str) -> String {
    let mut replaced = String::new();
    let mut chars = pattern.chars().peekable();
    while let Some(character) = chars.next() {
        if character != '\\' {
            replaced.push(character);
        } else if let Some(escaped) =
            chars.next_if(|next| !next.is_alphanumeric() && !"*_\\".contains(*next))
        {
            replaced.extend(['\\', escaped]);
        } else {
            replaced.push('/');
        }
    }
    replaced
}

#[cfg(test)]
mod tests {
    use tenon_cel::CostBudget;
    use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

    use super::*;

    fn parse(name: &str, list: &str) -> Result<PathFilter, AnnotationError> {
        let annotations = [(format!("{PIPELINES_AS_CODE_PREFIX}{name}"), list.to_owned())].into();
        PathFilter::parse(&annotations, name, &CostBudget::default().meter()).map(Option::unwrap)
    }

    /// Checks a list against paths that are separated by spaces.
    fn assert_matches(name: &str, list: &str, matching: &str, others: &str) {
        let (filter, meter) = (parse(name, list).unwrap(), CostBudget::default().meter());
        for (paths, expected) in [(matching, true), (others, false)] {
            for path in paths.split_whitespace() {
                assert_eq!(filter.matches(path, &meter), Ok(expected), "{name}: {list} {path}");
            }
        }
    }

    #[test]
    fn all_spellings_of_a_directory_match_its_files_and_no_others() {
        let spellings = r#"api api/ api/** ./api ./api/ ./api/** /api /api/** ../api/** api//**
            api/./** web/../api/** api/**/ api/**/*.sh api\** .\api\ 'api/**' "api/" {api,lib}
            {api/,lib/} {./api,./lib}/**"#;
        for spelling in spellings.split_whitespace() {
            for name in [WANTED_PATHS, IGNORED_PATHS] {
                let (inside, outside) =
                    ("api/test.sh api/v1/a.sh", "api2/a.sh web/api/a.sh api.sh");
                assert_matches(name, &format!("[{spelling}]"), inside, outside);
            }
        }
    }

    #[test]
    fn wanted_paths_match_what_their_author_means() {
        for (list, matching, others) in [
            ("**/go.mod", "go.mod a/b/go.mod", "ago.mod a/cargo.mod"),
            ("a**/b", "a/b ax/y/b", "ab"),
            ("*/go.mod", "a/go.mod", "go.mod"),
            ("*/", "a/b", "README.md"),
            ("services/*/src", "services/a/src/main.go", "services/a/src2/main.go"),
            ("[vendor/library/**]", "vendor/library", "vendor/library2"),
            ("[.]", "README.md a/b", ""),
            ("[api/**, ]", "api/a", "web/a"),
            ("[api/**/*.{js,ts}, lib]", "api/a.js api/b/c.ts lib/a", "api/a.go"),
            (r"[app/\[id\]/**]", "app/[id]/page.js", "app/i/page.js"),
            (r"[my\_app/**]", "my_app/a", "web/a"),
            ("[api/**, !api/docs, api/docs/spec.json]", "api/a api/docs/spec.json", "api/docs/a b"),
            ("[api/**, !api/*.md]", "api/fixtures/a.md", "api/README.md"),
            ("[!docs/**]", "api/a", "docs/a"),
            ("[api/**, !notes/**]", "!notes/a", "notes/a"),
        ] {
            assert_matches(WANTED_PATHS, list, matching, others);
        }
    }

    #[test]
    fn ambiguous_ignored_paths_get_their_narrow_meaning() {
        for (list, matching, others) in [
            ("*.md", "README.md docs/a.md", "parser.md/main.go"),
            ("**/*.md", "README.md docs/a.md", "main.go"),
            ("[/*.md, ./*.txt]", "README.md a.txt", "src/prompt.md src/CMakeLists.txt"),
            ("**/build", "build tools/build", "src/build/main.go"),
            ("docs/", "docs/a", "docs src/docs/a"),
            ("[/, ., ./, .., '']", "", "README.md a/b"),
            ("[docs/**, !docs/examples]", "docs/a.md", "docs/examples/a.go"),
            ("[!src/**]", "", "src/a docs/a"),
        ] {
            assert_matches(IGNORED_PATHS, list, matching, others);
        }
    }

    #[test]
    fn a_list_without_a_meaning_is_an_error() {
        for (list, expected) in [("['']", "is empty"), ("[./{api, web]", "\"./{api,web\"")] {
            let error = parse(WANTED_PATHS, list).err().unwrap();
            assert!(error.message.contains(expected), "{error:?}");
        }
    }
}
