//! API operations for the lists of hosts with which operators limit the connections of tasks.

use tenon_fault::{Fault, Result, codes};
use tenon_node::external_keys::ExternalKeys;
use tenon_node::host_lists::{HOST_LIST, ListTarget, StoredHostList};
use tenon_proto::control::v1::{
    HostList, ListHostListsRequest, ListHostListsResponse, RemoveHostListRequest,
    RemoveHostListResponse, SetHostListRequest, SetHostListResponse,
};
use tenon_query::fields;
use tenon_service::{ObjectChange, blocking, stored};
use tenon_tekton::hosts::ListSource;
use tenon_tekton::names::is_subdomain;

use crate::api::{Api, RequestContext};
use crate::secrets::SecretOwner;

impl Api {
    /// Lists the lists of hosts that the caller may see.
    pub async fn list_host_lists(
        &self,
        request: ListHostListsRequest,
        context: RequestContext,
    ) -> Result<ListHostListsResponse> {
        let selected = request.namespace;
        if !selected.is_empty() {
            context.caller.check_namespace(fields::namespace(&selected)?)?;
        }
        self.barrier(&context).await?;
        let mut all = stored::all::<StoredHostList>(self.node.clone(), HOST_LIST, None).await?;
        all.retain(|list| match list.target.namespace.as_str() {
            "" => true,
            namespace if selected.is_empty() => context.caller.can_access(namespace),
            namespace => namespace == selected,
        });
        Ok(ListHostListsResponse { lists: all.into_iter().map(to_api_list).collect() })
    }

    /// Creates or replaces a list of hosts.
    pub async fn set_host_list(
        &self,
        request: SetHostListRequest,
        context: RequestContext,
    ) -> Result<SetHostListResponse> {
        let SetHostListRequest { namespace, forks, secret, repository, hosts } = request;
        let selector = RemoveHostListRequest { namespace, forks, secret, repository };
        let target = self.find_list_target(selector, &context).await?;
        let invalid =
            |message: String| Fault::new(codes::INVALID_HOST_LIST, message).field("hosts");
        if hosts.iter().all(|entry| entry.trim().is_empty()) {
            return Err(invalid("the list has no entries".to_owned())
                .hint("name the allowed hosts, or use `none` to allow no host"));
        }
        let hosts = hosts.join("\n").parse().map_err(|error| invalid(format!("{error}")))?;
        self.barrier(&context).await?;
        let external_keys = self.find_external_keys(&target).await?;
        let list = StoredHostList { target, hosts, external_keys };
        context.caller.add_audit_detail(format!("hosts {}", list.hosts));
        let warning = self.warn_about_missing_secret(&list).await?;
        let content = Some(serde_json::to_value(&list).map_err(Fault::internal)?);
        let change = ObjectChange { key: list.target.key(), content, expected: None };
        self.change_object(change, &context).await?;
        Ok(SetHostListResponse { list: Some(to_api_list(list)), warning })
    }

    /// Deletes a list of hosts. Runs that have started keep it.
    pub async fn remove_host_list(
        &self,
        request: RemoveHostListRequest,
        context: RequestContext,
    ) -> Result<RemoveHostListResponse> {
        let key = if !request.repository.is_empty() && context.caller.can_access_all() {
            // The repository may have been removed.
            let source = select_source(&request)?;
            let repository = request.repository;
            let key = ListTarget { namespace: String::new(), repository, source }.key();
            context.caller.add_audit_detail(format!("list {}", key.name));
            key
        } else {
            self.find_list_target(request, &context).await?.key()
        };
        self.barrier(&context).await?;
        let (node, wanted) = (self.node.clone(), key.clone());
        if blocking(move || node.stored_object(&wanted)).await?.is_none() {
            return Err(Fault::new(
                codes::NOT_FOUND_HOST_LIST,
                "this list of hosts does not exist",
            )
            .hint("`tenon hosts list` shows all lists"));
        }
        self.change_object(ObjectChange { key, content: None, expected: None }, &context).await?;
        Ok(RemoveHostListResponse {})
    }

    /// Validates the fields that select a list, and checks that the caller may change this list.
    async fn find_list_target(
        &self,
        selector: RemoveHostListRequest,
        context: &RequestContext,
    ) -> Result<ListTarget> {
        let source = select_source(&selector)?;
        let RemoveHostListRequest { namespace, repository, .. } = selector;
        let target = if let ListSource::Secret(_) = source {
            let SecretOwner { namespace, repository } =
                self.find_secret_owner(&namespace, &repository, context).await?;
            ListTarget { namespace, repository, source }
        } else {
            // Otherwise, a team could lift the limits that the operators of the cluster have set.
            if !context.caller.can_access_all() {
                let message = "only an operator of all namespaces can change this list of hosts";
                return Err(Fault::new(codes::DENIED_NAMESPACE, message));
            }
            if !namespace.is_empty() {
                fields::namespace(&namespace)?;
            }
            ListTarget { namespace, repository, source }
        };
        context.caller.add_audit_detail(format!("list {}", target.key().name));
        Ok(target)
    }

    /// Returns the entries of the stored ExternalSecrets that provide the list's Secret, and those
    /// that the list already has. Only its removal releases them.
    async fn find_external_keys(&self, target: &ListTarget) -> Result<ExternalKeys> {
        let ListSource::Secret(name) = &target.source else { return Ok(ExternalKeys::new()) };
        let (node, namespace) = (self.node.clone(), target.namespace.clone());
        let mut all = blocking(move || node.read_external_keys(&namespace)).await?;
        let mut keys = all.remove(name).unwrap_or_default();
        let (node, key) = (self.node.clone(), target.key());
        if let Some(earlier) = blocking(move || node.stored_object(&key)).await? {
            keys.extend(StoredHostList::read(&earlier)?.external_keys);
        }
        Ok(keys)
    }

    /// Returns a warning if the list's Secret is not stored. If its name is misspelt, the intended
    /// Secret stays unprotected.
    async fn warn_about_missing_secret(&self, list: &StoredHostList) -> Result<String> {
        let StoredHostList { target, external_keys, .. } = list;
        let ListSource::Secret(name) = &target.source else { return Ok(String::new()) };
        let (namespace, repository) = (target.namespace.clone(), target.repository.clone());
        let owner = SecretOwner { namespace, repository };
        let (node, key) = (self.node.clone(), owner.key(name));
        if !external_keys.is_empty() || blocking(move || node.stored_object(&key)).await?.is_some()
        {
            return Ok(String::new());
        }
        Ok(format!(
            "{} has no Secret {name}; the list applies to any Secret with this name that its runs get, and to the external secrets that only their files define",
            owner.describe()
        ))
    }
}

fn select_source(selector: &RemoveHostListRequest) -> Result<ListSource> {
    let RemoveHostListRequest { namespace, forks, secret, repository } = selector;
    let (field, problem) = match (*forks, secret.as_str()) {
        (_, "") if !repository.is_empty() => ("repository", "a repository only selects a Secret"),
        (true, "") => return Ok(ListSource::Forks),
        (false, "") if namespace.is_empty() => {
            ("namespace", "select the list of a namespace, of forks or of a Secret")
        }
        (false, "") => return Ok(ListSource::Namespace),
        (true, _) => ("forks", "a list is either for forks or for a Secret"),
        (false, name) if is_subdomain(name) => return Ok(ListSource::Secret(name.to_owned())),
        (false, _) => {
            ("secret", "the Secret's name is invalid; omit a key, as in deploy for deploy:token")
        }
    };
    Err(Fault::new(codes::INVALID_HOST_LIST, problem).field(field))
}

fn to_api_list(StoredHostList { target, hosts, .. }: StoredHostList) -> HostList {
    let ListTarget { namespace, repository, source } = target;
    let forks = source == ListSource::Forks;
    let secret = if let ListSource::Secret(name) = source { name } else { String::new() };
    let hosts = hosts.entries().map(ToString::to_string).collect();
    HostList { namespace, forks, secret, repository, hosts }
}
