//! Events of plain Git servers, which have no webhooks: the input of their `post-receive` hook, and
//! a comparison of their branches.

use std::collections::BTreeMap;

use crate::event::{AuthorTrust, Event, EventKind};
use crate::json::is_zero_commit;
use crate::refs::parse_ref_name;
use crate::webhook::{WebhookContent, check_ref_count};

/// Parses the input of a `post-receive` hook into events. Git writes one `OLD NEW REF` line for
/// each changed branch or tag.
pub fn parse_post_receive(body: &[u8]) -> Result<WebhookContent, String> {
    let text = std::str::from_utf8(body).map_err(|_| "the body is not valid UTF-8")?;
    let mut events = Vec::new();
    let mut why = "no branch or tag has changed".to_owned();
    for (number, line) in text.lines().enumerate() {
        let mut words = line.split(' ');
        let (Some(old), Some(new), Some(name)) = (words.next(), words.next(), words.next()) else {
            return Err(format!(
                "line {} must have the form OLD NEW REF, as in the input of a post-receive hook",
                number + 1
            ));
        };
        if !is_commit_id(old) || !is_commit_id(new) {
            return Err(format!("line {} contains an invalid commit ID", number + 1));
        }
        match parse_ref_name(name) {
            Some(branch) if is_zero_commit(new) => {
                events.push(Event::deleted(branch, old.to_owned()));
            }
            Some(branch) => events.push(create_push(&branch, old, new)),
            None => why = format!("{name} is neither a branch nor a tag"),
        }
        check_ref_count(events.len())?;
    }
    Ok(if events.is_empty() {
        WebhookContent::Nothing(why)
    } else {
        WebhookContent::Events(events)
    })
}

pub(crate) fn is_commit_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(crate) fn create_push(branch: &str, old: &str, new: &str) -> Event {
    Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit: new.to_owned(),
        before: old.to_owned(),
        target_branch: branch.to_owned(),
        source_branch: branch.to_owned(),
        standing: AuthorTrust::Trusted,
        ..Event::default()
    }
}

/// Compares two snapshots of branches and tags, and returns an event for each difference.
pub fn compare_refs(
    before: &BTreeMap<String, String>,
    now: &BTreeMap<String, String>,
) -> Vec<Event> {
    let is_other = |(branch, id): &(&String, &String)| before.get(*branch) != Some(*id);
    let old = |branch| before.get(branch).map(String::as_str).unwrap_or_default();
    let moved =
        now.iter().filter(is_other).map(|(branch, id)| create_push(branch, old(branch), id));
    let gone = before.iter().filter(|(branch, _)| !now.contains_key(*branch));
    moved.chain(gone.map(|(branch, id)| Event::deleted(branch.clone(), id.clone()))).collect()
}
