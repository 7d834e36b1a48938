//! Decides whether a comment has an effect on the files of a run.
//!
//! Params and other text of a comment can reach scripts. On the repository's own code, they can thus
//! read its credentials or make a failing check pass, so their author needs write permission.

use std::collections::{BTreeMap, BTreeSet};

use tenon_forge::{CommentCommand, Event, EventKind, Repository};

/// The template variable with the comment that has started the run.
pub(super) const COMMENT_PLACEHOLDER: &str = "trigger_comment";

/// The fields of the forges' webhook requests that never contain the text of a comment.
const FIELDS_WITHOUT_COMMENT: [&str; 14] = [
    "action",
    "actor",
    "commit",
    "installation",
    "issue",
    "merge_request",
    "organization",
    "project",
    "pullRequest",
    "pull_request",
    "pullrequest",
    "repository",
    "sender",
    "user",
];

/// The reason why a run does not start for a comment of a user who cannot push.
pub(super) const NEEDS_WRITE_PERMISSION: &str = "the params or text of the comment would reach the \
    run, which requires write permission; comment only the command, or check with \
    `tenon repos test` that the token can read permissions";

/// Returns the values of the repository's template variables. If a comment triggered the event, the
/// comment can override them.
pub(super) fn event_params(repository: &Repository, event: &Event) -> BTreeMap<String, String> {
    let given = CommentCommand::parse_params(&event.comment).into_iter();
    let given = given.filter(|(name, _)| repository.params.contains_key(name));
    repository.params.clone().into_iter().chain(given).collect()
}

/// Returns whether an event has a comment with words that Tenon has not verified. It only verifies
/// the name of a branch or tag in a comment on a commit.
pub(super) fn has_free_text(event: &Event) -> bool {
    CommentCommand::has_free_text(&event.comment)
        || (event.kind != EventKind::Push && CommentCommand::parse_branch(&event.comment).is_some())
}

/// Returns whether a comment can have put values into the files of a run. It can do so by
/// overriding a template variable, or if one of the replaced `placeholders` reads its free text.
pub(super) fn has_params_of_comment(
    repository: &Repository,
    event: &Event,
    placeholders: &BTreeSet<String>,
) -> bool {
    event_params(repository, event) != repository.params
        || (has_free_text(event) && placeholders.iter().any(|name| can_read_comment(name)))
}

/// Returns `true` unless a placeholder is certain not to depend on the comment. An expression can
/// only reach the comment through the variables `body` and `pac`.
fn can_read_comment(placeholder: &str) -> bool {
    let is_in_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_path = placeholder.chars().all(|character| is_in_name(character) || character == '.');
    if let Some(path) = placeholder.strip_prefix("body.").filter(|_| is_path) {
        return !FIELDS_WITHOUT_COMMENT.contains(&path.split('.').next().unwrap_or_default());
    }
    let mut names = placeholder.split(|character| !is_in_name(character));
    names.any(|name| [COMMENT_PLACEHOLDER, "body", "pac"].contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_can_read_a_comment_unless_they_name_another_part_of_the_request() {
        for name in [
            "trigger_comment",
            "body.comment.body",
            "body.object_attributes.note",
            "body['comment'].body",
            "body.repository.private ? body.comment.body : ''",
            "headers['X-Github-Event'] == 'commit_comment' ? body.comment.body : 'none'",
            "files.all.map(file, body)",
            "cel: pac['trigger' + '_comment']",
        ] {
            assert!(can_read_comment(name), "{name}");
        }
        for name in
            ["revision", "somebody", "body.repository.default_branch", "headers['A']", "files.all"]
        {
            assert!(!can_read_comment(name), "{name}");
        }
    }
}
