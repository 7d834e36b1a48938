//! The steps for triggers whose runs count as those of forks, which get no Secrets by default.

use std::collections::BTreeSet;

use crate::command_line::name_or;
use crate::listeners::allow_command;
use crate::objects::{Installation, Object, fields, named, text};
use crate::plans::Plans;
use crate::report::{Finding, list_names};
use crate::triggers::{Trigger, UNNAMED};

/// Parts of the event types and payload fields of pull requests.
const PULL_REQUEST_MARKERS: [&str; 6] =
    ["pull_request", "issue_comment", "Merge Request", "merge_request", "pullrequest", "pr:"];
/// The event types of comments and merges.
const EVENT_TYPES: [&str; 7] = [
    "Note Hook",
    "issue_comment",
    "pr:comment:added",
    "pr:merged",
    "pull_request_review_comment",
    "pullrequest:comment_created",
    "pullrequest:fulfilled",
];
/// The fields that only the payloads of comments have.
const COMMENT_FIELDS: [&str; 2] = ["body.comment.", "body.object_attributes.note"];
/// The conditions that only hold for a merge, in the form that [`required_conditions`] returns.
const MERGE_CONDITIONS: [&str; 6] = [
    "body.object_attributes.action=='merge'",
    "body.object_attributes.state=='merged'",
    "body.pullRequest.state=='MERGED'",
    "body.pull_request.merged",
    "body.pull_request.merged==true",
    "body.pullrequest.state=='MERGED'",
];

/// The steps that allow runs for forks, and that give Secrets to some of them.
pub struct ForkSteps {
    pub runs: Finding,
    pub secrets: Finding,
}

impl ForkSteps {
    pub fn new() -> ForkSteps {
        ForkSteps {
            runs: Finding::new(
                "forks",
                "Pull requests from forks start no runs. If you want to run their code, an \
                 operator can allow it. These runs get no Secrets.",
            ),
            secrets: Finding::new(
                "fork-secrets",
                "Comments on pull requests and merges of forks count as forks, so their runs fail \
                 without the Secrets below. An operator can give them these Secrets. Everybody \
                 whose comment or merge passes the trigger's filter can then use them, and if the \
                 run executes the code of a pull request, its author can read them. The option \
                 --forks applies to all triggers of the listener.",
            ),
        }
    }

    /// Adds the steps for the triggers of one listener.
    pub fn add(
        self,
        listener: &Object,
        triggers: &[Trigger<'_>],
        installation: &Installation,
        plans: &Plans<'_>,
    ) -> ForkSteps {
        let ForkSteps { mut runs, mut secrets } = self;
        let (mut has_forks, mut grants) = (false, Vec::new());
        for trigger in triggers {
            let is_restricted = accepts_only_comments_or_merges(trigger);
            if !is_restricted && !handles_pull_requests(trigger) {
                continue;
            }
            has_forks = true;
            let needed = find_secrets(trigger, installation, plans);
            let subject = format!("{}, trigger {}", listener.name, trigger.name);
            let names = list_names(needed.iter().copied());
            if is_restricted {
                for account in find_missing_accounts(trigger, installation, plans) {
                    let detail =
                        format!("{subject}: add the Secrets of the ServiceAccount {account}");
                    secrets = secrets.about([listener]).details([detail]);
                }
            }
            if needed.is_empty() {
                continue;
            }
            if !is_restricted {
                runs = runs.details([format!("{subject}: runs for forks lack {names}")]);
            } else if trigger.name == UNNAMED {
                let detail = format!("{subject}: {names}; give the trigger a name first");
                secrets = secrets.about([listener]).details([detail]);
            } else {
                secrets = secrets.about([listener]).details([format!("{subject}: {names}")]);
                let name = name_or(trigger.name, "TRIGGER");
                grants
                    .extend(needed.iter().map(|one| format!("{name}:{}", name_or(one, "SECRET"))));
            }
        }
        let allow = || allow_command(listener).code("--forks");
        if has_forks {
            runs = runs.about([listener]).commands([allow()]);
        }
        if !grants.is_empty() {
            secrets = secrets.commands([allow().options("--fork-secret", grants)]);
        }
        ForkSteps { runs, secrets }
    }
}

/// Returns the Secrets that the tasks of a trigger's runs get.
fn find_secrets<'a>(
    trigger: &Trigger<'_>,
    installation: &Installation,
    plans: &'a Plans<'_>,
) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for task in plans.of_trigger(trigger, installation).into_iter().flat_map(|run| &run.tasks) {
        let secrets = task.needs.data.iter().filter(|found| found.kind == "Secret");
        names.extend(
            secrets.map(|found| &found.name).chain(&task.needs.credentials).map(String::as_str),
        );
    }
    names
}

/// Returns the ServiceAccounts of a trigger's runs whose Secrets the files do not show.
fn find_missing_accounts<'a>(
    trigger: &Trigger<'_>,
    installation: &Installation,
    plans: &'a Plans<'_>,
) -> BTreeSet<&'a str> {
    let runs = plans.of_trigger(trigger, installation).into_iter();
    runs.flat_map(|run| run.tasks.iter().filter_map(|task| run.missing_account(task, installation)))
        .collect()
}

fn handles_pull_requests(trigger: &Trigger<'_>) -> bool {
    let mut texts = trigger.interceptors().flat_map(fields).filter_map(|(_, value)| text(value));
    texts.any(|text| PULL_REQUEST_MARKERS.iter().any(|marker| text.contains(marker)))
}

/// Returns whether opening or updating a pull request certainly does not match the trigger.
fn accepts_only_comments_or_merges(trigger: &Trigger<'_>) -> bool {
    let types = trigger.event_types().map(|(_, types)| types).unwrap_or_default();
    let is_listed = |name: Option<&str>| name.is_some_and(|name| EVENT_TYPES.contains(&name));
    let filters = trigger.interceptors().filter_map(|interceptor| {
        text(&named(&interceptor["params"], "filter")["value"])
            .or(text(&interceptor["cel"]["filter"]))
    });
    !types.is_empty() && types.iter().all(|name| is_listed(name.as_str()))
        || filters.flat_map(required_conditions).any(|condition| {
            let tests_type = |name: &&str| {
                let name = name.replace(' ', "");
                condition.ends_with(&format!(",'{name}')"))
                    || condition.ends_with(&format!("=='{name}'"))
            };
            MERGE_CONDITIONS.contains(&condition.as_str())
                || COMMENT_FIELDS.iter().any(|field| condition.starts_with(field))
                || condition.starts_with("header") && EVENT_TYPES.iter().any(tests_type)
        })
}

/// Returns the conditions that must all hold for a CEL filter to match, without white space and with
/// single quotes. Alternatives are omitted.
fn required_conditions(filter: &str) -> Vec<String> {
    let filter = filter.replace(char::is_whitespace, "").replace('"', "'");
    // The conditions inside each open parenthesis, and whether they are all required.
    let mut groups = vec![(Vec::<String>::new(), true)];
    let (mut current, mut calls, mut is_quoted) = (String::new(), 0_usize, false);
    for character in filter.chars() {
        is_quoted ^= character == '\'';
        match character {
            _ if is_quoted => current.push(character),
            '(' if current.is_empty() => groups.push((Vec::new(), true)),
            '(' => {
                calls += 1;
                current.push(character);
            }
            ')' if calls > 0 => {
                calls -= 1;
                current.push(character);
            }
            '&' | '|' | '?' | ')' if calls == 0 => {
                let Some((conditions, is_required)) = groups.last_mut() else { break };
                conditions.push(std::mem::take(&mut current));
                *is_required &= matches!(character, '&' | ')');
                if character == ')'
                    && let (Some((inner, true)), Some((outer, _))) =
                        (groups.pop(), groups.last_mut())
                {
                    outer.extend(inner);
                }
            }
            _ => current.push(character),
        }
    }
    match groups.pop() {
        Some((mut conditions, true)) if groups.is_empty() => {
            conditions.push(current);
            // A comparison after a parenthesis can negate it.
            let is_compared =
                conditions.iter().any(|rest| rest.starts_with("==") || rest.starts_with("!="));
            if is_compared { Vec::new() } else { conditions }
        }
        _ => Vec::new(),
    }
}
