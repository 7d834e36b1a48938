//! Translates `rules`, `only` and `except` to CEL conditions, which Tenon evaluates for each event.
//!
//! If a part of a rule is only known on GitLab, the condition holds whenever GitLab might start the
//! job, and is marked as inexact.

use std::collections::BTreeMap;

use regex_lite::Regex;

use super::conditions::{Evaluator, MAX_NESTING, OTHER_EVENTS, matches_pattern, split};
use super::rules::{Scenario, inactive_reason};
use crate::import::yaml::Node;
use crate::project::Project;
use crate::triggers::{Condition, TAG_PREFIX, guess_main_branches, is_plain_name};

/// Maximum length in bytes of a regular expression, and of the patterns of one `changes`.
const MAX_PATTERN_BYTES: usize = 2_000;

/// A kind of GitLab pipeline.
#[derive(Clone, Copy, PartialEq)]
pub enum Source {
    MergeRequest,
    /// The branch pipeline for the source of a merge request.
    RequestBranch,
    Branch,
    Tag,
    Schedule,
    Web,
}

/// The conditions under which something certainly holds, and under which it may hold.
#[derive(Clone)]
pub struct Bounds {
    lower: Condition,
    pub upper: Condition,
    is_exact: bool,
}

impl Bounds {
    fn exact(condition: Condition) -> Bounds {
        Bounds { lower: condition.clone(), upper: condition, is_exact: true }
    }

    pub fn constant(value: bool) -> Bounds {
        Bounds::exact(Condition::Constant(value))
    }

    fn of(value: Option<bool>) -> Bounds {
        let [lower, upper] = [false, true].map(|bound| Condition::Constant(value.unwrap_or(bound)));
        Bounds { lower, upper, is_exact: value.is_some() }
    }

    pub fn is_exact(&self) -> bool {
        self.is_exact || self.lower == self.upper
    }

    fn negate(self) -> Bounds {
        Bounds { lower: self.upper.negate(), upper: self.lower.negate(), ..self }
    }

    fn and(self, other: Bounds) -> Bounds {
        let is_exact = self.is_exact() && other.is_exact();
        Bounds { lower: self.lower.and(other.lower), upper: self.upper.and(other.upper), is_exact }
    }

    fn or(self, other: Bounds) -> Bounds {
        let is_exact = self.is_exact() && other.is_exact();
        Bounds { lower: self.lower.or(other.lower), upper: self.upper.or(other.upper), is_exact }
    }
}

fn any(all: impl IntoIterator<Item = Bounds>) -> Bounds {
    all.into_iter().fold(Bounds::constant(false), Bounds::or)
}

fn all(all: impl IntoIterator<Item = Bounds>) -> Bounds {
    all.into_iter().fold(Bounds::constant(true), Bounds::and)
}

#[derive(Clone, Copy)]
enum Operand<'a> {
    /// A text, or `null`.
    Constant(Option<&'a str>),
    /// The name of a branch or tag, which follows a prefix in a variable of CEL.
    Name(&'static str, &'static str),
    DefaultBranch,
    Unknown,
}

pub struct Translator<'a> {
    project: &'a Project<'a>,
    own: &'a BTreeMap<&'a str, &'a str>,
    source: Source,
    /// The text before the name of each variable: `pac.` in a placeholder.
    scope: &'static str,
    evaluator: Evaluator<'a>,
}

impl<'a> Translator<'a> {
    /// Creates a translator for the variables `own`, which the CI file defines.
    pub fn new(
        project: &'a Project<'a>,
        own: &'a BTreeMap<&'a str, &'a str>,
        source: Source,
        scope: &'static str,
    ) -> Translator<'a> {
        let scenario = Scenario::for_any_ref(source == Source::MergeRequest, source == Source::Tag);
        let evaluator = Evaluator::new(project, own.clone(), &scenario);
        Translator { project, own, source, scope, evaluator }
    }

    /// Returns when the `rules` of a job or of `workflow` start it automatically.
    pub fn rules(&self, owner: &Node) -> Bounds {
        owner.items_of("rules").into_iter().rev().fold(Bounds::constant(false), |later, rule| {
            let parts = [
                rule.text_of("if").map(|condition| self.condition(condition, 0)),
                rule.get("exists").map(|_| Bounds::of(self.evaluator.any_exists(rule))),
                rule.get("changes").map(|_| self.changes(rule)),
            ];
            let applies = all(parts.into_iter().flatten());
            match inactive_reason(rule.text_of("when").or(owner.text_of("when"))) {
                None => applies.or(later),
                Some(_) => applies.negate().and(later),
            }
        })
    }

    /// Returns when the keys `only` and `except` of a job allow it to start.
    pub fn filters(&self, job: &Node) -> Bounds {
        let parts = |key: &str| -> Vec<Bounds> {
            let Some(filter) = job.get(key) else { return Vec::new() };
            let refs = [job.texts_of(key), filter.texts_of("refs")].concat();
            let conditions = filter.texts_of("variables");
            let parts = [
                (!refs.is_empty()).then(|| any(refs.iter().map(|name| self.reference(name)))),
                (!conditions.is_empty())
                    .then(|| any(conditions.iter().map(|text| self.condition(text, 0)))),
                filter.get("changes").map(|_| self.changes(filter)),
            ];
            parts.into_iter().flatten().collect()
        };
        all(parts("only")).and(any(parts("except")).negate())
    }

    fn reference(&self, name: &str) -> Bounds {
        let source = self.source;
        Bounds::constant(match name {
            "branches" => !matches!(source, Source::MergeRequest | Source::Tag),
            "pushes" => matches!(source, Source::RequestBranch | Source::Branch | Source::Tag),
            "tags" => source == Source::Tag,
            "merge_requests" => source == Source::MergeRequest,
            "schedules" => source == Source::Schedule,
            "web" => source == Source::Web,
            _ if OTHER_EVENTS.split(' ').any(|event| event == name) => false,
            _ if name.contains('@') => {
                let name = name.split('@').next().unwrap_or_default();
                return self.reference(name).and(Bounds::of(None));
            }
            // Names and patterns select no merge request pipelines.
            _ if source == Source::MergeRequest => false,
            _ if name.starts_with('/') => return self.matches(self.ref_name(), name),
            _ => return self.equals(self.ref_name(), Operand::Constant(Some(name))),
        })
    }

    fn changes(&self, owner: &Node) -> Bounds {
        if matches!(self.source, Source::Tag | Source::Schedule | Source::Web) {
            return Bounds::constant(true);
        }
        let Some(node) = owner.get("changes").filter(|node| !node.has("compare_to")) else {
            return Bounds::of(None);
        };
        let patterns = [owner.texts_of("changes"), node.texts_of("paths")].concat();
        let size: usize = patterns.iter().map(|pattern| pattern.len() + 1).sum();
        let is_charged = self.project.budget.charge_operations(64 * size).is_ok();
        if !is_charged || !(1..=MAX_PATTERN_BYTES).contains(&size) {
            return Bounds::of(None);
        }
        let regexes: Option<Vec<String>> = patterns.into_iter().map(glob_to_regex).collect();
        let regex = regexes.map(|regexes| format!("^({})$", regexes.join("|")));
        let Some(regex) = regex.filter(|regex| Regex::new(regex).is_ok()) else {
            return Bounds::of(None);
        };
        let is_match = Condition::Cel(format!("files.all.exists(path, path.matches('{regex}'))"));
        let is_too_large = Condition::too_many_changes();
        let lower = is_too_large.clone().negate().and(is_match.clone());
        Bounds { lower, upper: is_too_large.or(is_match), is_exact: true }
    }

    fn condition(&self, text: &str, depth: usize) -> Bounds {
        let text = text.trim();
        if depth > MAX_NESTING || self.project.budget.charge_operations(8 * text.len()).is_err() {
            return Bounds::of(None);
        }
        for operator in ["||", "&&"] {
            let parts = split(text, operator);
            if parts.len() > 1 {
                let parts = parts.iter().map(|part| self.condition(part, depth + 1));
                return if operator == "||" { any(parts) } else { all(parts) };
            }
        }
        for operator in ["==", "!=", "=~", "!~"] {
            if let [left, right] = split(text, operator)[..] {
                let is_match = match (self.operand(left), self.operand(right)) {
                    (left, right) if operator.ends_with('=') => self.equals(left, right),
                    (left, Operand::Constant(Some(pattern))) => self.matches(left, pattern),
                    _ => Bounds::of(None),
                };
                return if operator.starts_with('!') { is_match.negate() } else { is_match };
            }
        }
        if let Some(inner) = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
            return self.condition(inner, depth + 1);
        }
        match self.operand(text) {
            Operand::Constant(value) => {
                Bounds::constant(value.is_some_and(|text| !text.is_empty()))
            }
            Operand::Name(..) | Operand::DefaultBranch => Bounds::constant(true),
            Operand::Unknown => Bounds::of(None),
        }
    }

    fn equals(&self, left: Operand<'_>, right: Operand<'_>) -> Bounds {
        let (variable, prefix, names) = match (left, right) {
            (Operand::Constant(left), Operand::Constant(right)) => {
                return Bounds::constant(left == right);
            }
            (Operand::Name(variable, prefix), other) | (other, Operand::Name(variable, prefix)) => {
                let names = match other {
                    Operand::Constant(None | Some("")) => return Bounds::constant(false),
                    Operand::Constant(Some(name)) if is_usable(name) => vec![name.to_owned()],
                    Operand::DefaultBranch => self.default_branches(),
                    _ => return Bounds::of(None),
                };
                (variable, prefix, names)
            }
            (Operand::Constant(None), Operand::DefaultBranch)
            | (Operand::DefaultBranch, Operand::Constant(None)) => return Bounds::constant(false),
            _ => return Bounds::of(None),
        };
        let names: Vec<String> = names.iter().map(|name| format!("'{prefix}{name}'")).collect();
        Bounds::exact(Condition::Cel(format!("{}{variable} in [{}]", self.scope, names.join(", "))))
    }

    fn default_branches(&self) -> Vec<String> {
        match &self.project.repository().default_branch {
            Some(name) => vec![name.clone()],
            None => guess_main_branches(self.project),
        }
    }

    /// Compares an operand with a regular expression in the notation `/pattern/flags`.
    fn matches(&self, operand: Operand<'_>, pattern: &str) -> Bounds {
        let budget = &self.project.budget;
        match operand {
            Operand::Constant(text) => {
                Bounds::of(matches_pattern(text.unwrap_or_default(), pattern, budget))
            }
            Operand::Name(variable, prefix) if matches_pattern("", pattern, budget).is_some() => {
                name_regex(pattern, prefix).map_or(Bounds::of(None), |regex| {
                    let scope = self.scope;
                    Bounds::exact(Condition::Cel(format!("{scope}{variable}.matches(r'{regex}')")))
                })
            }
            _ => Bounds::of(None),
        }
    }

    fn ref_name(&self) -> Operand<'static> {
        match self.source {
            Source::MergeRequest | Source::RequestBranch => Operand::Name("source_branch", ""),
            Source::Tag => Operand::Name("target_branch", TAG_PREFIX),
            Source::Branch | Source::Schedule | Source::Web => Operand::Name("target_branch", ""),
        }
    }

    fn operand<'s>(&'s self, text: &'s str) -> Operand<'s> {
        let name = text.trim().strip_prefix('$').map(|name| name.trim_matches(['{', '}']));
        let name = name.filter(|name| !self.own.contains_key(name)).unwrap_or_default();
        match (name, self.source) {
            ("CI_COMMIT_BRANCH", Source::MergeRequest | Source::Tag) => Operand::Constant(None),
            ("CI_COMMIT_BRANCH" | "CI_COMMIT_REF_NAME", _)
            | ("CI_COMMIT_TAG", Source::Tag)
            | ("CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", Source::MergeRequest) => self.ref_name(),
            ("CI_MERGE_REQUEST_TARGET_BRANCH_NAME", Source::MergeRequest) => {
                Operand::Name("target_branch", "")
            }
            ("CI_COMMIT_REF_SLUG", _) => Operand::Unknown,
            ("CI_DEFAULT_BRANCH", _) => Operand::DefaultBranch,
            ("CI_PIPELINE_SOURCE", Source::Schedule) => Operand::Constant(Some("schedule")),
            ("CI_PIPELINE_SOURCE", Source::Web) => Operand::Constant(Some("web")),
            _ => self.evaluator.operand(text).map_or(Operand::Unknown, Operand::Constant),
        }
    }
}

/// Returns whether a name can be a part of a condition. If a condition contains `refs/heads/`, all of
/// its branch names must be full names.
fn is_usable(name: &str) -> bool {
    is_plain_name(name) && !name.contains("refs/heads/")
}

/// Converts `/pattern/flags` to a regular expression for a name that follows `prefix`.
fn name_regex(pattern: &str, prefix: &str) -> Option<String> {
    let (regex, flags) = pattern.strip_prefix('/')?.rsplit_once('/')?;
    let regex = regex.replace("\\/", "/");
    if regex.len() > MAX_PATTERN_BYTES
        || regex.contains(|c: char| !c.is_ascii_graphic() || "'\"{}".contains(c))
        || ["$(", "refs/heads/"].iter().any(|part| regex.contains(part))
    {
        return None;
    }
    let flags = if flags.is_empty() { "" } else { "(?i)" };
    let has_anchor = |text: &str| text.replace("[^", "").contains('^') || text.contains("\\A");
    match regex.strip_prefix('^') {
        _ if prefix.is_empty() => Some(format!("{flags}{regex}")),
        Some(rest) if !has_anchor(rest) && split(rest, "|").len() == 1 && !rest.contains('/') => {
            Some(format!("{flags}^{prefix}{rest}"))
        }
        None if !has_anchor(&regex) => Some(format!("{flags}^{prefix}.*({regex})")),
        _ => None,
    }
}

/// Converts a pattern of `changes` to a regular expression without backslashes, braces and quotes.
fn glob_to_regex(pattern: &str) -> Option<String> {
    let mut regex = String::new();
    let mut depth = 0_usize;
    let mut rest = pattern.trim_start_matches("./");
    while let Some(c) = rest.chars().next() {
        if let Some(after) = rest.strip_prefix("**/") {
            regex.push_str("(.*/)?");
            rest = after;
            continue;
        }
        rest = &rest[c.len_utf8()..];
        match c {
            '*' => regex.push_str("[^/]*"),
            '?' => regex.push_str("[^/]"),
            '{' => {
                depth += 1;
                regex.push('(');
            }
            '}' => {
                depth = depth.checked_sub(1)?;
                regex.push(')');
            }
            ',' if depth > 0 => regex.push('|'),
            '.' | '+' | '(' | ')' => regex.extend(['[', c, ']']),
            _ if c.is_alphanumeric() || "/_-@ ,=%#~".contains(c) => regex.push(c),
            _ => return None,
        }
    }
    (!regex.contains("refs/heads/")).then_some(regex)
}
