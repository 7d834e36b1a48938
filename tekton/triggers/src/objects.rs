//! Reads and validates the objects of Tekton Triggers.
//!
//! Both API versions accept the fields of the other, because a coordinator returns a stored object
//! in either version without converting it.

use serde_json::Value;
use tenon_tekton::names::{MAX_NAME_LENGTH, is_subdomain};
use tenon_tekton::validate::label_faults;

use crate::binding::Param;
use crate::interceptor::Interceptor;
use crate::limits::{MAX_GROUPS, MAX_TRIGGERS};
use crate::reader::{Field, Problem, ProblemKind, Purpose, Reader, shorten};
use crate::selector::Selector;
use crate::template::Template;
use crate::{GROUP, KINDS};

/// Tekton adds `el-` to the name of a listener.
const MAX_LISTENER_NAME_LENGTH: usize = MAX_NAME_LENGTH - 3;
const PAYLOAD_VALIDATION: &str = "tekton.dev/payload-validation";
const LISTENER_FIELDS: [&str; 7] = [
    "triggers",
    "triggerGroups",
    "labelSelector",
    "namespaceSelector",
    "serviceAccountName",
    "resources",
    "cloudEventURI",
];
const TRIGGER_FIELDS: [&str; 5] =
    ["name", "interceptors", "bindings", "template", "serviceAccountName"];

/// Returns whether an object has one of the [`KINDS`] of [`GROUP`].
pub fn is_triggers_object(object: &Value) -> bool {
    version_of(object).is_some() && KINDS.iter().any(|kind| object["kind"] == *kind)
}

fn version_of(object: &Value) -> Option<&str> {
    object["apiVersion"].as_str()?.strip_prefix(GROUP)?.strip_prefix('/')
}

/// Returns the reasons to refuse an object: those of Tekton's admission, invalid expressions, and
/// unsupported features. Objects of other kinds than [`KINDS`] have none.
pub fn validate(object: &Value) -> Vec<Problem> {
    if !is_triggers_object(object) {
        return Vec::new();
    }
    let root = Field::root(object);
    let is_v1alpha1 = version_of(object) == Some("v1alpha1");
    let reader = &mut Reader::new(Purpose::Admission);
    if !is_v1alpha1 && version_of(object) != Some("v1beta1") {
        reader.invalid(&root.get("apiVersion"), format!("use {GROUP}/v1beta1 or v1alpha1"));
    }
    reader.check_fields(&root, &["apiVersion", "kind", "metadata", "spec", "status"]);
    let is_listener = object["kind"] == "EventListener";
    check_name(&root, if is_listener { MAX_LISTENER_NAME_LENGTH } else { MAX_NAME_LENGTH }, reader);
    let spec = root.get("spec");
    if is_listener {
        let listener = ListenerSpec::read(&root, reader);
        listener.triggers.iter().for_each(|entry| drop(ListedTrigger::read(entry, reader)));
        listener.groups.iter().for_each(|group| drop(GroupSpec::read(group, reader)));
    } else if object["kind"] == "Trigger" {
        TriggerSpec::read_object(&root, reader);
    } else if object["kind"] == "TriggerTemplate" {
        Template::read(&spec, reader);
    } else if Param::read_binding(&spec, reader).is_empty() && !is_v1alpha1 {
        reader.invalid(&spec.get("params"), "a binding needs at least one param");
    }
    std::mem::take(&mut reader.problems)
}

/// Returns the settings of an object that have no effect in Tenon. An Interceptor or
/// ClusterInterceptor has no effect at all.
pub fn warnings(object: &Value) -> Vec<Problem> {
    let root = Field::root(object);
    let spec = root.get("spec");
    let mut reader = Reader::new(Purpose::Use);
    let mut ignore = |field: Field<'_>, message: &str| {
        let is_empty =
            field.value == "" || field.value.as_object().is_some_and(|map| map.is_empty());
        if field.is_set() && !is_empty {
            reader.report(ProblemKind::Ignored, &field, message);
        }
    };
    let no_rbac =
        "serviceAccountName has no effect, because a listener needs no Kubernetes permissions";
    match version_of(object).and(object["kind"].as_str()) {
        Some("Interceptor" | "ClusterInterceptor") => ignore(
            root.get("kind"),
            "this object has no effect, because Tenon only has its built-in interceptors cel, github, \
             gitlab and bitbucket",
        ),
        Some("EventListener") => {
            ignore(spec.get("serviceAccountName"), no_rbac);
            ignore(
                spec.get("resources"),
                "resources has no effect, because a listener needs no Pod",
            );
            ignore(
                spec.get("cloudEventURI"),
                "cloudEventURI has no effect; `tenon sinks` sends the events of runs",
            );
            for trigger in spec.get("triggers").items() {
                ignore(trigger.get("serviceAccountName"), no_rbac);
            }
        }
        Some("Trigger") => ignore(spec.get("serviceAccountName"), no_rbac),
        _ => {}
    }
    reader.problems
}

fn check_name(root: &Field<'_>, max_length: usize, reader: &mut Reader) {
    let metadata = root.get("metadata");
    let field = metadata.get("name");
    if !field.is_set() && metadata.get("generateName").is_set() {
        return;
    }
    let name = reader.required_text(&field);
    if name.len() > max_length {
        reader.invalid(&field, format!("the name can have at most {max_length} characters"));
    } else if !name.is_empty() && !is_subdomain(name) {
        reader.invalid(&field, "a name consists of lower-case letters, digits, '-' and '.'");
    }
}

/// An EventListener whose triggers and groups are not read yet.
pub(crate) struct ListenerSpec<'a> {
    pub validates_payload: bool,
    pub triggers: Vec<Field<'a>>,
    pub groups: Vec<Field<'a>>,
    pub selector: Option<Selector>,
}

impl<'a> ListenerSpec<'a> {
    pub fn read(root: &Field<'a>, reader: &mut Reader) -> ListenerSpec<'a> {
        let annotation = root.get("metadata").get("annotations").get(PAYLOAD_VALIDATION);
        if reader.optional_text(&annotation).is_some_and(|text| text != "true" && text != "false") {
            reader.invalid(&annotation, "use \"true\" or \"false\"");
        }
        let spec = root.get("spec");
        reader.check_fields(&spec, &LISTENER_FIELDS);
        reader.check_fields(&spec.get("resources"), &["kubernetesResource", "customResource"]);
        let mut listener = ListenerSpec {
            validates_payload: annotation.value != "false",
            triggers: reader.list(&spec.get("triggers")),
            groups: reader.list(&spec.get("triggerGroups")),
            selector: Selector::read(&spec, reader),
        };
        if listener.triggers.is_empty() && listener.groups.is_empty() && listener.selector.is_none()
        {
            reader
                .invalid(&spec, "set triggers, triggerGroups, labelSelector or namespaceSelector");
        }
        for (list, name, limit) in [
            (&mut listener.triggers, "triggers", MAX_TRIGGERS),
            (&mut listener.groups, "triggerGroups", MAX_GROUPS),
        ] {
            if let Err(exceeded) = limit.check(list.len() as u64) {
                reader.invalid(&spec.get(name), exceeded.to_string());
                list.truncate(limit.as_usize());
            }
        }
        listener
    }
}

/// An item of `spec.triggerGroups`.
pub(crate) struct GroupSpec<'a> {
    pub name: &'a str,
    pub interceptors: Vec<Interceptor>,
    pub selector: Option<Selector>,
}

impl<'a> GroupSpec<'a> {
    pub fn read(field: &Field<'a>, reader: &mut Reader) -> GroupSpec<'a> {
        reader.check_fields(field, &["name", "interceptors", "triggerSelector"]);
        let interceptors = field.get("interceptors");
        if interceptors.items().next().is_none() {
            reader.invalid(&interceptors, "a trigger group needs at least one interceptor");
        }
        let selector = field.get("triggerSelector");
        reader.check_fields(&selector, &["labelSelector", "namespaceSelector"]);
        let group = GroupSpec {
            name: reader.text(&field.get("name")),
            interceptors: Interceptor::read_all(&interceptors, reader),
            selector: Selector::read(&selector, reader),
        };
        if group.selector.is_none() {
            reader.invalid(&selector, "set labelSelector or namespaceSelector");
        }
        group
    }
}

/// An item of `spec.triggers`.
pub(crate) enum ListedTrigger<'a> {
    Reference(&'a str),
    Inline(TriggerSpec<'a>),
}

impl<'a> ListedTrigger<'a> {
    pub fn read(field: &Field<'a>, reader: &mut Reader) -> ListedTrigger<'a> {
        reader.check_fields(field, &[&TRIGGER_FIELDS[..], &["triggerRef"]].concat());
        let name = reader.text(&field.get("name"));
        if !label_faults("name", name).is_empty() {
            let message = format!(
                "the name {:?} is not a valid label value; use at most {MAX_NAME_LENGTH} letters, \
                 digits, '-', '_' and '.', with a letter or digit at both ends",
                shorten(name)
            );
            reader.invalid(&field.get("name"), message);
        }
        let reference = reader.text(&field.get("triggerRef"));
        if reference.is_empty() {
            return ListedTrigger::Inline(TriggerSpec::read(field, name, reader));
        }
        if ["template", "bindings", "interceptors"].iter().any(|name| field.get(name).is_set()) {
            let message =
                "a trigger with triggerRef cannot have a template, bindings or interceptors";
            reader.invalid(&field.get("triggerRef"), message);
        }
        ListedTrigger::Reference(reference)
    }
}

/// A trigger whose references are not resolved yet.
pub(crate) struct TriggerSpec<'a> {
    pub name: &'a str,
    pub interceptors: Vec<Interceptor>,
    pub bindings: Vec<BindingSource<'a>>,
    pub template: TemplateSource<'a>,
}

pub(crate) enum BindingSource<'a> {
    Reference { kind: &'a str, name: &'a str },
    Inline(Param),
}

pub(crate) enum TemplateSource<'a> {
    Reference(&'a str),
    Inline(Template),
}

impl<'a> TriggerSpec<'a> {
    /// Reads an object of the kind Trigger.
    pub fn read_object(root: &Field<'a>, reader: &mut Reader) -> TriggerSpec<'a> {
        let spec = root.get("spec");
        reader.check_fields(&spec, &TRIGGER_FIELDS);
        let name = root.value["metadata"]["name"].as_str().unwrap_or("");
        TriggerSpec::read(&spec, name, reader)
    }

    fn read(field: &Field<'a>, name: &'a str, reader: &mut Reader) -> TriggerSpec<'a> {
        let interceptors = Interceptor::read_all(&field.get("interceptors"), reader);
        let bindings = reader.list(&field.get("bindings"));
        let bindings = bindings.iter().map(|binding| read_binding(binding, reader)).collect();
        TriggerSpec {
            name,
            interceptors,
            bindings,
            template: read_template(&field.get("template"), reader),
        }
    }
}

fn read_binding<'a>(field: &Field<'a>, reader: &mut Reader) -> BindingSource<'a> {
    reader.check_fields(field, &["ref", "kind", "name", "value", "apiversion"]);
    let reference = reader.text(&field.get("ref"));
    let name = reader.text(&field.get("name"));
    if reference.is_empty() == name.is_empty() {
        reader.invalid(field, "set either ref, or name and value");
    }
    if reference.is_empty() {
        if !name.is_empty() && !field.get("value").is_set() {
            reader.invalid(
                field,
                "a binding with a name needs a value; use ref for a TriggerBinding",
            );
        }
        return BindingSource::Inline(Param::read(name, &field.get("value"), reader));
    }
    let kind = match reader.text(&field.get("kind")) {
        "" => "TriggerBinding",
        kind @ ("TriggerBinding" | "ClusterTriggerBinding") => kind,
        other => {
            reader.invalid(&field.get("kind"), "use TriggerBinding or ClusterTriggerBinding");
            other
        }
    };
    BindingSource::Reference { kind, name: reference }
}

fn read_template<'a>(field: &Field<'a>, reader: &mut Reader) -> TemplateSource<'a> {
    reader.check_fields(field, &["ref", "spec", "apiversion"]);
    if !["", "v1alpha1", "v1beta1"].contains(&reader.text(&field.get("apiversion"))) {
        reader.invalid(&field.get("apiversion"), "use v1alpha1 or v1beta1");
    }
    let reference = reader.text(&field.get("ref"));
    let spec = field.get("spec");
    if reference.is_empty() != spec.is_set() {
        reader.invalid(field, "a trigger needs a template with either ref or spec");
    }
    if spec.is_set() {
        TemplateSource::Inline(Template::read(&spec, reader))
    } else {
        TemplateSource::Reference(reference)
    }
}
