//! Combines an EventListener with the Triggers, bindings and templates that it uses.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_limits::Meter;

use crate::binding::Param;
use crate::evaluate::{TriggerOutcome, TriggerResult};
use crate::interceptor::Interceptor;
use crate::json;
use crate::limits::{MAX_LISTENER_BYTES, MAX_TRIGGERS};
use crate::objects::{
    BindingSource, GroupSpec, ListedTrigger, ListenerSpec, TemplateSource, TriggerSpec,
    is_triggers_object,
};
use crate::reader::{Field, Purpose, Reader, shorten};
use crate::selector::Selector;
use crate::template::Template;

/// The namespaces in which a listener can select Triggers and create objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reach {
    #[default]
    OwnNamespace,
    AllNamespaces,
}

/// An EventListener with everything that it refers to, except Secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listener {
    pub name: String,
    pub namespace: String,
    pub(crate) reach: Reach,
    pub(crate) validates_payload: bool,
    pub(crate) groups: Vec<Group>,
    pub(crate) triggers: Vec<Trigger>,
    /// The reasons why selectors and groups have selected less than they name.
    pub(crate) omissions: Vec<TriggerOutcome>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub name: String,
    pub interceptors: Vec<Interceptor>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trigger {
    /// Empty for an inline trigger without a name.
    pub name: String,
    pub namespace: String,
    /// An index into [`Listener::groups`].
    pub group: Option<usize>,
    pub interceptors: Vec<Interceptor>,
    pub action: Result<Action, Defect>,
}

/// The objects that a trigger creates, and the values for them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Action {
    pub params: Vec<Param>,
    pub template: Template,
}

/// The reason why a trigger cannot start anything for any request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Defect(pub String);

impl Listener {
    /// Returns the number of triggers, including the broken ones.
    pub fn trigger_count(&self) -> usize {
        self.triggers.len()
    }

    /// Returns the triggers that fail for every request, for example because their template is
    /// missing, and the selectors that were not followed.
    pub fn defects(&self) -> Vec<TriggerOutcome> {
        let broken = self.triggers.iter().enumerate().filter_map(|(index, trigger)| {
            let Defect(reason) = trigger.action.as_ref().err()?;
            Some(trigger.outcome(index, TriggerResult::Failed(reason.clone())))
        });
        broken.chain(self.omissions.iter().cloned()).collect()
    }

    /// Returns the names under which the outcomes of the triggers appear.
    pub fn trigger_names(&self) -> BTreeSet<String> {
        self.triggers.iter().enumerate().map(|(index, trigger)| trigger.shown_name(index)).collect()
    }
}

impl Trigger {
    /// `index` is the trigger's position in its listener.
    pub fn outcome(&self, index: usize, result: TriggerResult) -> TriggerOutcome {
        TriggerOutcome {
            trigger: self.shown_name(index),
            namespace: self.namespace.clone(),
            result,
        }
    }

    fn shown_name(&self, index: usize) -> String {
        if self.name.is_empty() { format!("triggers[{index}]") } else { self.name.clone() }
    }
}

/// Finds the triggers of an EventListener among `objects`. An object without `metadata.namespace`
/// is in the namespace `default`. An invalid trigger stays in the result, and fails for each event.
pub fn resolve(listener: &Value, objects: &[Value], reach: Reach) -> Listener {
    let mut reader = Reader::new(Purpose::Use);
    let spec = ListenerSpec::read(&Field::root(listener), &mut reader);
    let objects = objects.iter().filter(|object| is_triggers_object(object));
    let (_, namespace, name) = key_of(listener);
    let mut resolver = Resolver {
        objects: objects.map(|object| (key_of(object), object)).collect(),
        reader,
        size: Meter::new(MAX_LISTENER_BYTES),
        listener: Listener {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            reach,
            validates_payload: spec.validates_payload,
            groups: Vec::new(),
            triggers: Vec::new(),
            omissions: Vec::new(),
        },
    };
    let defect = resolver.take_defect("EventListener", name).err();
    for entry in &spec.triggers {
        resolver.add_listed(entry, namespace, name);
    }
    if let Some(selector) = &spec.selector {
        resolver.add_selected(selector, None, "spec.namespaceSelector");
    }
    for group in &spec.groups {
        resolver.add_group(group, name);
    }
    if let Some(defect) = defect {
        resolver.break_triggers_from(0, "spec", defect);
    }
    resolver.listener
}

/// The kind, namespace and name of an object.
type ObjectKey<'a> = (&'a str, &'a str, &'a str);

fn key_of(object: &Value) -> ObjectKey<'_> {
    let kind = object["kind"].as_str().unwrap_or("");
    let namespace = object["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
    let namespace =
        if kind == "ClusterTriggerBinding" { "" } else { namespace.unwrap_or("default") };
    (kind, namespace, object["metadata"]["name"].as_str().unwrap_or(""))
}

struct Resolver<'a> {
    objects: BTreeMap<ObjectKey<'a>, &'a Value>,
    reader: Reader,
    size: Meter,
    listener: Listener,
}

impl<'a> Resolver<'a> {
    /// Returns the first problem that the reader has found since the previous call.
    fn take_defect(&mut self, kind: &str, name: &str) -> Result<(), Defect> {
        match std::mem::take(&mut self.reader.problems).first() {
            Some(problem) => Err(Defect(format!("{kind} {:?}: {problem}", shorten(name)))),
            None => Ok(()),
        }
    }

    /// Finds an object, and charges its size.
    fn find(&self, kind: &str, namespace: &str, name: &str) -> Result<&'a Value, Defect> {
        let namespace = if kind == "ClusterTriggerBinding" { "" } else { namespace };
        let objects: &BTreeMap<ObjectKey<'_>, &'a Value> = &self.objects;
        let Some(object) = objects.get(&(kind, namespace, name)).copied() else {
            return Err(Defect(format!("the {kind} {:?} does not exist", shorten(name))));
        };
        let charged =
            self.size.check_room(0).and_then(|()| self.size.charge(json::size(&object["spec"])));
        charged.map(|()| object).map_err(|limit| Defect(limit.to_string()))
    }

    fn omit(&mut self, place: &str, reason: String) {
        self.listener.omissions.push(TriggerOutcome {
            trigger: place.to_owned(),
            namespace: self.listener.namespace.clone(),
            result: TriggerResult::Failed(reason),
        });
    }

    /// Gives a defect to the triggers from the index `first` on. Without such triggers, the defect
    /// is reported for `place`.
    fn break_triggers_from(&mut self, first: usize, place: &str, defect: Defect) {
        for trigger in &mut self.listener.triggers[first..] {
            trigger.action = Err(defect.clone());
        }
        if first == self.listener.triggers.len() {
            self.omit(place, defect.0);
        }
    }

    fn add_listed(&mut self, entry: &Field<'_>, namespace: &str, listener: &str) {
        let entry = ListedTrigger::read(entry, &mut self.reader);
        let checked = self.take_defect("EventListener", listener);
        match entry {
            ListedTrigger::Inline(spec) => self.add(spec, namespace, None, checked),
            ListedTrigger::Reference(name) => self.add_object(namespace, name, None, checked),
        }
    }

    fn add_group(&mut self, field: &Field<'_>, listener: &str) {
        let GroupSpec { name, interceptors, selector } = GroupSpec::read(field, &mut self.reader);
        let checked = self.take_defect("EventListener", listener);
        let first = self.listener.triggers.len();
        if let Some(selector) = selector {
            self.add_selected(&selector, Some(self.listener.groups.len()), &field.path);
        }
        self.listener.groups.push(Group { name: shorten(name), interceptors });
        if let Err(defect) = checked {
            self.break_triggers_from(first, &field.path, defect);
        }
    }

    fn add_selected(&mut self, selector: &Selector, group: Option<usize>, place: &str) {
        let own = self.listener.namespace.clone();
        let mut namespaces: BTreeSet<&str> =
            selector.namespaces.iter().map(String::as_str).collect();
        if namespaces.is_empty() || selector.has_all_namespaces() {
            namespaces.insert(&own);
        }
        let may_leave = self.listener.reach == Reach::AllNamespaces;
        let others: Vec<&str> = namespaces.iter().copied().filter(|name| *name != own).collect();
        if !may_leave && !others.is_empty() {
            let reason = format!(
                "the Triggers in other namespaces ({}) are left out, because an operator has not \
                 allowed this listener to use them",
                shorten(&others.join(", "))
            );
            self.omit(place, reason);
            namespaces.retain(|name| *name == own);
        }
        let is_selected = |namespace: &str| {
            namespaces.contains(namespace) || may_leave && selector.has_all_namespaces()
        };
        let selected = self.objects.iter().filter(|((kind, namespace, _), object)| {
            *kind == "Trigger" && is_selected(namespace) && selector.matches_labels(object)
        });
        let selected: Vec<ObjectKey<'a>> = selected.map(|(key, _)| *key).collect();
        for (_, namespace, name) in selected {
            if let Err(limit) = MAX_TRIGGERS.check(self.listener.triggers.len() as u64 + 1) {
                return self.omit(place, format!("further Triggers are left out: {limit}"));
            }
            self.add_object(namespace, name, group, Ok(()));
        }
    }

    /// Adds an object of the kind Trigger. `checked` is the result of reading the reference to it.
    fn add_object(
        &mut self,
        namespace: &str,
        name: &str,
        group: Option<usize>,
        checked: Result<(), Defect>,
    ) {
        match self.find("Trigger", namespace, name) {
            Ok(object) => {
                let spec = TriggerSpec::read_object(&Field::root(object), &mut self.reader);
                let checked = checked.and(self.take_defect("Trigger", name));
                self.add(spec, namespace, group, checked);
            }
            Err(defect) => self.listener.triggers.push(Trigger {
                name: shorten(name),
                namespace: namespace.to_owned(),
                group,
                interceptors: Vec::new(),
                action: Err(defect),
            }),
        }
    }

    fn add(
        &mut self,
        spec: TriggerSpec<'_>,
        namespace: &str,
        group: Option<usize>,
        checked: Result<(), Defect>,
    ) {
        let action = checked.and_then(|()| {
            let params = self.resolve_bindings(spec.bindings, namespace)?;
            Ok(Action { params, template: self.resolve_template(spec.template, namespace)? })
        });
        self.listener.triggers.push(Trigger {
            name: shorten(spec.name),
            namespace: namespace.to_owned(),
            group,
            interceptors: spec.interceptors,
            action,
        });
    }

    fn resolve_bindings(
        &mut self,
        bindings: Vec<BindingSource<'_>>,
        namespace: &str,
    ) -> Result<Vec<Param>, Defect> {
        let mut params = Vec::new();
        for binding in bindings {
            match binding {
                BindingSource::Inline(param) => params.push(param),
                BindingSource::Reference { kind, name } => {
                    let spec = Field::root(self.find(kind, namespace, name)?).get("spec");
                    params.extend(Param::read_binding(&spec, &mut self.reader));
                    self.take_defect(kind, name)?;
                }
            }
        }
        let mut names = BTreeSet::new();
        if let Some(param) = params.iter().find(|param| !names.insert(&param.name)) {
            return Err(Defect(format!("two bindings set the param {:?}", shorten(&param.name))));
        }
        Ok(params)
    }

    fn resolve_template(
        &mut self,
        template: TemplateSource<'_>,
        namespace: &str,
    ) -> Result<Template, Defect> {
        match template {
            TemplateSource::Inline(template) => Ok(template),
            TemplateSource::Reference(name) => {
                let spec = Field::root(self.find("TriggerTemplate", namespace, name)?).get("spec");
                let template = Template::read(&spec, &mut self.reader);
                self.take_defect("TriggerTemplate", name).map(|()| template)
            }
        }
    }
}
