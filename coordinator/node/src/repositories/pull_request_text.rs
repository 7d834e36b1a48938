//! Keeps the text of a reader's pull request away from the credentials of a repository.
//!
//! Readers can open a pull request between two branches of the repository, whose runs get its
//! Secrets. A placeholder can pass the title or description to a param, and from there to a script.

use std::collections::BTreeMap;

use tenon_forge::{Event, ForgeUser};

use super::StepError;
use super::forge_requests::can_write;
use super::submit::RunTrigger;
use super::verified_origin::find_id;
use crate::Handle;

/// The variables through which an expression can read text of the pull request's author.
const TEXT_VARIABLES: [&str; 2] = ["body", "event_title"];
/// The characters that can end a string or start a command in a script, besides control characters.
const CODE_CHARACTERS: &str = "$`\"'\\;&|<>()";
/// The JSON pointers at which the forges' webhooks for comments name the pull request's author.
const AUTHOR_IN_COMMENT: [&str; 4] = [
    "/issue/user/login",
    "/merge_request/author_id",
    "/pullrequest/author/account_id",
    "/pullRequest/author/user/name",
];

/// The reason why a run does not start for a pull request of a user who cannot push.
pub(super) const AUTHOR_NEEDS_WRITE_PERMISSION: &str = "a placeholder would pass text with quotes \
    or shell characters to the run, so the author of the pull request needs write permission; remove \
    these characters, or check with `tenon repos test` that the token can read permissions";

/// Returns whether a placeholder has inserted text of a pull request that could act as code in a
/// run with credentials. `computed` contains the values of the placeholders by their expressions.
pub(super) fn has_unsafe_text(event: &Event, computed: &BTreeMap<String, String>) -> bool {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    let is_code = |character: char| character.is_control() || CODE_CHARACTERS.contains(character);
    let is_unsafe = |(expression, value): (&String, &String)| {
        expression.split(is_separator).any(|name| TEXT_VARIABLES.contains(&name))
            && value.contains(is_code)
    };
    event.number.is_some() && event.is_own_code() && computed.iter().any(is_unsafe)
}

impl Handle {
    /// Returns whether the forge confirms that the author of the pull request has write permission.
    pub(super) async fn can_request_author_write(
        &self,
        trigger: &RunTrigger<'_>,
    ) -> Result<bool, StepError> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        let id = match delivery.payload.as_deref().and_then(|payload| payload.split_once("\n\n")) {
            // The author of this event is the author of the comment.
            Some((_, body)) if event.is_comment() => find_id(body, &AUTHOR_IN_COMMENT),
            _ => event.author.clone(),
        };
        let author = ForgeUser { id: &id, name: "", account: "" };
        can_write(&self.create_forge_client(repository)?, repository, delivery.forge, author).await
    }
}
