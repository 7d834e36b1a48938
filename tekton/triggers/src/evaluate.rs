//! Passes an event through the interceptors, bindings and template of each trigger.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use ring::digest;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tenon_cel::{CostBudget, LimitExceeded, Meter, Variable};

use crate::authenticate::is_credential_header;
use crate::expression::{ExpressionFailure, Scope, from_json};
use crate::interceptor::{CelInterceptor, Forge, ForgeInterceptor, Interceptor};
use crate::limits::{
    MAX_EVENT_COST, MAX_EVENT_OUTPUT, MAX_EVENT_RUNS, MAX_QUOTED_BYTES, MAX_TRIGGER_OUTPUT,
};
use crate::reader::shorten;
use crate::request::group_headers;
use crate::resolve::{Action, Trigger};
use crate::template::{ParamValue, Piece, is_run};
use crate::{Event, GROUP, Listener, Problem, Reach, Secrets, json};

/// The result of one trigger for an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerOutcome {
    /// The name of the trigger. For an unnamed trigger or a selector, this is its place in the
    /// listener.
    pub trigger: String,
    pub namespace: String,
    pub result: TriggerResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TriggerResult {
    Matched {
        /// The PipelineRuns and TaskRuns of the template. There is at least one.
        runs: Vec<Value>,
        /// The other resources of the template.
        companions: Vec<Value>,
    },
    /// The event is not meant for this trigger. Contains the reason.
    NotMatched(String),
    /// The trigger is broken, or cannot handle the event. Contains the reason.
    Failed(String),
}

/// The reason why a trigger starts nothing.
#[derive(Clone)]
pub(crate) enum Stop {
    NotMatched(String),
    Failed(String),
}

impl Stop {
    fn within(self, place: &str) -> Stop {
        match self {
            Stop::NotMatched(reason) => Stop::NotMatched(format!("{place}: {reason}")),
            Stop::Failed(reason) => Stop::Failed(format!("{place}: {reason}")),
        }
    }
}

impl From<LimitExceeded> for Stop {
    fn from(limit: LimitExceeded) -> Stop {
        Stop::Failed(limit.to_string())
    }
}

/// The inputs that all triggers share. The body is parsed when a trigger first needs it.
pub(crate) struct Context<'a> {
    pub event: &'a Event,
    pub secrets: &'a Secrets,
    /// The value of `$(header)`.
    pub joined_headers: Value,
    /// The value of `$(context)`.
    pub metadata: Value,
    body: OnceLock<Result<Value, Problem>>,
    cel_body: OnceLock<Option<Variable>>,
}

impl<'a> Context<'a> {
    fn new(event: &'a Event, id: &str, secrets: &'a Secrets) -> Context<'a> {
        let headers = group_headers(&event.request.headers).into_iter();
        Context {
            event,
            secrets,
            joined_headers: headers.map(|(name, values)| (name, values.join(","))).collect(),
            metadata: json!({"eventID": id}),
            body: OnceLock::new(),
            cel_body: OnceLock::new(),
        }
    }

    pub fn body(&self) -> Result<&Value, Stop> {
        let body = self.body.get_or_init(|| self.event.request.parse_body());
        body.as_ref().map_err(|problem| Stop::Failed(problem.to_string()))
    }

    pub fn cel_body(&self) -> Result<Variable, Stop> {
        let body = self.body()?;
        let converted = self.cel_body.get_or_init(|| match body {
            Value::Null => Variable::new(from_json(&json!({}))),
            Value::Object(_) => Variable::new(from_json(body)),
            _ => None,
        });
        converted.clone().ok_or_else(|| Stop::Failed("the body is not a JSON object".to_owned()))
    }

    /// Prepares a text that can contain a Secret for a reason.
    pub fn quote(&self, text: &str) -> String {
        let start = &text.as_bytes()[..text.floor_char_boundary(MAX_QUOTED_BYTES)];
        let secrets = self.secrets.iter().map(|(_, value)| value.trim_ascii());
        let secrets: Vec<&[u8]> = secrets.filter(|value| !value.is_empty()).collect();
        let mut quoted = Vec::new();
        let mut position = 0;
        while let Some(byte) = start.get(position) {
            let found =
                secrets.iter().filter(|secret| text.as_bytes()[position..].starts_with(secret));
            let length = found.map(|secret| secret.len()).max();
            quoted.extend_from_slice(if length.is_some() {
                b"***"
            } else {
                std::slice::from_ref(byte)
            });
            position += length.unwrap_or(1);
        }
        let quoted = shorten(&String::from_utf8_lossy(&quoted));
        if position < text.len() && !quoted.ends_with('…') { quoted + "…" } else { quoted }
    }
}

impl Listener {
    /// Returns the result of each trigger, followed by the reasons for omitted Triggers. `id` is
    /// the ID of the event. Equal arguments give equal results.
    pub fn evaluate(&self, event: &Event, id: &str, secrets: &Secrets) -> Vec<TriggerOutcome> {
        let mut evaluation = Evaluation {
            listener: self,
            id,
            context: Context::new(event, id, secrets),
            budget: CostBudget::new(MAX_EVENT_COST),
            groups: BTreeMap::new(),
            output: tenon_limits::Meter::new(MAX_EVENT_OUTPUT),
            run_count: 0,
        };
        let mut occurrences = BTreeMap::<_, usize>::new();
        let mut outcomes = Vec::new();
        for (index, trigger) in self.triggers.iter().enumerate() {
            let occurrence = occurrences.entry((&trigger.namespace, &trigger.name)).or_default();
            *occurrence += 1;
            let result = match evaluation.run(trigger, *occurrence) {
                Ok(result) => result,
                Err(Stop::NotMatched(reason)) => TriggerResult::NotMatched(reason),
                Err(Stop::Failed(reason)) => TriggerResult::Failed(reason),
            };
            outcomes.push(trigger.outcome(index, result));
        }
        outcomes.extend(self.omissions.iter().cloned());
        outcomes
    }
}

struct Evaluation<'a> {
    listener: &'a Listener,
    id: &'a str,
    context: Context<'a>,
    budget: CostBudget,
    /// The extensions of the groups whose interceptors have run, by their index.
    groups: BTreeMap<usize, Result<Value, Stop>>,
    output: tenon_limits::Meter,
    run_count: usize,
}

impl Evaluation<'_> {
    /// `occurrence` distinguishes triggers with the same name.
    fn run(&mut self, trigger: &Trigger, occurrence: usize) -> Result<TriggerResult, Stop> {
        let action = trigger.action.as_ref().map_err(|defect| Stop::Failed(defect.0.clone()))?;
        if let Some(reason) =
            self.listener.find_refusal(trigger, self.context.event, self.context.secrets)
        {
            return Err(Stop::NotMatched(reason));
        }
        let meter = self.budget.meter();
        let inherited = self.run_group(trigger.group, &meter)?;
        let extensions =
            intercept(&trigger.interceptors, &trigger.namespace, inherited, &self.context, &meter)?;
        let values = bind(action, &extensions, &self.context, &meter)?;

        let uid = derive_uuid(&json!([self.id, trigger.namespace, trigger.name, occurrence]));
        let size = tenon_limits::Meter::new(MAX_TRIGGER_OUTPUT);
        let rendered = action.template.render(&values, &uid, &size);
        meter.charge(size.used().min(MAX_TRIGGER_OUTPUT.as_usize()))?;
        let mut resources = rendered?;
        for resource in &mut resources {
            self.complete_metadata(resource, trigger)?;
        }
        let (runs, companions): (Vec<_>, _) = resources.into_iter().partition(is_run);
        MAX_EVENT_RUNS.check((self.run_count + runs.len()) as u64)?;
        self.output.check_room(size.used()).and_then(|()| self.output.charge(size.used()))?;
        self.run_count += runs.len();
        Ok(TriggerResult::Matched { runs, companions })
    }

    /// Returns the extensions of a trigger's group. Its interceptors run only once.
    fn run_group(&mut self, index: Option<usize>, meter: &Meter) -> Result<Value, Stop> {
        let Some(index) = index else { return Ok(json!({})) };
        let group = self.listener.groups.get(index);
        let group = group.ok_or_else(|| Stop::Failed("the trigger group is missing".to_owned()))?;
        let extensions = self.groups.entry(index).or_insert_with(|| {
            intercept(
                &group.interceptors,
                &self.listener.namespace,
                json!({}),
                &self.context,
                &self.budget.meter(),
            )
            .map_err(|stop| stop.within(&format!("group {:?}", group.name)))
        });
        meter.charge(extensions.as_ref().map_or(0, json::size))?;
        extensions.clone()
    }

    /// Sets the namespace and the labels of a created object.
    fn complete_metadata(&self, resource: &mut Value, trigger: &Trigger) -> Result<(), Stop> {
        let written = resource["metadata"]["namespace"].as_str().filter(|name| !name.is_empty());
        let namespace = written.unwrap_or(&trigger.namespace).to_owned();
        if self.listener.reach == Reach::OwnNamespace && namespace != self.listener.namespace {
            return Err(Stop::Failed(format!(
                "the template creates a {} in the namespace {:?}, but an operator has not allowed \
                 this listener to use other namespaces",
                resource["kind"].as_str().unwrap_or(""),
                self.context.quote(&namespace)
            )));
        }
        // The author of a selected Trigger has no rights outside its namespace.
        if trigger.namespace != self.listener.namespace && namespace != trigger.namespace {
            return Err(Stop::Failed(format!(
                "the template creates a {} in the namespace {:?}, but a Trigger outside its \
                 listener's namespace can only use its own",
                resource["kind"].as_str().unwrap_or(""),
                self.context.quote(&namespace)
            )));
        }
        insert_at(resource, &["metadata", "namespace"], namespace.into());
        for (name, value) in [
            ("eventlistener", self.listener.name.as_str()),
            ("trigger", &trigger.name),
            ("triggers-eventid", self.id),
        ] {
            insert_at(resource, &["metadata", "labels", &format!("{GROUP}/{name}")], value.into());
        }
        Ok(())
    }
}

/// Runs interceptors in order, and returns the resulting extensions.
fn intercept(
    interceptors: &[Interceptor],
    namespace: &str,
    mut extensions: Value,
    context: &Context<'_>,
    meter: &Meter,
) -> Result<Value, Stop> {
    for (index, interceptor) in interceptors.iter().enumerate() {
        let added = match interceptor {
            Interceptor::Forge(interceptor) => run_forge(interceptor, context, meter),
            Interceptor::Cel(interceptor) => run_cel(
                interceptor,
                &Scope { interceptor, namespace, extensions: &extensions, context, meter },
            ),
        };
        let added = added.map_err(|stop| {
            stop.within(&format!("interceptor {} ({})", index + 1, interceptor.name()))
        })?;
        if let (Value::Object(extensions), Value::Object(added)) = (&mut extensions, added) {
            extensions.extend(added);
        }
    }
    Ok(extensions)
}

/// Checks everything except the signature, and returns the new extensions.
fn run_forge(
    interceptor: &ForgeInterceptor,
    context: &Context<'_>,
    meter: &Meter,
) -> Result<Value, Stop> {
    let request = &context.event.request;
    meter.charge(3 * request.headers.len())?;
    if interceptor.forge == Forge::GitHub && request.is_form() {
        return Err(Stop::NotMatched(
            "the request is a form; set the webhook's content type to application/json".to_owned(),
        ));
    }
    let header = interceptor.forge.event_header();
    let event_type = request.header(header);
    if let Some(allowed) = &interceptor.event_types
        && !allowed.iter().any(|allowed| allowed == event_type.unwrap_or(""))
    {
        let allowed = shorten(&allowed.join(", "));
        return Err(Stop::NotMatched(match event_type {
            Some(actual) => format!(
                "the event type {:?} is not in eventTypes [{allowed}]",
                context.quote(actual)
            ),
            None => format!("the header {header} is missing; eventTypes is [{allowed}]"),
        }));
    }
    match event_type.filter(|_| interceptor.adds_changed_files) {
        Some("push") => Ok(json!({"changed_files": list_changed_files(context.body()?, meter)?})),
        Some("pull_request") => Err(Stop::Failed(
            "addChangedFiles is not supported for pull requests, because it needs GitHub's API"
                .to_owned(),
        )),
        _ => Ok(Value::Null),
    }
}

/// Returns the paths in the commits of a push, separated by commas.
fn list_changed_files(body: &Value, meter: &Meter) -> Result<String, Stop> {
    meter.charge(json::size(&body["commits"]))?;
    let mut paths = Vec::new();
    for commit in body["commits"].as_array().into_iter().flatten() {
        for change in ["added", "modified", "removed"] {
            let missing =
                || Stop::Failed(format!("addChangedFiles: a commit lacks the list {change:?}"));
            paths.extend(
                commit[change].as_array().ok_or_else(missing)?.iter().filter_map(Value::as_str),
            );
        }
    }
    Ok(paths.join(","))
}

/// Checks the filter, and returns the values of the overlays.
fn run_cel(interceptor: &CelInterceptor, scope: &Scope<'_>) -> Result<Value, Stop> {
    let filter = &interceptor.filter;
    let quoted = || scope.context.quote(filter);
    if !filter.is_empty() {
        match scope.evaluate(filter) {
            Ok(Value::Bool(true)) => Ok(()),
            Ok(Value::Bool(false)) => Err(Stop::NotMatched(format!(
                "the filter is false{}: {}",
                credential_hint(filter),
                quoted()
            ))),
            Ok(_) => Err(Stop::Failed(format!("the filter is not a condition: {}", quoted()))),
            Err(ExpressionFailure::MissingKey(why)) => Err(Stop::NotMatched(format!(
                "{why}{}, in the filter: {}",
                credential_hint(filter),
                quoted()
            ))),
            Err(ExpressionFailure::Other(why)) => {
                Err(Stop::Failed(format!("{why}, in the filter: {}", quoted())))
            }
        }?;
    }
    let mut extensions = Value::Null;
    for overlay in &interceptor.overlays {
        let value = scope.evaluate(&overlay.expression).map_err(|failure| {
            let (ExpressionFailure::MissingKey(why) | ExpressionFailure::Other(why)) = failure;
            Stop::Failed(format!("{why}, in the overlay {:?}", shorten(&overlay.key)))
        })?;
        insert_at(&mut extensions, &overlay.key_parts(), value);
    }
    Ok(extensions)
}

/// Returns a note for a filter that seems to read a header which is not stored.
fn credential_hint(filter: &str) -> &'static str {
    let mut strings = filter.split(['\'', '"']).skip(1).step_by(2);
    if filter.contains("header")
        && !filter.contains("compareSecret")
        && strings.any(is_credential_header)
    {
        " (only compareSecret can read headers with credentials)"
    } else {
        ""
    }
}

/// Returns the values of the params that the template declares.
fn bind<'a>(
    action: &'a Action,
    extensions: &Value,
    context: &Context<'_>,
    meter: &Meter,
) -> Result<BTreeMap<&'a str, ParamValue>, Stop> {
    let mut values = BTreeMap::new();
    for (name, default) in &action.template.params {
        if let Some(default) = default {
            values.insert(name.as_str(), ParamValue(vec![Piece::constant(default)]));
        }
    }
    for param in &action.params {
        let declaration = action.template.params.get(&param.name);
        let default = declaration.and_then(Option::as_deref);
        // As in Tekton, a failing path also stops the trigger if the template does not use it.
        let value = param.evaluate(default, extensions, context, meter)?;
        if declaration.is_some() {
            values.insert(&param.name, value);
        }
    }
    Ok(values)
}

/// Stores a value in nested maps, and replaces any other value that is in the way.
fn insert_at(mut target: &mut Value, keys: &[impl AsRef<str>], value: Value) {
    for key in keys {
        if !target.is_object() {
            *target = Value::Object(Map::new());
        }
        target = &mut target[key.as_ref()];
    }
    *target = value;
}

/// Returns a UUID in the format of version 4 that depends only on `seed`.
fn derive_uuid(seed: &Value) -> String {
    let mut bytes = digest::digest(&digest::SHA256, seed.to_string().as_bytes()).as_ref().to_vec();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex::encode(&bytes[group])).join("-")
}
