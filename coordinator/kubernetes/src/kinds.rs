//! The table of all kinds that the server provides.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::table::columns::{self, TableColumn};

/// Where the objects of a resource kind come from: the engine, clients, or on-demand computation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectOrigin {
    /// Runs, which the engine creates and changes.
    Run,
    /// Objects that are stored as clients wrote them.
    Stored,
    /// Objects that the server computes for each request, for example Pods.
    Virtual,
}

/// A Kubernetes kind in one API version.
#[derive(Debug)]
pub struct ResourceKind {
    /// The API group. Empty for the core kinds.
    pub group: &'static str,
    /// The API version without the group, for example `v1`.
    pub version: &'static str,
    /// The plural name, which is used in URL paths.
    pub plural: &'static str,
    /// The singular name, which `kubectl` accepts in commands.
    pub singular: &'static str,
    /// The value of `kind` in objects.
    pub kind: &'static str,
    /// Short names that `kubectl` accepts in commands, for example `po`.
    pub short_names: &'static [&'static str],
    /// The categories that this kind belongs to, as used by `kubectl get CATEGORY`.
    pub categories: &'static [&'static str],
    /// Whether the objects belong to namespaces.
    pub namespaced: bool,
    /// The verbs that the server supports for the objects.
    pub verbs: &'static [&'static str],
    /// The subresources of the objects, for example `status`.
    pub subresources: &'static [Subresource],
    /// The columns that `kubectl get` shows.
    pub columns: &'static [TableColumn],
    /// Where objects of this kind come from: the engine, clients, or on-demand computation.
    pub home: ObjectOrigin,
    /// Whether objects of this kind have no effect. Directories of Tekton manifests often contain
    /// them, so they are stored, unless [`tenon_tekton::k8s::unenforced`] refuses them.
    pub is_ignored: bool,
}

impl Serialize for ResourceKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        [self.group, self.version, self.plural].serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for &'static ResourceKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let [group, version, plural] = <[String; 3]>::deserialize(deserializer)?;
        find(&group, &version, &plural).ok_or_else(|| de::Error::custom("unknown kind"))
    }
}

/// A path below the path of an object, for example `status` or `log`.
#[derive(Debug)]
pub struct Subresource {
    /// The last part of the path.
    pub name: &'static str,
    /// The verbs supported for this subresource. If empty, every request fails with an error that
    /// suggests an alternative in Tenon.
    pub verbs: &'static [&'static str],
}

const READ_VERBS: &[&str] = &["get", "list", "watch"];
const WRITE_VERBS: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];
const REVIEW_VERBS: &[&str] = &["create"];
/// The subresource `status` of runs. It is read-only, because only the engine changes the status of
/// a run.
const STATUS_SUBRESOURCE: &[Subresource] = &[Subresource { name: "status", verbs: &["get"] }];
const POD_SUBRESOURCES: &[Subresource] = &[
    Subresource { name: "log", verbs: &["get"] },
    Subresource { name: "exec", verbs: &[] },
    Subresource { name: "attach", verbs: &[] },
    Subresource { name: "portforward", verbs: &[] },
];
const PIPELINES_AS_CODE: &str = "pipelinesascode.tekton.dev";
const TEKTON_CATEGORIES: &[&str] = &["tekton", "tekton-pipelines"];

/// Default field values for the definitions of core kinds, such as Pod.
const CORE_KIND: ResourceKind = ResourceKind {
    group: "",
    version: "v1",
    plural: "",
    singular: "",
    kind: "",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: WRITE_VERBS,
    subresources: &[],
    columns: columns::NAME_AND_AGE,
    home: ObjectOrigin::Stored,
    is_ignored: false,
};

const fn ignored(
    group: &'static str,
    version: &'static str,
    plural: &'static str,
    singular: &'static str,
    kind: &'static str,
) -> ResourceKind {
    ResourceKind { group, version, plural, singular, kind, is_ignored: true, ..CORE_KIND }
}

/// A kind whose lists are always empty. It exists because `kubectl apply --prune` lists it, or so
/// that a client that creates it gets advice.
const fn unsupported(
    group: &'static str,
    version: &'static str,
    plural: &'static str,
    singular: &'static str,
    kind: &'static str,
) -> ResourceKind {
    let (verbs, home) = (READ_VERBS, ObjectOrigin::Virtual);
    ResourceKind { group, version, plural, singular, kind, verbs, home, ..CORE_KIND }
}

const fn cron_jobs(version: &'static str) -> ResourceKind {
    ResourceKind {
        short_names: &["cj"],
        ..ignored("batch", version, "cronjobs", "cronjob", "CronJob")
    }
}

const fn external_secrets(version: &'static str) -> ResourceKind {
    use tenon_tekton::external_secret::{GROUP, KIND};
    let (plural, singular) = ("externalsecrets", "externalsecret");
    ResourceKind { group: GROUP, version, plural, singular, kind: KIND, ..CORE_KIND }
}

const fn rbac(plural: &'static str, singular: &'static str, kind: &'static str) -> ResourceKind {
    ignored("rbac.authorization.k8s.io", "v1", plural, singular, kind)
}

const fn triggers(
    version: &'static str,
    plural: &'static str,
    singular: &'static str,
    kind: &'static str,
) -> ResourceKind {
    let (short_names, columns): (&[&str], _) = match kind.as_bytes() {
        b"EventListener" => (&["el"], columns::EVENT_LISTENERS),
        b"Trigger" => (&["tri"], columns::TRIGGERS),
        b"TriggerBinding" => (&["tb"], columns::TRIGGER_BINDINGS),
        b"ClusterTriggerBinding" => (&["ctb"], columns::TRIGGER_BINDINGS),
        b"TriggerTemplate" => (&["tt"], columns::TRIGGER_TEMPLATES),
        b"Interceptor" => (&["ni"], columns::NAME_AND_AGE),
        _ => (&["ci"], columns::NAME_AND_AGE),
    };
    ResourceKind {
        short_names,
        columns,
        categories: &["tekton", "tekton-triggers"],
        group: tenon_triggers::GROUP,
        version,
        plural,
        singular,
        kind,
        ..CORE_KIND
    }
}

#[expect(clippy::needless_pass_by_value, reason = "constants are copied anyway")]
const fn without_namespace(kind: ResourceKind) -> ResourceKind {
    ResourceKind { namespaced: false, ..kind }
}

const fn tekton(
    version: &'static str,
    plural: &'static str,
    singular: &'static str,
    kind: &'static str,
) -> ResourceKind {
    ResourceKind {
        group: "tekton.dev",
        version,
        plural,
        singular,
        kind,
        categories: TEKTON_CATEGORIES,
        ..CORE_KIND
    }
}

const fn pipeline_runs(version: &'static str) -> ResourceKind {
    ResourceKind {
        short_names: &["pr", "prs"],
        subresources: STATUS_SUBRESOURCE,
        columns: columns::RUNS,
        home: ObjectOrigin::Run,
        ..tekton(version, "pipelineruns", "pipelinerun", "PipelineRun")
    }
}

const fn task_runs(version: &'static str) -> ResourceKind {
    ResourceKind {
        short_names: &["tr", "trs"],
        subresources: STATUS_SUBRESOURCE,
        columns: columns::RUNS,
        home: ObjectOrigin::Run,
        ..tekton(version, "taskruns", "taskrun", "TaskRun")
    }
}

const fn self_subject_reviews(version: &'static str) -> ResourceKind {
    ResourceKind {
        group: "authentication.k8s.io",
        version,
        plural: "selfsubjectreviews",
        singular: "selfsubjectreview",
        kind: "SelfSubjectReview",
        namespaced: false,
        verbs: REVIEW_VERBS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    }
}

/// All kinds in all versions. The preferred version of a kind comes first.
pub static ALL: &[ResourceKind] = &[
    ResourceKind {
        plural: "namespaces",
        singular: "namespace",
        kind: "Namespace",
        short_names: &["ns"],
        namespaced: false,
        columns: columns::NAMESPACES,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    ResourceKind {
        plural: "pods",
        singular: "pod",
        kind: "Pod",
        short_names: &["po"],
        categories: &["all"],
        verbs: READ_VERBS,
        subresources: POD_SUBRESOURCES,
        columns: columns::PODS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    ResourceKind {
        plural: "events",
        singular: "event",
        kind: "Event",
        short_names: &["ev"],
        verbs: READ_VERBS,
        columns: columns::EVENTS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    ResourceKind {
        plural: "secrets",
        singular: "secret",
        kind: "Secret",
        columns: columns::SECRETS,
        ..CORE_KIND
    },
    ResourceKind {
        plural: "configmaps",
        singular: "configmap",
        kind: "ConfigMap",
        short_names: &["cm"],
        columns: columns::CONFIG_MAPS,
        ..CORE_KIND
    },
    ResourceKind {
        plural: "serviceaccounts",
        singular: "serviceaccount",
        kind: "ServiceAccount",
        short_names: &["sa"],
        ..CORE_KIND
    },
    ResourceKind {
        plural: "persistentvolumeclaims",
        singular: "persistentvolumeclaim",
        kind: "PersistentVolumeClaim",
        short_names: &["pvc"],
        columns: columns::PERSISTENT_VOLUME_CLAIMS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    ResourceKind {
        short_names: &["limits"],
        ..ignored("", "v1", "limitranges", "limitrange", "LimitRange")
    },
    ResourceKind {
        plural: "resourcequotas",
        singular: "resourcequota",
        kind: "ResourceQuota",
        short_names: &["quota"],
        columns: columns::RESOURCE_QUOTAS,
        ..CORE_KIND
    },
    pipeline_runs("v1"),
    task_runs("v1"),
    tekton("v1", "pipelines", "pipeline", "Pipeline"),
    tekton("v1", "tasks", "task", "Task"),
    pipeline_runs("v1beta1"),
    task_runs("v1beta1"),
    tekton("v1beta1", "pipelines", "pipeline", "Pipeline"),
    tekton("v1beta1", "tasks", "task", "Task"),
    tekton("v1beta1", "stepactions", "stepaction", "StepAction"),
    tekton("v1alpha1", "stepactions", "stepaction", "StepAction"),
    tekton("v1alpha1", "verificationpolicies", "verificationpolicy", "VerificationPolicy"),
    ResourceKind {
        verbs: READ_VERBS,
        subresources: STATUS_SUBRESOURCE,
        columns: columns::RUNS,
        home: ObjectOrigin::Run,
        ..tekton("v1beta1", "customruns", "customrun", "CustomRun")
    },
    ResourceKind {
        group: "authorization.k8s.io",
        plural: "selfsubjectaccessreviews",
        singular: "selfsubjectaccessreview",
        kind: "SelfSubjectAccessReview",
        namespaced: false,
        verbs: REVIEW_VERBS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    ResourceKind {
        group: "authorization.k8s.io",
        plural: "selfsubjectrulesreviews",
        singular: "selfsubjectrulesreview",
        kind: "SelfSubjectRulesReview",
        namespaced: false,
        verbs: REVIEW_VERBS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    self_subject_reviews("v1"),
    // `kubectl auth whoami` uses v1beta1 up to version 1.27.
    self_subject_reviews("v1beta1"),
    ResourceKind {
        group: "dashboard.tekton.dev",
        version: "v1alpha1",
        plural: "extensions",
        singular: "extension",
        kind: "Extension",
        verbs: READ_VERBS,
        home: ObjectOrigin::Virtual,
        ..CORE_KIND
    },
    external_secrets("v1"),
    external_secrets("v1beta1"),
    rbac("roles", "role", "Role"),
    rbac("rolebindings", "rolebinding", "RoleBinding"),
    without_namespace(rbac("clusterroles", "clusterrole", "ClusterRole")),
    without_namespace(rbac("clusterrolebindings", "clusterrolebinding", "ClusterRoleBinding")),
    ResourceKind {
        short_names: &["netpol"],
        ..ignored("networking.k8s.io", "v1", "networkpolicies", "networkpolicy", "NetworkPolicy")
    },
    ResourceKind {
        short_names: &["ing"],
        ..ignored("networking.k8s.io", "v1", "ingresses", "ingress", "Ingress")
    },
    ResourceKind { short_names: &["svc"], ..ignored("", "v1", "services", "service", "Service") },
    ignored("route.openshift.io", "v1", "routes", "route", "Route"),
    cron_jobs("v1"),
    cron_jobs("v1beta1"),
    ResourceKind {
        short_names: &["repo"],
        ..ignored(PIPELINES_AS_CODE, "v1alpha1", "repositories", "repository", "Repository")
    },
    unsupported("", "v1", "endpoints", "endpoints", "Endpoints"),
    unsupported(
        "",
        "v1",
        "replicationcontrollers",
        "replicationcontroller",
        "ReplicationController",
    ),
    without_namespace(unsupported(
        "",
        "v1",
        "persistentvolumes",
        "persistentvolume",
        "PersistentVolume",
    )),
    unsupported("batch", "v1", "jobs", "job", "Job"),
    unsupported("apps", "v1", "daemonsets", "daemonset", "DaemonSet"),
    unsupported("apps", "v1", "deployments", "deployment", "Deployment"),
    unsupported("apps", "v1", "replicasets", "replicaset", "ReplicaSet"),
    unsupported("apps", "v1", "statefulsets", "statefulset", "StatefulSet"),
    without_namespace(unsupported(
        "tekton.dev",
        "v1beta1",
        "clustertasks",
        "clustertask",
        "ClusterTask",
    )),
    unsupported(
        "tekton.dev",
        "v1alpha1",
        "pipelineresources",
        "pipelineresource",
        "PipelineResource",
    ),
    triggers("v1beta1", "eventlisteners", "eventlistener", "EventListener"),
    triggers("v1beta1", "triggers", "trigger", "Trigger"),
    triggers("v1beta1", "triggerbindings", "triggerbinding", "TriggerBinding"),
    triggers("v1beta1", "triggertemplates", "triggertemplate", "TriggerTemplate"),
    without_namespace(triggers(
        "v1beta1",
        "clustertriggerbindings",
        "clustertriggerbinding",
        "ClusterTriggerBinding",
    )),
    triggers("v1alpha1", "eventlisteners", "eventlistener", "EventListener"),
    triggers("v1alpha1", "triggers", "trigger", "Trigger"),
    triggers("v1alpha1", "triggerbindings", "triggerbinding", "TriggerBinding"),
    triggers("v1alpha1", "triggertemplates", "triggertemplate", "TriggerTemplate"),
    triggers("v1alpha1", "interceptors", "interceptor", "Interceptor"),
    without_namespace(triggers(
        "v1alpha1",
        "clustertriggerbindings",
        "clustertriggerbinding",
        "ClusterTriggerBinding",
    )),
    without_namespace(triggers(
        "v1alpha1",
        "clusterinterceptors",
        "clusterinterceptor",
        "ClusterInterceptor",
    )),
];

/// Finds a kind by the parts of its URL path.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static ResourceKind> {
    ALL.iter().find(|it| it.group == group && it.version == version && it.plural == plural)
}

/// Finds a kind by the fields `apiVersion` and `kind` of an object.
pub fn find_object(api_version: &str, kind: &str) -> Option<&'static ResourceKind> {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    ALL.iter().find(|it| it.group == group && it.version == version && it.kind == kind)
}

/// Finds the kind of a stored object, in its storage version. Returns `None` for Tenon's internal
/// objects, which clients of the Kubernetes API must not see.
pub fn find_stored(key_kind: &str) -> Option<&'static ResourceKind> {
    ALL.iter().find(|kind| kind.key_kind() == key_kind)
}

impl ResourceKind {
    /// The value of `apiVersion` in objects, for example `tekton.dev/v1`.
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.version.to_owned(),
            group => format!("{group}/{}", self.version),
        }
    }

    /// The plural name with the group, as in error messages, for example `pipelineruns.tekton.dev`.
    pub fn resource(&self) -> String {
        match self.group {
            "" => self.plural.to_owned(),
            group => format!("{}.{group}", self.plural),
        }
    }

    /// Whether this kind is built into `kubectl`, which then sends strategic merge patches for it.
    pub fn is_built_in(&self) -> bool {
        ["", "apps", "batch"].contains(&self.group) || self.group.ends_with(".k8s.io")
    }

    /// The kind in the keys of stored objects. The store has no API groups, and Tenon keeps its own
    /// repositories, including their credentials, under the kind `Repository`.
    pub fn key_kind(&self) -> &'static str {
        if self.group == PIPELINES_AS_CODE { "PipelinesAsCodeRepository" } else { self.kind }
    }

    /// Whether the kind belongs to Tekton Pipelines.
    pub fn is_tektons(&self) -> bool {
        self.group == "tekton.dev"
    }

    /// Whether the server supports a Kubernetes verb such as `list` for the kind.
    pub fn allows(&self, verb: &str) -> bool {
        self.verbs.contains(&verb)
    }

    /// Finds a subresource by its name.
    pub fn subresource(&self, name: &str) -> Option<&'static Subresource> {
        self.subresources.iter().find(|it| it.name == name)
    }

    /// Returns this kind in its storage version, which is also the preferred API version.
    pub fn stored_version(&self) -> &'static ResourceKind {
        let stored = ALL.iter().find(|it| it.group == self.group && it.plural == self.plural);
        stored.expect("every kind is found by its own group and plural")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_found_by_path_and_by_object() {
        for kind in ALL {
            let found = find(kind.group, kind.version, kind.plural).unwrap();
            assert!(std::ptr::eq(found, kind), "{} occurs twice", kind.resource());
            assert!(std::ptr::eq(find_object(&kind.api_version(), kind.kind).unwrap(), kind));
        }
        let old = find("tekton.dev", "v1beta1", "taskruns").unwrap();
        assert_eq!(
            (old.resource().as_str(), old.stored_version().version),
            ("taskruns.tekton.dev", "v1")
        );
        let action = find("tekton.dev", "v1beta1", "stepactions").unwrap();
        assert_eq!(action.stored_version().version, "v1beta1");
        assert!(find("tekton.dev", "v1", "stepactions").is_none());
    }
}
