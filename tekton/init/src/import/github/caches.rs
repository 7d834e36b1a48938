//! Translates the actions that cache files.
//!
//! On GitHub, any cache can be missing. If a cache cannot be translated exactly, it is therefore
//! enough to restore nothing.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;

use super::actions::{Action, paths};
use super::context::{JobContext, Target, output_variable};
use super::expression::split_template;
use super::known::action_of;
use crate::import::caches::{
    CacheUse, Transfers, keep_known_directories, locations, may_be_needed_later,
};
use crate::import::script::{checksum_suffix, path_pattern, run_suffix};
use crate::import::yaml::Node;
use crate::{codes, shell};

const CACHE: &str = "actions/cache";
const RESTORE: &str = "actions/cache/restore";
const SAVE: &str = "actions/cache/save";
/// Parts of expressions whose value changes with the commit or the run.
const CHANGING_PROPERTIES: [&str; 2] = [".sha", "github.run_"];

/// Finds the jobs of a workflow that may get cached files from earlier jobs.
pub fn find_transfers(jobs: &[(String, Node)], budget: &Budget) -> Transfers {
    let positions: BTreeMap<&str, usize> =
        jobs.iter().enumerate().map(|(index, (id, _))| (id.as_str(), index)).collect();
    let uses = jobs.iter().map(|(id, job)| {
        let has_needed_paths = |step: &&Node| {
            let text = step.get("with").and_then(|inputs| inputs.text_of("path"));
            text.is_some_and(|text| text.lines().map(str::trim).any(may_be_needed_later))
        };
        let steps = job.items_of("steps").into_iter().filter(has_needed_paths);
        let actions: Vec<String> = steps.filter_map(action_of).map(|(name, _)| name).collect();
        let needs = job.texts_of("needs").into_iter();
        CacheUse {
            job: id,
            predecessors: needs.filter_map(|need| positions.get(need).copied()).collect(),
            saves: actions.iter().any(|name| name == CACHE || name == SAVE),
            restores: actions.iter().any(|name| name == CACHE || name == RESTORE),
        }
    });
    Transfers::find(&uses.collect::<Vec<_>>(), budget)
}

/// Translates `actions/cache`, `actions/cache/restore` or `actions/cache/save`.
pub fn translate(context: &mut JobContext<'_>, step: &Node, inputs: &Node, action: &str) -> Action {
    let all = paths(context, inputs).unwrap_or_default();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    if all.is_empty() || all.iter().any(|path| path.starts_with('!')) {
        let message = "nothing is cached, because the paths are computed or exclude files";
        context.note(step, codes::INIT_FIELD, message);
        return Action::Setup(Vec::new());
    }
    if let Some(message) = keep_known_directories(&all, &mut context.script) {
        context.note(step, codes::INIT_FIELD, message);
    }
    let paths: Vec<&str> = all.iter().copied().filter(|path| may_be_needed_later(path)).collect();
    let transfers = &context.workflow.cache_transfers;
    let sources = transfers.source_arguments(context.id).filter(|_| action != SAVE);
    let passes_on = action != RESTORE && transfers.has_receiver(context.id);
    if paths.is_empty() || sources.is_none() && !passes_on {
        return Action::Setup(Vec::new());
    }
    let text = inputs.text_of("key").unwrap_or_default().trim();
    // With such `restore-keys`, the workflow accepts files that were saved for another checksum.
    let mut prefixes = inputs.text_of("restore-keys").unwrap_or_default().lines().map(str::trim);
    let accepts_older = prefixes.any(|prefix| !prefix.is_empty() && text.starts_with(prefix));
    let patterns = paths.iter().flat_map(|path| locations(path)).map(|path| path_pattern(&path));
    let patterns = patterns.collect::<Vec<_>>().join(" ");
    let key = key_word(context, text, &patterns, accepts_older);
    if action == SAVE {
        return Action::Setup(vec![format!("pass_on_files {key} {patterns}")]);
    }
    // The key is computed once, and kept in this variable until the files are passed on.
    let variable = format!("_cache_{}", context.final_commands.len());
    let mut commands = vec![format!("{variable}={key}")];
    if let Some(sources) = sources {
        // GitHub never replaces the files of a key.
        let mut on_hit = vec![if accepts_older { "true".into() } else { format!("{variable}=") }];
        // Otherwise `cache-hit` stays empty, so that the steps that create the files always run.
        let id = step.text_of("id").filter(|_| !accepts_older && paths.len() == all.len());
        on_hit.extend(id.map(|id| format!("{}=true", output_variable(id, "cache-hit"))));
        let on_hit = on_hit.join("; ");
        commands.push(format!("if receive_files \"${variable}\" {sources}; then {on_hit}; fi"));
    }
    if passes_on {
        let command = format!("pass_on_files \"${variable}\" {patterns}");
        context.final_commands.push(format!("[ -z \"${{{variable}-}}\" ] || {command}"));
    } else {
        commands.push(format!("unset {variable}"));
    }
    Action::Setup(commands)
}

/// Converts the key of a cache to a shell word. It includes the paths, as on GitHub.
fn key_word(context: &mut JobContext<'_>, text: &str, paths: &str, accepts_older: bool) -> String {
    let (mut key, mut rest) = (shell::escape(&format!("{paths} ")), text);
    let mut hashed = Vec::new();
    let mut changes_with_run = false;
    while let Some((before, expression, after)) = split_template(rest) {
        key.push_str(&shell::escape(before));
        let lowercase = expression.to_ascii_lowercase();
        let template = format!("${{{{ {expression} }}}}");
        let is_combined = ["&&", "||", "matrix."].iter().any(|part| lowercase.contains(part));
        if lowercase.starts_with("hashfiles") && !is_combined {
            hashed.extend(hashed_patterns(expression));
        } else if CHANGING_PROPERTIES.iter().any(|property| lowercase.contains(property)) {
            changes_with_run = true;
        } else {
            match context.expand(&template, Target::Quoted) {
                Ok(part) => key.push_str(&part),
                Err(_) => changes_with_run = true,
            }
        }
        rest = after;
    }
    let suffix = match (accepts_older, changes_with_run) {
        (false, true) => run_suffix(),
        (false, false) if !hashed.is_empty() => checksum_suffix(&hashed),
        _ => String::new(),
    };
    format!("\"{key}{}\"{suffix}", shell::escape(rest))
}

/// Returns the file patterns in a call of `hashFiles`. If the patterns are computed, returns a
/// pattern that matches all files.
fn hashed_patterns(expression: &str) -> Vec<&str> {
    let call = expression.trim().strip_prefix("hashFiles(").and_then(|call| call.strip_suffix(')'));
    let literals = call.and_then(|arguments| {
        let unquoted = arguments.split(',').map(|argument| {
            let text = argument.trim().strip_prefix('\'')?.strip_suffix('\'')?;
            (!text.contains(['\'', '\n'])).then_some(text)
        });
        unquoted.collect()
    });
    literals.unwrap_or_else(|| vec!["*"])
}
