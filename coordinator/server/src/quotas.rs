//! API operations for quotas, which limit the resources that the runs of a namespace may use.

use serde_json::{Map, Value, json};
use tenon_engine::Usage;
use tenon_engine::plan::quota::{QuotaResource, describe_holders, object, percent_used};
use tenon_fault::{Fault, Result, codes};
use tenon_node::quotas::{QuotaUsage, quota_warning};
use tenon_proto::control::v1::{
    Detail, ListQuotasRequest, ListQuotasResponse, Quota, QuotaLimit, RemoveQuotaRequest,
    RemoveQuotaResponse, SetQuotaRequest,
};
use tenon_query::fields;
use tenon_replica::metrics::QuotaSample;
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::{ObjectChange, blocking};

use crate::api::{Api, RequestContext};

/// The name of a new quota if the request does not specify one.
const DEFAULT_NAME: &str = "default";

impl Api {
    /// Lists the quotas that the caller may see, with their current usage.
    pub async fn list_quotas(
        &self,
        request: ListQuotasRequest,
        context: RequestContext,
    ) -> Result<ListQuotasResponse> {
        let namespace = Some(request.namespace).filter(|namespace| !namespace.is_empty());
        if let Some(namespace) = &namespace {
            context.caller.check_namespace(fields::namespace(namespace)?)?;
        }
        self.barrier(&context).await?;
        let (node, caller) = (self.node.clone(), context.caller.clone());
        let list = blocking(move || {
            let mut stored = node.quotas(namespace.as_deref())?;
            stored.retain(|quota| caller.can_access(&quota.key.namespace));
            let usage = node.quota_usage(namespace.as_deref())?;
            Ok(stored.iter().map(|it| to_api_quota(it, usage.get(&it.key.namespace))).collect())
        });
        Ok(ListQuotasResponse { quotas: self.before_deadline(&context, list).await? })
    }

    /// Creates a quota, or changes the limits that the request mentions.
    pub async fn set_quota(
        &self,
        request: SetQuotaRequest,
        context: RequestContext,
    ) -> Result<Quota> {
        let (key, known) = self.find_quota(&request.namespace, &request.name, &context).await?;
        let expected = Some(known.as_ref().map_or(0, |known| known.version));
        let mut content = known.map_or_else(|| json!({}), |known| Value::clone(&known.content));
        update_object(&mut content, &request)?;
        let change = ObjectChange { key, content: Some(content), expected };
        let stored = self.change_object(change, &context).await?;
        let node = self.node.clone();
        let describe = blocking(move || {
            let namespace = &stored.key.namespace;
            Ok(to_api_quota(&stored, node.quota_usage(Some(namespace))?.get(namespace)))
        });
        self.before_deadline(&context, describe).await
    }

    /// Deletes a quota. Tasks that were waiting for the quota can then start.
    pub async fn remove_quota(
        &self,
        request: RemoveQuotaRequest,
        context: RequestContext,
    ) -> Result<RemoveQuotaResponse> {
        let (key, known) = self.find_quota(&request.namespace, &request.name, &context).await?;
        if known.is_none() {
            let message = match &*request.name {
                "" => format!("namespace {} has no quota", key.namespace),
                name => format!("namespace {} has no quota named {name}", key.namespace),
            };
            let hint = "`tenon quotas list` shows all quotas";
            return Err(Fault::new(codes::NOT_FOUND_QUOTA, message).hint(hint));
        }
        let change = ObjectChange { key, content: None, expected: None };
        self.change_object(change, &context).await?;
        Ok(RemoveQuotaResponse {})
    }

    /// Returns warnings for a user who has submitted a run to a namespace whose quota is nearly
    /// used up.
    pub(crate) async fn quota_warnings(&self, namespace: String) -> Vec<Detail> {
        // Most namespaces have no quota, and checking this is faster than starting another thread.
        if self.node.quotas(Some(&namespace)).unwrap_or_default().is_empty() {
            return Vec::new();
        }
        let node = self.node.clone();
        // The run has already started, so an error only means that there are no warnings.
        let usage = blocking(move || node.quota_usage(Some(&namespace))).await.unwrap_or_default();
        let samples = usage.iter().flat_map(|(namespace, usage)| usage.samples(namespace));
        let to_detail = |message| Detail {
            code: codes::QUOTA_NEARLY_FULL.to_owned(),
            severity: "warning".to_owned(),
            message,
            ..Detail::default()
        };
        samples.filter_map(|sample| quota_warning(&sample)).map(to_detail).collect()
    }

    /// Returns the key of the quota that a request refers to, and the quota if it exists. An empty
    /// name selects the only quota of the namespace.
    async fn find_quota(
        &self,
        namespace: &str,
        name: &str,
        context: &RequestContext,
    ) -> Result<(ObjectKey, Option<StoredObject>)> {
        let namespace = fields::namespace(namespace)?;
        context.caller.check_namespace(namespace)?;
        self.barrier(context).await?;
        let (node, selected) = (self.node.clone(), namespace.to_owned());
        let quotas = blocking(move || node.quotas(Some(&selected))).await?;
        let key = ObjectKey::new(object::KIND, namespace, select_name(name, &quotas)?);
        context.caller.add_audit_detail(format!("quota {namespace}/{}", key.name));
        let known = quotas.into_iter().find(|quota| quota.key == key);
        Ok((key, known))
    }
}

/// Validates the requested name of a quota, or chooses the name if the request has none.
fn select_name<'a>(requested: &'a str, quotas: &'a [StoredObject]) -> Result<&'a str> {
    let message = match (requested, quotas) {
        ("", []) => return Ok(DEFAULT_NAME),
        ("", [only]) => return Ok(&only.key.name),
        ("", _) => {
            let names: Vec<&str> = quotas.iter().map(|quota| &*quota.key.name).collect();
            format!("the namespace has several quotas; specify one name: {}", names.join(", "))
        }
        (name, _) if tenon_tekton::names::is_subdomain(name) => return Ok(name),
        (name, _) => format!(
            "{name:?} is not a valid name for a quota; use lowercase letters, digits and hyphens"
        ),
    };
    Err(Fault::new(codes::INVALID_QUOTA, message).field("name"))
}

/// Applies the changes of a request to a ResourceQuota object, and validates the result.
fn update_object(content: &mut Value, request: &SetQuotaRequest) -> Result<()> {
    let mut hard = content["spec"]["hard"].as_object().cloned().unwrap_or_default();
    for (key, quantity) in &request.hard {
        let Some(resource) = QuotaResource::from_key(key) else {
            let message = format!("unknown resource {key:?}; use {}", object::supported_keys());
            return Err(Fault::new(codes::INVALID_QUOTA, message).field("hard"));
        };
        hard.retain(|known, _| QuotaResource::from_key(known) != Some(resource));
        set_or_remove(&mut hard, resource.key(), quantity);
    }
    if hard.is_empty() {
        return Err(Fault::new(codes::INVALID_QUOTA, "a quota needs at least one limit")
            .hint("set a limit, or delete the quota with `tenon quotas remove`"));
    }
    content["spec"] = json!({"hard": hard});
    let annotations = content["metadata"]["annotations"].as_object();
    let mut annotations = annotations.cloned().unwrap_or_default();
    for (name, quantity) in [
        (object::DEFAULT_CPU_ANNOTATION, &request.default_cpu),
        (object::DEFAULT_MEMORY_ANNOTATION, &request.default_memory),
    ] {
        if let Some(quantity) = quantity {
            set_or_remove(&mut annotations, name, quantity);
        }
    }
    content["metadata"]["annotations"] = annotations.into();
    object::activate(content).map_err(|invalid| {
        let object::InvalidQuota { field, value, expected } = invalid;
        let name = field.split(['[', ']']).nth(1).unwrap_or(&field);
        Fault::new(codes::INVALID_QUOTA, format!("invalid value {value} for {name}: it {expected}"))
    })
}

fn set_or_remove(fields: &mut Map<String, Value>, key: &str, value: &str) {
    match value {
        "" => fields.remove(key),
        _ => fields.insert(key.to_owned(), value.into()),
    };
}

/// Converts a stored quota to the type that the API returns. `usage` is `None` if no quota of the
/// namespace enforces a limit.
fn to_api_quota(stored: &StoredObject, usage: Option<&QuotaUsage>) -> Quota {
    let ObjectKey { namespace, name, .. } = stored.key.clone();
    let unused = QuotaUsage::default();
    let usage = usage.unwrap_or(&unused);
    let limits = object::read_limits(&stored.content).hard.into_iter().map(|(resource, hard)| {
        let used = usage.used.get(&resource).copied().unwrap_or_default();
        let sample = QuotaSample { namespace: namespace.clone(), resource, hard, used };
        QuotaLimit {
            resource: resource.key().to_owned(),
            hard: resource.to_quantity(hard),
            used: resource.to_quantity(used),
            percent: u32::try_from(percent_used(used, hard)).unwrap_or(u32::MAX),
            summary: resource.describe_share(used, hard),
            holders: describe_holders(resource, &usage.runs),
            warning: quota_warning(&sample).unwrap_or_default(),
        }
    });
    let defaults = usage.limits.charge(Usage::default());
    Quota {
        limits: limits.collect(),
        default_cpu: QuotaResource::Cpu.to_quantity(defaults.cpu_millis),
        default_memory: QuotaResource::Memory.to_quantity(defaults.memory_bytes),
        namespace,
        name,
    }
}
