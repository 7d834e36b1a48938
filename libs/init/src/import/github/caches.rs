//! Translates the actions that cache files.
//!
//! On GitHub, any cache can be missing. If a cache cannot be translated exactly, it is therefore
//! enough to restore nothing.

use super::actions::{Action, paths};
use super::context::{JobContext, Target, output_variable};
use super::expression::split_template;
use crate::import::script::{checksum_suffix, path_pattern, run_suffix};
use crate::import::yaml::Node;
use crate::{codes, shell};

/// Package manager cache directories that the `cache` workspace already covers.
const CACHED_DIRECTORIES: [&str; 7] =
    ["~/.npm", "~/.cache", "~/.cargo", "~/.m2", "~/.gradle", "~/go/pkg", "~/.composer"];
/// Parts of expressions whose value changes with the commit or the run.
const CHANGING_PROPERTIES: [&str; 2] = [".sha", "github.run_"];

/// Keeps Cargo's build output for the next run of the job. The task already caches the downloads.
pub fn cargo_target(context: &mut JobContext<'_>) -> Action {
    let key = format!("\"cargo {} $(rustc --version)\"", shell::escape(context.id));
    let key = key.replace('\n', " ");
    context.final_commands.push(format!("save_cache {key} target"));
    Action::Setup(vec![format!("restore_cache {key}")])
}

/// Translates `actions/cache`, `actions/cache/restore` or `actions/cache/save`.
pub fn translate(context: &mut JobContext<'_>, step: &Node, inputs: &Node, action: &str) -> Action {
    let all = paths(context, inputs).unwrap_or_default();
    let is_covered = |path: &&String| {
        CACHED_DIRECTORIES.iter().any(|covered| path.trim_start_matches('!').starts_with(covered))
    };
    let paths: Vec<&String> = all.iter().filter(|path| !is_covered(path)).collect();
    if all.is_empty() || paths.iter().any(|path| path.starts_with('!')) {
        let message = "nothing is cached, because the paths are computed or exclude files";
        context.note(step, codes::INIT_FIELD, message);
        return Action::Setup(Vec::new());
    }
    if paths.is_empty() {
        return Action::Setup(Vec::new());
    }
    let text = inputs.text_of("key").unwrap_or_default().trim();
    // With such `restore-keys`, the workflow accepts files that were saved for another checksum.
    let mut prefixes = inputs.text_of("restore-keys").unwrap_or_default().lines().map(str::trim);
    let accepts_older = prefixes.any(|prefix| !prefix.is_empty() && text.starts_with(prefix));
    let patterns: Vec<String> = paths.iter().map(|path| path_pattern(path)).collect();
    let patterns = patterns.join(" ");
    // The key is computed once, and kept in this variable until the files are saved.
    let variable = format!("_cache_{}", context.final_commands.len());
    let key = format!("\"${variable}\"");
    let mut commands =
        vec![format!("{variable}={}", key_word(context, text, &patterns, accepts_older))];
    // GitHub never replaces the files of a key.
    let guard = if accepts_older { String::new() } else { format!("has_cache {key} || ") };
    let save = format!("{guard}save_cache {key} {patterns}");
    if action == "actions/cache/save" {
        commands.extend([save, format!("unset {variable}")]);
        return Action::Setup(commands);
    }
    // Otherwise `cache-hit` stays empty, so that the steps that create the files always run.
    if let Some(id) = step.text_of("id").filter(|_| !accepts_older && paths.len() == all.len()) {
        let output = output_variable(id, "cache-hit");
        commands.push(format!("if has_cache {key}; then {output}=true; fi"));
    }
    commands.push(format!("restore_cache {key}"));
    if action == "actions/cache" {
        context.final_commands.push(format!("[ -z \"${{{variable}-}}\" ] || {save}"));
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
