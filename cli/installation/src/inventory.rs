//! The parts of the report that follow from the categories of the objects and from their errors.

use std::collections::BTreeSet;

use tenon_intake::LoadedDocuments;
use tenon_tekton::load::Severity;
use tenon_tekton::object::KINDS;

use crate::category::{Category, PIPELINES_GROUP};
use crate::command_line::CommandLine;
use crate::objects::{Installation, Object, text};
use crate::report::{Finding, ObjectName, list_names, with_objects};

/// Returns the supported objects that no step requires to be changed.
pub fn working_objects(installation: &Installation, steps: &[Finding]) -> Vec<ObjectName> {
    let blocked = steps.iter().filter(|step| step.is_blocking).flat_map(|step| &step.objects);
    let blocked: BTreeSet<usize> = blocked.map(|object| object.index).collect();
    let supported = installation.of_category(Category::Supported);
    supported.filter(|object| !blocked.contains(&object.index)).map(ObjectName::new).collect()
}

pub fn unneeded_objects(installation: &Installation) -> Vec<Finding> {
    let reasons = [
        (
            Category::ListenerNetwork,
            "listener-network",
            "the coordinators receive the webhooks of all listeners.",
        ),
        (
            Category::AccessControl,
            "rbac",
            "Tenon's tokens have their own roles. If steps deploy to Kubernetes, keep their rules \
             there.",
        ),
        (Category::TektonComponent, "tekton-components", "these are parts of Tekton itself."),
        (
            Category::StartedRun,
            "finished-runs",
            "runs that have started or finished never execute again.",
        ),
        (
            Category::Other,
            "other-kinds",
            "these have no effect on Tenon. Leave them on Kubernetes if you still need them.",
        ),
    ];
    with_objects(reasons.map(|(category, topic, reason)| {
        Finding::new(topic, reason).about(installation.of_category(category))
    }))
}

/// Returns the steps for files that another program must render first.
pub fn rendering_steps(installation: &Installation) -> Vec<Finding> {
    let kustomize = Finding::new(
        "kustomize",
        "Kustomize can change names, namespaces and values, but this report reads the files as \
         they are written. Create the report for the result.",
    )
    .about(installation.of_category(Category::Kustomization))
    .commands([CommandLine::new("kubectl kustomize DIR | tenon validate -f -")]);
    let mut steps = with_objects([kustomize]);

    let templates = installation.of_category(Category::Template).map(|object| &object.file);
    let files: BTreeSet<&str> =
        templates.chain(&installation.unread_files).map(String::as_str).collect();
    if !files.is_empty() {
        let step = Finding::new(
            "unread-files",
            "This report omits objects in files that are templates, invalid YAML or too large. \
             For a Helm chart, create the report for its result.",
        );
        let command = CommandLine::new("helm template CHART | tenon validate -f -");
        steps.push(step.details([list_names(files)]).commands([command]));
    }
    steps
}

/// Returns the steps for objects that have errors, or that the validation has skipped.
pub fn validation_steps(installation: &Installation, checked: &LoadedDocuments) -> Vec<Finding> {
    let errors = checked.diagnostics.iter().filter(|found| found.severity == Severity::Error);
    let invalid = installation.objects_at(errors);
    let invalid = Finding::new("errors", "Correct the errors above.").about(invalid).blocking();

    let loaded = checked.bundle.documents.iter();
    let loaded: BTreeSet<_> = loaded
        .map(|found| (found.source.name.as_str(), (found.root.span.line, found.root.span.column)))
        .collect();
    let skipped = installation.of_category(Category::Supported).filter(|object| {
        object.group == PIPELINES_GROUP
            && KINDS.contains(&object.kind.as_str())
            && !loaded.contains(&(object.file.as_str(), object.position))
            && invalid.objects.binary_search_by_key(&object.index, |found| found.index).is_err()
    });
    let skipped = Finding::new(
        "not-validated",
        "These objects were not validated, because an earlier object has the same name or there \
         were too many errors. Validate them separately, for example by namespace.",
    )
    .about(skipped)
    .blocking();

    let mut steps = with_objects([skipped]);
    if checked.has_errors() {
        steps.insert(0, invalid);
    }
    steps
}

/// Returns the steps for parts of an installation that Tenon lacks, or configures differently.
pub fn replacement_steps(installation: &Installation) -> Vec<Finding> {
    let interceptors = Finding::new(
        "custom-interceptors",
        "Tenon refuses triggers that call your own interceptors. Move their logic to the \
         interceptor cel, or to the first task of the Pipeline.",
    )
    .about(installation.of_category(Category::CustomInterceptor));
    let chains = Finding::new(
        "chains",
        "Tenon has no Tekton Chains, so nothing signs your images or records their provenance. If \
         you need signatures, add a task that runs cosign.",
    )
    .about(installation.objects.iter().filter(|object| uses_chains(object)));
    let settings = Finding::new(
        "settings",
        "A cluster only reads Tekton's settings in the namespace tekton-pipelines, and this report \
         has planned the runs with those. To also validate the files with them, pass them with \
         --feature-flag. kubectl warns about each setting that has no effect.",
    )
    .about(installation.of_category(Category::Settings))
    .commands([CommandLine::new("tenon validate")
        .files(&installation.paths)
        .namespace(installation.namespace.as_deref())
        .code("--feature-flag SETTINGS_FILE")]);
    let operator = Finding::new(
        "operator-settings",
        "Tenon does not read the settings of Tekton's operator. Copy the ConfigMaps that the \
         operator has created from them, and replace its pruner with `tenon retention set`.",
    )
    .about(installation.of_category(Category::OperatorSettings))
    .commands([CommandLine::new("kubectl --context OLD get configmap")
        .code("feature-flags config-defaults")
        .code("-n TEKTON_NAMESPACE -o yaml")
        .code("| kubectl --context tenon apply -f -")]);
    let external_secrets = Finding::new(
        "external-secrets",
        "Agents fetch the values of ExternalSecrets with a program that you provide.",
    )
    .about(installation.of_category(Category::ExternalSecret))
    .commands([CommandLine::new("tenon agent --external-secrets-command PROGRAM")]);
    with_objects([interceptors, chains, external_secrets, settings, operator])
}

fn uses_chains(object: &Object) -> bool {
    let annotations = object.json["metadata"]["annotations"].as_object();
    let chains_settings = &object.json["spec"]["chain"];
    let is_type_hint = |name: &str| name.starts_with("CHAINS-GIT_");
    match object.category {
        Category::Chains => true,
        Category::OperatorSettings => {
            chains_settings.is_object() && chains_settings["disabled"] != true
        }
        Category::Supported => object
            .fields()
            .into_iter()
            .any(|(key, value)| key == "results" && text(&value["name"]).is_some_and(is_type_hint)),
        // An export shows which runs Chains has signed.
        Category::StartedRun => annotations
            .is_some_and(|annotations| annotations.contains_key("chains.tekton.dev/signed")),
        _ => false,
    }
}
