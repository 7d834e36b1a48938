//! API operations that set, list and remove the stored Secrets of namespaces and repositories. No
//! response or error contains a value.

use std::ops::ControlFlow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_git::repositories::ROLE_PREFIX;
use tenon_git::repositories::keys::{REPOSITORY_SECRET, repository_scope};
use tenon_git::repositories::limited_secrets::{read_limits, write_limits};
use tenon_intake::SecretLimits;
use tenon_proto::control::v1::{
    LimitSecretRequest, ListSecretsRequest, ListSecretsResponse, RemoveSecretRequest,
    RemoveSecretResponse, SecretLimits as ApiLimits, SecretSummary, SetSecretRequest,
};
use tenon_query::fields;
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::{ObjectChange, blocking};
use tenon_trust::Role;

use crate::api::{Api, RequestContext};
use crate::stored_objects::namespaces_to_list;
use crate::triggers::repositories::as_operator;

/// The kind under which the cluster stores the Secrets of namespaces.
const SECRET: &str = "Secret";
/// The maximum size of a value in bytes. Kubernetes has the same limit for a whole Secret.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// The maximum number of patterns and approvers in the limits of a Secret.
const MAX_LIMIT_ENTRIES: usize = 100;
/// The maximum length of such a pattern or approver in bytes.
const MAX_LIMIT_ENTRY_BYTES: usize = 255;

/// The namespace or the repository to which a Secret belongs.
pub(crate) struct SecretOwner {
    pub namespace: String,
    /// The name of the repository, or empty for a Secret of the namespace.
    pub repository: String,
}

impl SecretOwner {
    pub fn key(&self, name: &str) -> ObjectKey {
        tenon_service::object_keys::secret_key(&self.namespace, &self.repository, name)
    }

    pub fn describe(&self) -> String {
        match &*self.repository {
            "" => format!("the namespace {}", self.namespace),
            repository => format!("the repository {repository}"),
        }
    }

    fn summarize(&self, secret: &StoredObject) -> SecretSummary {
        let keys = secret.content["data"].as_object().into_iter().flat_map(|data| data.keys());
        let mut keys: Vec<String> = keys.cloned().collect();
        keys.sort();
        let limits = read_limits(&secret.content).ok().flatten();
        SecretSummary {
            limits: limits.map(|SecretLimits { branches, tags, approvers }| ApiLimits {
                branches,
                tags,
                approvers,
            }),
            namespace: self.namespace.clone(),
            repository: self.repository.clone(),
            name: secret.key.name.clone(),
            keys,
            created_at: secret.created.to_string(),
        }
    }
}

impl Api {
    /// Sets the value of one key of a Secret, and creates the Secret if it does not exist.
    pub async fn set_secret(
        &self,
        request: SetSecretRequest,
        mut context: RequestContext,
    ) -> Result<SecretSummary> {
        let SetSecretRequest { namespace, repository, name, key, .. } = &request;
        fields::secret_name(name)?;
        fields::secret_key(key)?;
        let value = encode_value(&request)?;
        if !repository.is_empty() {
            context.caller = as_operator(&context.caller)?;
        }
        let owner = self.find_secret_owner(namespace, repository, &context).await?;
        context.caller.add_audit_detail(format!("Secret {name}, key {key}"));
        let set_value = |stored: Option<Value>| {
            let mut secret = stored.unwrap_or_else(|| new_secret(&owner, name));
            check_mutable(&secret, name)?;
            secret["data"][key] = value.as_str().into();
            Ok(Some(secret))
        };
        Ok(owner.summarize(&self.update_secret(owner.key(name), &set_value, &context).await?))
    }

    /// Replaces the limits of a repository's Secret.
    pub async fn limit_secret(
        &self,
        request: LimitSecretRequest,
        context: RequestContext,
    ) -> Result<SecretSummary> {
        let LimitSecretRequest { repository, name, limits, create } = request;
        fields::secret_name(&name)?;
        let limits = check_limits(limits)?;
        if repository.is_empty() {
            let message = "only the Secrets of a repository can be limited, because every submitter can read those of a namespace";
            return Err(Fault::new(codes::INVALID_SECRET_LIMITS, message)
                .hint("specify the repository with --repository")
                .field("repository"));
        }
        let owner = self.find_secret_owner("", &repository, &context).await?;
        context.caller.add_audit_detail(format!("Secret {name}, limits {:?}", limits.to_string()));
        let set_limits = |stored: Option<Value>| {
            let secret = stored.or_else(|| create.then(|| new_secret(&owner, &name)));
            let mut secret = secret.ok_or_else(|| {
                Fault::new(
                    codes::NOT_FOUND_SECRET,
                    format!("{} has no Secret {name}", owner.describe()),
                )
                .hint("`tenon secrets list` lists all Secrets")
            })?;
            write_limits(&mut secret, &limits);
            Ok(Some(secret))
        };
        Ok(owner.summarize(&self.update_secret(owner.key(&name), &set_limits, &context).await?))
    }

    /// Removes a Secret, or one of its keys.
    pub async fn remove_secret(
        &self,
        request: RemoveSecretRequest,
        context: RequestContext,
    ) -> Result<RemoveSecretResponse> {
        let RemoveSecretRequest { namespace, repository, name, key } = &request;
        fields::secret_name(name)?;
        if !key.is_empty() {
            fields::secret_key(key)?;
        }
        let owner = self.find_secret_owner(namespace, repository, &context).await?;
        context.caller.add_audit_detail(format!("Secret {name}"));
        let not_found = |message: String| {
            Fault::new(codes::NOT_FOUND_SECRET, message)
                .hint("`tenon secrets list` lists all Secrets")
        };
        let remove = |stored: Option<Value>| {
            let mut secret = stored
                .ok_or_else(|| not_found(format!("{} has no Secret {name}", owner.describe())))?;
            if key.is_empty() {
                return Ok(None);
            }
            check_mutable(&secret, name)?;
            let is_last = secret["data"].as_object().is_some_and(|data| data.len() == 1);
            let removed = secret["data"].as_object_mut().and_then(|data| data.remove(key));
            removed.ok_or_else(|| not_found(format!("the Secret {name} has no key {key}")))?;
            // A limited Secret stays, so that its next value is limited too.
            let is_limited = !matches!(read_limits(&secret), Ok(None));
            Ok((!is_last || is_limited).then_some(secret))
        };
        self.update_secret(owner.key(name), &remove, &context).await?;
        Ok(RemoveSecretResponse {})
    }

    /// Lists the names and keys of the Secrets that the caller can access.
    pub async fn list_secrets(
        &self,
        request: ListSecretsRequest,
        context: RequestContext,
    ) -> Result<ListSecretsResponse> {
        let ListSecretsRequest { mut namespace, repository } = request;
        self.barrier(&context).await?;
        let context = RequestContext { stale: true, ..context };
        if !namespace.is_empty() || !repository.is_empty() {
            namespace = self.find_secret_owner(&namespace, &repository, &context).await?.namespace;
        }
        let mut secrets = Vec::new();
        let wanted = Some(namespace.clone()).filter(|namespace| !namespace.is_empty());
        for scope in namespaces_to_list(&context.caller, wanted) {
            let summarize = |secret: &StoredObject| {
                let namespace = secret.key.namespace.clone();
                SecretOwner { namespace, repository: String::new() }.summarize(secret)
            };
            secrets.extend(self.summarize_secrets(SECRET, scope, summarize).await?);
        }
        let repositories = self.visible_repositories(&context).await?.into_iter();
        for it in repositories.filter(|it| repository.is_empty() || it.name == repository) {
            let scope = Some(repository_scope(&it.name));
            let owner = SecretOwner { namespace: it.namespace, repository: it.name };
            let summarize = move |secret: &StoredObject| owner.summarize(secret);
            secrets.extend(self.summarize_secrets(REPOSITORY_SECRET, scope, summarize).await?);
        }
        secrets.retain(|it| {
            context.caller.can_access(&it.namespace)
                && (namespace.is_empty() || it.namespace == namespace)
        });
        secrets.sort_by(|one, other| one.namespace.cmp(&other.namespace));
        Ok(ListSecretsResponse { secrets })
    }

    /// Returns whether the caller may only open shells in those tasks of a run that have no
    /// credentials. Fails if the run has credentials of a repository that has left its namespace.
    pub(super) async fn is_shell_restricted(
        &self,
        run: RunId,
        context: &RequestContext,
    ) -> Result<bool> {
        let git = self.git.clone();
        if !blocking(move || git.has_repository_credentials(run)).await? {
            return Ok(false);
        }
        self.git.check_credentials_of(run).await?;
        Ok(!self.is_operator_of(run, context).await)
    }

    /// Returns whether the caller is an operator in the namespace of a run.
    pub(super) async fn is_operator_of(&self, run: RunId, context: &RequestContext) -> bool {
        match as_operator(&context.caller) {
            Ok(operator) => self.check_run_visible(&operator, run).await.is_ok(),
            Err(_) => false,
        }
    }

    /// Determines the namespace or repository that a request refers to. Fails if the caller has no
    /// access to it.
    pub(crate) async fn find_secret_owner(
        &self,
        namespace: &str,
        repository: &str,
        context: &RequestContext,
    ) -> Result<SecretOwner> {
        if repository.is_empty() {
            let namespace = context.caller.resolve_namespace(namespace);
            let namespace = fields::namespace(&namespace)?.to_owned();
            context.caller.add_audit_detail(format!("namespace {namespace}"));
            context.caller.check_namespace(&namespace)?;
            self.barrier(context).await?;
            return Ok(SecretOwner { namespace, repository: String::new() });
        }
        let (found, _) = self.find_repository(repository, context).await?;
        if !namespace.is_empty() && namespace != found.namespace {
            let message = format!(
                "the repository {repository} belongs to the namespace {}, not to {namespace:?}",
                found.namespace
            );
            return Err(Fault::new(codes::INVALID_NAMESPACE, message)
                .hint("omit the namespace if you specify a repository")
                .field("namespace"));
        }
        Ok(SecretOwner { namespace: found.namespace, repository: found.name })
    }

    /// Summarises the Secrets one at a time, so that their values are never all in memory.
    async fn summarize_secrets(
        &self,
        kind: &'static str,
        scope: Option<String>,
        summarize: impl Fn(&StoredObject) -> SecretSummary + Send + 'static,
    ) -> Result<Vec<SecretSummary>> {
        let node = self.node.clone();
        blocking(move || {
            let mut secrets = Vec::new();
            node.visit_stored_objects(kind, scope.as_deref(), &mut |secret| {
                secrets.push(summarize(&secret));
                ControlFlow::Continue(())
            })?;
            Ok(secrets)
        })
        .await
    }

    /// Replaces a stored Secret with the result of `update`, or removes it if the result is `None`.
    /// Retries if another request changes the Secret at the same time.
    async fn update_secret(
        &self,
        key: ObjectKey,
        update: &(dyn Fn(Option<Value>) -> Result<Option<Value>> + Sync),
        context: &RequestContext,
    ) -> Result<StoredObject> {
        const CONFLICTS: [&str; 3] = [
            codes::CONFLICT_OBJECT_CHANGED,
            codes::CONFLICT_OBJECT_EXISTS,
            codes::NOT_FOUND_OBJECT,
        ];
        loop {
            let (stored, version) = self.read_stored::<Value>(key.clone()).await?.unzip();
            let (content, expected) = (update(stored)?, Some(version.unwrap_or_default()));
            let change = ObjectChange { key: key.clone(), content, expected };
            match self.change_object(change, context).await {
                Err(fault) if CONFLICTS.contains(&fault.code()) => {}
                changed => return changed,
            }
        }
    }
}

fn new_secret(owner: &SecretOwner, name: &str) -> Value {
    let metadata = json!({"name": name, "namespace": owner.namespace});
    json!({"apiVersion": "v1", "kind": SECRET, "metadata": metadata, "type": "Opaque", "data": {}})
}

/// Checks the limits in a request.
fn check_limits(limits: Option<ApiLimits>) -> Result<SecretLimits> {
    let invalid =
        |message: String| Fault::new(codes::INVALID_SECRET_LIMITS, message).field("limits");
    let ApiLimits { branches, tags, approvers } = limits.ok_or_else(|| {
        invalid("the request contains no limits".to_owned())
            .hint("to remove all limits, send an empty object")
    })?;
    let entries: Vec<&String> = branches.iter().chain(&tags).chain(&approvers).collect();
    let is_valid = |entry: &&String| {
        (1..=MAX_LIMIT_ENTRY_BYTES).contains(&entry.len()) && !entry.contains(char::is_control)
    };
    if entries.len() > MAX_LIMIT_ENTRIES || !entries.iter().all(is_valid) {
        return Err(invalid(format!(
            "the limits can have at most {MAX_LIMIT_ENTRIES} patterns and approvers, each with 1 to {MAX_LIMIT_ENTRY_BYTES} printable characters"
        )));
    }
    let is_role =
        |name: &str| Role::ALL.iter().any(|role| !role.is_narrow() && role.as_str() == name);
    let mut roles = approvers.iter().filter_map(|approver| approver.strip_prefix(ROLE_PREFIX));
    if let Some(role) = roles.find(|role| !is_role(role)) {
        return Err(invalid(format!("{role:?} is not a role that can approve"))
            .hint("use submitter, operator or admin"));
    }
    let limits = SecretLimits { branches, tags, approvers };
    limits.find_invalid_pattern().map_or(Ok(limits), |problem| Err(invalid(problem)))
}

fn check_mutable(secret: &Value, name: &str) -> Result<()> {
    if secret["immutable"] != true {
        return Ok(());
    }
    Err(Fault::new(codes::CONFLICT_IMMUTABLE, format!("the Secret {name} is immutable"))
        .hint("remove the whole Secret, and then set its keys again"))
}

/// Checks the value in a request, and returns it in Base64.
fn encode_value(request: &SetSecretRequest) -> Result<String> {
    let invalid = |message: &str| Fault::new(codes::INVALID_SECRET_VALUE, message).field("value");
    let value = match (&*request.value, &*request.value_base64) {
        ("", "") => {
            return Err(invalid("the value of the Secret is empty")
                .hint("to delete a value, use `tenon secrets remove`"));
        }
        (text, "") => text.as_bytes().to_vec(),
        ("", encoded) => {
            STANDARD.decode(encoded).map_err(|_| invalid("valueBase64 is not valid Base64"))?
        }
        _ => return Err(invalid("the request must not contain both value and valueBase64")),
    };
    if value.len() > MAX_VALUE_BYTES {
        let message = format!("the value of a Secret can have at most {MAX_VALUE_BYTES} bytes");
        return Err(Fault::new(codes::TOO_LARGE_SECRET, message).field("value"));
    }
    Ok(STANDARD.encode(value))
}
