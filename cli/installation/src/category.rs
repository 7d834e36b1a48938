//! Decides what each object is for, and whether the objects form an installation.

use tenon_tekton::k8s::unenforced;

use crate::objects::{Object, items, text};
use crate::restrictions::explain_refusal;

pub const PIPELINES_GROUP: &str = "tekton.dev";
pub const TRIGGERS_GROUP: &str = "triggers.tekton.dev";

/// The purpose of an object, which determines its place in the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// Tenon stores and uses the object.
    Supported,
    /// A run from an export, which has started or finished on the old cluster.
    StartedRun,
    ExternalSecret,
    AccessControl,
    /// The object serves an EventListener, or makes it reachable.
    ListenerNetwork,
    /// A part of Tekton itself, or an object that Tekton has created for a run.
    TektonComponent,
    /// A ConfigMap with settings of Tekton.
    Settings,
    /// Settings for Tekton's operator.
    OperatorSettings,
    Chains,
    CustomInterceptor,
    CronJob,
    NetworkPolicy,
    /// A Repository of Pipelines-as-Code.
    Repository,
    Kustomization,
    /// The name or namespace is a placeholder, as in a Helm template.
    Template,
    Other,
}

const CORE_KINDS: [&str; 6] = [
    "ConfigMap",
    "Namespace",
    "PersistentVolumeClaim",
    "ResourceQuota",
    "Secret",
    "ServiceAccount",
];
const NETWORK_KINDS: [&str; 6] =
    ["HTTPRoute", "Ingress", "IngressRoute", "Route", "Service", "VirtualService"];
const TEKTON_INTERCEPTORS: [&str; 5] = ["bitbucket", "cel", "github", "gitlab", "slack"];
/// The values of the label `app.kubernetes.io/part-of` in Tekton's releases.
const TEKTON_COMPONENTS: [&str; 7] = [
    "pipelines-as-code",
    "tekton-dashboard",
    "tekton-operator",
    "tekton-pipelines",
    "tekton-pruner",
    "tekton-results",
    "tekton-triggers",
];

pub fn categorise(object: &Object) -> Category {
    let name = object.name.as_str();
    match (object.group.as_str(), object.kind.as_str()) {
        ("kustomize.config.k8s.io", _) => Category::Kustomization,
        (PIPELINES_GROUP, _) if has_started(object) => Category::StartedRun,
        _ if name.contains("{{") || object.namespace_or_default().contains("{{") => {
            Category::Template
        }
        (TRIGGERS_GROUP, "ClusterInterceptor") if TEKTON_INTERCEPTORS.contains(&name) => {
            Category::TektonComponent
        }
        (TRIGGERS_GROUP, "ClusterInterceptor" | "Interceptor") => Category::CustomInterceptor,
        (PIPELINES_GROUP | TRIGGERS_GROUP, _) => Category::Supported,
        ("pipelinesascode.tekton.dev", "Repository") => Category::Repository,
        ("external-secrets.io", "ExternalSecret") => Category::ExternalSecret,
        ("batch", "CronJob") => Category::CronJob,
        ("operator.tekton.dev", "TektonConfig" | "TektonPipeline") => Category::OperatorSettings,
        _ if belongs_to_chains(object) => Category::Chains,
        ("", "ConfigMap") if matches!(name, "feature-flags" | "config-defaults") => {
            Category::Settings
        }
        _ if belongs_to_tekton(object) => Category::TektonComponent,
        (_, kind) if kind.ends_with("NetworkPolicy") => Category::NetworkPolicy,
        ("rbac.authorization.k8s.io" | "security.openshift.io", _) => Category::AccessControl,
        // A claim without a name is a template for `tkn`, which kubectl cannot apply.
        ("", kind) if CORE_KINDS.contains(&kind) && !name.is_empty() => Category::Supported,
        _ if served_listeners(object).next().is_some() => Category::ListenerNetwork,
        _ => Category::Other,
    }
}

fn has_started(run: &Object) -> bool {
    let status = &run.json["status"];
    let mut conditions = items(&status["conditions"]).iter();
    text(&status["startTime"]).is_some()
        || conditions.any(|condition| matches!(text(&condition["status"]), Some("True" | "False")))
}

fn label<'a>(object: &'a Object, key: &str) -> Option<&'a str> {
    text(&object.json["metadata"]["labels"][key])
}

fn belongs_to_chains(object: &Object) -> bool {
    object.kind == "TektonChain"
        || object.name == "chains-config"
        || object.name.starts_with("tekton-chains")
        || label(object, "app.kubernetes.io/part-of") == Some("tekton-chains")
}

fn belongs_to_tekton(object: &Object) -> bool {
    let component = label(object, "app.kubernetes.io/part-of");
    // Users give their own objects the first label too, but rarely the second one.
    let is_released = component.is_some_and(|component| TEKTON_COMPONENTS.contains(&component))
        && label(object, "app.kubernetes.io/instance") == Some("default");
    is_released
        || object.group.ends_with(".tekton.dev")
        || object.kind == "CustomResourceDefinition" && object.name.ends_with("tekton.dev")
        || object.kind == "Pod" && label(object, "tekton.dev/taskRun").is_some()
}

/// Returns the names of the EventListeners that an object such as an Ingress serves.
pub fn served_listeners(object: &Object) -> impl Iterator<Item = &str> {
    let is_network = NETWORK_KINDS.contains(&object.kind.as_str());
    let fields = if is_network { object.fields() } else { Vec::new() };
    let targets = fields.into_iter().filter_map(|(key, value)| match key {
        "eventlistener" => text(value),
        "name" | "serviceName" | "host" => text(value)?.strip_prefix("el-")?.split('.').next(),
        _ => None,
    });
    targets.chain(label(object, "eventlistener"))
}

/// Returns whether the objects are more than pipelines with their Secrets, ConfigMaps and claims.
pub fn is_installation(objects: &[Object]) -> bool {
    let is_for_tekton = |object: &Object| {
        object.group.ends_with(PIPELINES_GROUP)
            || matches!(object.category, Category::CronJob | Category::Chains)
    };
    let surrounds_pipelines = |object: &Object| match object.category {
        Category::Supported | Category::Template => {
            let is_exported = object.is_in_list && text(&object.json["metadata"]["uid"]).is_some();
            object.group == TRIGGERS_GROUP || is_exported || explain_refusal(object).is_some()
        }
        Category::NetworkPolicy => unenforced::limits_egress_of_tasks(&object.json),
        Category::ExternalSecret
        | Category::Kustomization
        | Category::Settings
        | Category::Other => false,
        _ => true,
    };
    objects.iter().any(is_for_tekton) && objects.iter().any(surrounds_pipelines)
}
