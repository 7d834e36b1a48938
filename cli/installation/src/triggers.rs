//! Finds the triggers of EventListeners, with their templates and the values that they bind.

use serde_json::Value;

use crate::objects::{Installation, Object, fields, is_literal, items, named, text};
use crate::samples::Constants;

/// The interceptors that can check the sender of a request.
const FORGE_INTERCEPTORS: [&str; 3] = ["github", "gitlab", "bitbucket"];
/// The name that the report uses for a trigger without one.
pub const UNNAMED: &str = "(unnamed)";

/// A TriggerTemplate or an inline template, as one trigger uses it.
pub struct Template<'a> {
    /// The object that contains the template.
    pub owner: &'a Object,
    pub spec: &'a Value,
    /// The params whose values do not depend on the request.
    pub constants: Constants<'a>,
}

impl<'a> Template<'a> {
    /// Creates a template whose params have their defaults. Empty defaults do not count, because
    /// they stand for values from a binding.
    pub fn new(owner: &'a Object, spec: &'a Value) -> Template<'a> {
        let defaults = items(&spec["params"]).iter().filter_map(|param| {
            text(&param["name"]).zip(text(&param["default"]).filter(|value| is_literal(value)))
        });
        Template { owner, spec, constants: defaults.collect() }
    }

    pub fn resources(&self) -> &'a [Value] {
        let mut entries = self.spec.as_object().into_iter().flatten();
        let found = entries.find(|(key, _)| key.eq_ignore_ascii_case("resourcetemplates"));
        found.map(|(_, resources)| items(resources)).unwrap_or_default()
    }
}

/// A trigger that receives the requests of a listener.
pub struct Trigger<'a> {
    pub name: &'a str,
    /// The Trigger, or the listener that contains the trigger.
    pub owner: &'a Object,
    spec: &'a Value,
    /// The group whose interceptors run first, or null.
    group: &'a Value,
}

impl<'a> Trigger<'a> {
    /// Returns the interceptors in the order in which they run.
    pub fn interceptors(&self) -> impl Iterator<Item = &'a Value> {
        items(&self.group["interceptors"]).iter().chain(items(&self.spec["interceptors"]))
    }

    pub fn checks_secret(&self) -> bool {
        self.interceptors().any(|interceptor| {
            let mut texts = fields(interceptor).into_iter().filter_map(|(_, value)| text(value));
            texts.any(|text| text.contains(".compareSecret("))
                || FORGE_INTERCEPTORS.iter().any(|&forge| {
                    let param = &named(&interceptor["params"], "secretRef")["value"];
                    interceptor["ref"]["name"] == forge && param.is_object()
                        || interceptor[forge]["secretRef"].is_object()
                })
        })
    }

    /// Returns the header with the event type, and the types that the trigger accepts.
    pub fn event_types(&self) -> Option<(&'static str, &'a [Value])> {
        self.interceptors().find_map(|interceptor| {
            let headers = ["X-GitHub-Event", "X-Gitlab-Event", "X-Event-Key"];
            FORGE_INTERCEPTORS.into_iter().zip(headers).find_map(|(forge, header)| {
                let types = if interceptor["ref"]["name"] == forge {
                    &named(&interceptor["params"], "eventTypes")["value"]
                } else {
                    &interceptor[forge]["eventTypes"]
                };
                Some((header, items(types))).filter(|(_, types)| !types.is_empty())
            })
        })
    }

    /// Returns the trigger's template, if it is in the files.
    pub fn template(&self, installation: &'a Installation) -> Option<Template<'a>> {
        let (reference, namespace) = (&self.spec["template"], self.owner.namespace.as_deref());
        let mut template = match text(&reference["ref"]).or(text(&reference["name"])) {
            Some(name) => {
                let stored = installation.find("TriggerTemplate", name, namespace)?;
                Template::new(stored, &stored.json["spec"])
            }
            None => Template::new(self.owner, reference.get("spec")?),
        };
        for binding in items(&self.spec["bindings"]) {
            let kind = text(&binding["kind"]).unwrap_or("TriggerBinding");
            let stored =
                text(&binding["ref"]).and_then(|name| installation.find(kind, name, namespace));
            let stored = stored.map(|stored| items(&stored.json["spec"]["params"]));
            for param in stored.unwrap_or(std::slice::from_ref(binding)) {
                let Some(name) = text(&param["name"]) else { continue };
                match param["value"].as_str().filter(|value| is_literal(value)) {
                    Some(value) => template.constants.insert(name, value),
                    None => template.constants.remove(name),
                };
            }
        }
        Some(template)
    }
}

/// Returns the Triggers, and the triggers that listeners contain.
pub fn all_triggers(installation: &Installation) -> Vec<Trigger<'_>> {
    let stored = installation.supported("Trigger").map(|owner| (owner, &owner.json["spec"]));
    let inline = installation.supported("EventListener").flat_map(|owner| {
        items(&owner.json["spec"]["triggers"]).iter().map(move |spec| (owner, spec))
    });
    let trigger = |(owner, spec)| Trigger { name: UNNAMED, owner, spec, group: &Value::Null };
    stored.chain(inline).map(trigger).collect()
}

/// Returns the triggers that receive the requests of a listener.
pub fn find_triggers<'a>(listener: &'a Object, installation: &'a Installation) -> Vec<Trigger<'a>> {
    let spec = &listener.json["spec"];
    let stored = |owner: &'a Object, group| Trigger {
        name: &owner.name,
        owner,
        spec: &owner.json["spec"],
        group,
    };
    let mut triggers = Vec::new();
    for trigger in items(&spec["triggers"]) {
        if let Some(name) = text(&trigger["triggerRef"]) {
            let found = installation.find("Trigger", name, listener.namespace.as_deref());
            triggers.extend(found.map(|found| stored(found, &Value::Null)));
        } else {
            let name = text(&trigger["name"]).unwrap_or(UNNAMED);
            triggers.push(Trigger { name, owner: listener, spec: trigger, group: &Value::Null });
        }
    }
    // A Trigger counts once, with the first selector that matches it.
    let groups = items(&spec["triggerGroups"]).iter();
    let groups = groups.map(|group| (&group["triggerSelector"], group));
    let selectors: Vec<_> = [(spec, &Value::Null)].into_iter().chain(groups).collect();
    for trigger in installation.supported("Trigger") {
        let first = selectors.iter().find(|(selector, _)| selects(selector, listener, trigger));
        triggers.extend(first.map(|(_, group)| stored(trigger, group)));
    }
    triggers
}

/// Returns whether the `namespaceSelector` and `labelSelector` in `selector` match a Trigger.
fn selects(selector: &Value, listener: &Object, trigger: &Object) -> bool {
    let namespaces = items(&selector["namespaceSelector"]["matchNames"]);
    let label_selector = &selector["labelSelector"];
    let namespace = trigger.namespace.as_deref().unwrap_or(listener.namespace_or_default());
    let is_in_scope = if namespaces.is_empty() {
        label_selector.is_object() && namespace == listener.namespace_or_default()
    } else {
        // Objects without a namespace may be applied to the selected one.
        listener.namespace.is_none() && trigger.namespace.is_none()
            || namespaces.iter().any(|selected| selected == "*" || selected == namespace)
    };
    let labels = &trigger.json["metadata"]["labels"];
    let mut required = label_selector["matchLabels"].as_object().into_iter().flatten();
    is_in_scope
        && required.all(|(key, value)| labels[key] == *value)
        && items(&label_selector["matchExpressions"]).iter().all(|expression| {
            let label = &labels[text(&expression["key"]).unwrap_or_default()];
            match text(&expression["operator"]) {
                Some("In") => items(&expression["values"]).contains(label),
                Some("NotIn") => !items(&expression["values"]).contains(label),
                Some("DoesNotExist") => label.is_null(),
                _ => !label.is_null(),
            }
        })
}
