//! Resolves the names that people type to the objects of a cluster and their namespaces.
//!
//! An explicit namespace always wins. Without one, a name selects the only object that has it in the
//! namespaces that the user can access. If several have it, the one in the user's default namespace
//! wins, so that a script keeps its effect when another team chooses the same name.

use std::collections::BTreeSet;

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    ListClaimsRequest, ListListenersRequest, ListRepositoriesRequest, ListRunsRequest,
    ListSchedulesRequest, ListSecretsRequest, RoleGrant, WhoAmIRequest,
};

use crate::codes;

/// The maximum number of choices that a message lists.
const MAX_CHOICES: usize = 10;

/// A kind of object whose name is only unique within its namespace.
#[derive(Clone, Copy)]
pub enum NameKind {
    Schedule,
    Claim,
    Listener,
    Secret,
}

/// The reason why a command resolves a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Use,
    /// The object must be in the default namespace or in an explicit one. Otherwise, repeating a
    /// removal would delete the object of another team.
    Remove,
}

/// An object that a name may select.
struct Candidate {
    namespace: String,
    name: String,
    /// The repository that owns a Secret. Empty for all other objects.
    repository: String,
}

/// Returns the namespace and the name of the object that `text` selects. `text` is `NAME` or
/// `NAMESPACE/NAME`, and `namespace` is the value of `--namespace`.
pub async fn resolve_name(
    client: &Client,
    kind: NameKind,
    text: &str,
    namespace: Option<&str>,
    purpose: Purpose,
) -> Result<(String, String), Failure> {
    let namespace = namespace.unwrap_or_default();
    let as_typed = (namespace.to_owned(), text.to_owned());
    if !namespace.is_empty() && !text.contains('/') {
        return Ok(as_typed);
    }
    let mut found = kind.list(client, namespace).await?;
    found.retain(|candidate| candidate.is_called(text) || candidate.is_qualified_by(text));
    if found.is_empty() && namespace.is_empty() && purpose == Purpose::Use {
        let message =
            format!("there is no {} {text:?} in the namespaces that you can access", kind.noun());
        let hint = format!("`tenon {}s list` lists all of them", kind.noun().to_lowercase());
        return Err(Failure::new(Exit::Usage, message).code(kind.not_found_code()).hint(hint));
    }
    let is_explicit =
        |candidate: &Candidate| !namespace.is_empty() || candidate.is_qualified_by(text);
    let is_unique = matches!(&found[..], [only] if purpose == Purpose::Use || is_explicit(only));
    if !is_unique && !found.is_empty() {
        let default = default_namespace(&client.who_am_i(WhoAmIRequest {}).await?.grants);
        let is_default = |candidate: &Candidate| {
            candidate.namespace == default && candidate.repository.is_empty()
        };
        if found.iter().any(is_default) {
            found.retain(is_default);
        } else if purpose == Purpose::Remove {
            let message =
                format!("there is no {} {text:?} in the namespace {default}", kind.noun());
            let options = format_choices(found.iter().map(Candidate::option));
            let failure = Failure::new(Exit::Usage, message).code(kind.not_found_code());
            return Err(failure.hint(format!("to remove it elsewhere, add {options}")));
        }
    }
    let plural = format!("{}s", kind.noun());
    let describe = |candidate: &Candidate| format!("{}/{}", candidate.namespace, candidate.name);
    let chosen = choose_only(&plural, codes::INVALID_AMBIGUOUS_NAME, text, found, describe)?;
    // Without a match, the cluster decides whether this is an error.
    Ok(chosen.map_or(as_typed, |candidate| (candidate.namespace, candidate.name)))
}

/// Returns the only object with a name, or `None` if there is none. If there are several, fails with
/// `code`, and lists the text that `describe` returns for each.
pub(super) fn choose_only<T>(
    plural: &str,
    code: &str,
    name: &str,
    mut found: Vec<T>,
    describe: impl Fn(&T) -> String,
) -> Result<Option<T>, Failure> {
    if found.len() < 2 {
        return Ok(found.pop());
    }
    let failure = Failure::new(Exit::Usage, format!("several {plural} have the name {name}"));
    Err(failure.code(code).hint(format!("write {}", format_choices(found.iter().map(describe)))))
}

/// Warns if the cluster has repositories, but none in the namespace in which `command` has just
/// created an object. The command has succeeded, so an error only omits the warning.
pub async fn warn_about_unused_namespace(
    client: &Client,
    namespace: &str,
    noun: &str,
    command: &str,
) {
    let Ok(list) = client.list_repositories(ListRepositoriesRequest::default()).await else {
        return;
    };
    let used: BTreeSet<String> =
        list.repositories.into_iter().map(|repository| repository.namespace).collect();
    if used.is_empty() || used.contains(namespace) {
        return;
    }
    terminal::remark(&format!(
        "warning: no repository uses the namespace {namespace}, so their runs do not get this {noun}"
    ));
    for namespace in used.iter().take(MAX_CHOICES) {
        terminal::remark(&format!("  hint: {command} --namespace {namespace}"));
    }
}

fn format_choices(choices: impl ExactSizeIterator<Item = String>) -> String {
    let omitted = choices.len().saturating_sub(MAX_CHOICES);
    let more = (omitted > 0).then(|| format!("one of {omitted} more"));
    choices.take(MAX_CHOICES).chain(more).collect::<Vec<_>>().join(" or ")
}

/// Returns the namespace that a cluster uses if a request names none: the only one in which the
/// user can start runs, or for a viewer the only visible one, or else `default`.
fn default_namespace(grants: &[RoleGrant]) -> String {
    let with_roles = |roles: &[&str]| -> Vec<&RoleGrant> {
        grants.iter().filter(|grant| roles.contains(&grant.role.as_str())).collect()
    };
    let mut grants = with_roles(&["submitter", "operator", "admin"]);
    if grants.is_empty() {
        grants = with_roles(&["viewer"]);
    }
    let is_limited = grants.iter().all(|grant| !grant.namespaces.is_empty());
    let namespaces: BTreeSet<&String> = grants.iter().flat_map(|grant| &grant.namespaces).collect();
    let only = namespaces.first().filter(|_| is_limited && namespaces.len() == 1);
    only.map_or("default", |namespace| namespace.as_str()).to_owned()
}

impl NameKind {
    fn noun(self) -> &'static str {
        match self {
            NameKind::Schedule => "schedule",
            NameKind::Claim => "claim",
            NameKind::Listener => "listener",
            NameKind::Secret => "Secret",
        }
    }

    fn not_found_code(self) -> &'static str {
        match self {
            NameKind::Schedule => codes::NOT_FOUND_SCHEDULE,
            NameKind::Claim => codes::NOT_FOUND_CLAIM,
            NameKind::Listener => codes::NOT_FOUND_LISTENER,
            NameKind::Secret => codes::NOT_FOUND_SECRET,
        }
    }

    /// Lists the objects of a namespace, or of all accessible ones if `namespace` is empty.
    async fn list(self, client: &Client, namespace: &str) -> Result<Vec<Candidate>, Failure> {
        let namespace = namespace.to_owned();
        let new = |namespace, name| Candidate { namespace, name, repository: String::new() };
        Ok(match self {
            NameKind::Schedule => {
                let all =
                    client.list_schedules(ListSchedulesRequest { namespace }).await?.schedules;
                all.into_iter().map(|schedule| new(schedule.namespace, schedule.name)).collect()
            }
            NameKind::Claim => {
                let all = client.list_claims(ListClaimsRequest { namespace }).await?.claims;
                all.into_iter().map(|claim| new(claim.namespace, claim.name)).collect()
            }
            NameKind::Listener => {
                let all =
                    client.list_listeners(ListListenersRequest { namespace }).await?.listeners;
                all.into_iter().map(|listener| new(listener.namespace, listener.name)).collect()
            }
            NameKind::Secret => {
                let request = ListSecretsRequest { namespace, repository: String::new() };
                let all = client.list_secrets(request).await?.secrets.into_iter();
                all.map(|secret| Candidate {
                    repository: secret.repository,
                    ..new(secret.namespace, secret.name)
                })
                .collect()
            }
        })
    }
}

impl Candidate {
    /// Returns whether `text` is the name. The schedule `shop:nightly` can also be written like its
    /// runs, as `shop/nightly`.
    fn is_called(&self, text: &str) -> bool {
        self.name == text || self.name.replace(':', "/") == text
    }

    /// Returns whether `text` is the name with the namespace before it.
    fn is_qualified_by(&self, text: &str) -> bool {
        text.split_once('/').is_some_and(|(namespace, name)| {
            namespace == self.namespace && self.repository.is_empty() && self.is_called(name)
        })
    }

    /// Returns the option that selects the owner of the object.
    fn option(&self) -> String {
        match self.repository.as_str() {
            "" => format!("--namespace {}", self.namespace),
            repository => format!("--repository {repository}"),
        }
    }
}

/// The name of a pipeline, such as `ci`, `shop/ci` or `acme/shop/ci`.
#[derive(Debug, PartialEq, Eq)]
pub struct PipelineName<'a> {
    pub namespace: Option<&'a str>,
    pub repository: Option<&'a str>,
    pub pipeline: &'a str,
}

impl<'a> PipelineName<'a> {
    /// Parses `[[NAMESPACE/]REPOSITORY/]PIPELINE`. As in the name of a schedule, a colon can precede
    /// the pipeline. A text with an empty part is taken as a whole, because an empty filter would
    /// select everything.
    pub fn parse(text: &'a str) -> PipelineName<'a> {
        let parts: Vec<&str> = text.splitn(4, ['/', ':']).collect();
        let (namespace, repository, pipeline) = match parts[..] {
            _ if parts.contains(&"") => (None, None, text),
            [repository, pipeline] => (None, Some(repository), pipeline),
            [namespace, repository, pipeline] => (Some(namespace), Some(repository), pipeline),
            _ => (None, None, text),
        };
        PipelineName { namespace, repository, pipeline }
    }

    /// Like [`PipelineName::parse`], but takes the first of two parts as a namespace if only this
    /// reading has runs.
    pub async fn resolve(client: &Client, text: &'a str) -> PipelineName<'a> {
        let name = PipelineName::parse(text);
        let (None, Some(first)) = (name.namespace, name.repository) else { return name };
        let other = PipelineName { namespace: Some(first), repository: None, ..name };
        if !name.has_runs(client).await && other.has_runs(client).await { other } else { name }
    }

    async fn has_runs(&self, client: &Client) -> bool {
        let request = ListRunsRequest { page_size: 1, ..self.to_request() };
        client.list_runs(request).await.is_ok_and(|page| !page.runs.is_empty())
    }

    /// Returns the value of `--namespace`, or else the namespace in the name, or an empty text.
    pub fn namespace_or(&self, option: Option<&str>) -> String {
        option.or(self.namespace).unwrap_or_default().to_owned()
    }

    /// Returns the value of `--repository`, or else the repository in the name, or an empty text.
    pub fn repository_or(&self, option: Option<&str>) -> String {
        option.or(self.repository).unwrap_or_default().to_owned()
    }

    /// Returns the request that lists the runs of the pipeline.
    pub(super) fn to_request(&self) -> ListRunsRequest {
        ListRunsRequest {
            namespace: self.namespace_or(None),
            repository: self.repository_or(None),
            pipeline_name: self.pipeline.to_owned(),
            ..ListRunsRequest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_namespace_is_the_only_one_with_the_strongest_rights() {
        let default = |grants: &[(&str, &str)]| {
            let grant = |(role, namespaces): &(&str, &str)| RoleGrant {
                role: (*role).to_owned(),
                namespaces: namespaces.split_whitespace().map(str::to_owned).collect(),
            };
            default_namespace(&grants.iter().map(grant).collect::<Vec<_>>())
        };
        assert_eq!(default(&[("submitter", "web"), ("viewer", "")]), "web");
        assert_eq!(default(&[("viewer", "web")]), "web");
        assert_eq!(default(&[("operator", "web"), ("submitter", "")]), "default");
        assert_eq!(default(&[("submitter", "web api")]), "default");
        assert_eq!(default(&[]), "default");
    }

    #[test]
    fn an_empty_part_of_a_pipeline_name_does_not_widen_the_selection() {
        assert_eq!(PipelineName::parse("shop:ci"), PipelineName::parse("shop/ci"));
        assert_eq!(PipelineName::parse("acme/shop/ci").namespace, Some("acme"));
        for text in ["shop/", "/ci", "a/b/c/d"] {
            let whole = PipelineName { namespace: None, repository: None, pipeline: text };
            assert_eq!(PipelineName::parse(text), whole);
        }
    }
}
