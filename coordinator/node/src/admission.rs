//! The parser jobs for the request bodies of the Kubernetes API.
//!
//! Objects travel as JSON text. This lets the caller reserve memory before it decodes them, and the
//! surrounding message does not count towards their depth limit.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_kubernetes::apply::{FieldChange, FieldOwners};
use tenon_kubernetes::kinds::ObjectOrigin;
use tenon_kubernetes::options::WriteOptions;
use tenon_kubernetes::patch::PatchFormat;
use tenon_kubernetes::path::ObjectPath;
use tenon_kubernetes::write::{self, NewObjectValues, ValidatedObject};
use tenon_kubernetes::{Status, body, secrets};
use tenon_replica::wall_clock::now;
use tenon_service::json_size::estimate_size;
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_service::settings;
use tenon_service::settings::{DEFAULTS_CONFIG_MAP, FLAGS_CONFIG_MAP, TEKTON_NAMESPACE};

use crate::{Handle, policies};

/// The maximum estimated memory, in bytes, of a Kubernetes object that a client creates or changes.
const MAX_OBJECT_BYTES: usize = 32 << 20;

/// The raw body of a Kubernetes API request, encoded so that it can be sent to a parser.
#[derive(Clone, Serialize, Deserialize)]
pub struct RequestBody {
    content_type: String,
    base64: String,
}

/// A request that creates or changes an object.
#[derive(Clone, Serialize, Deserialize)]
pub struct WriteRequest {
    pub at: ObjectPath,
    pub body: RequestBody,
    /// `None` if the body is the whole object.
    pub patch: Option<PatchFormat>,
    pub options: WriteOptions,
    /// The name under which the client owns the fields that it applies.
    pub field_manager: String,
}

/// The valid result of a [`WriteRequest`].
#[derive(Serialize, Deserialize)]
pub struct AdmittedObject {
    /// The object. For an existing run, it only has `metadata` and `spec.status`.
    pub json: String,
    /// The estimated memory of the decoded object in bytes.
    pub size: usize,
    pub warnings: Vec<String>,
    pub has_generated_name: bool,
    /// Whether the request changes a field in an existing run's `spec` other than `spec.status`.
    pub changes_run_spec: bool,
}

/// The reason why a job refuses a request.
#[derive(Serialize, Deserialize)]
pub(crate) enum Refusal {
    Invalid(Status),
    TooLarge,
}

/// The job that converts a body to JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct ParseBody(RequestBody);

/// The job that applies a request to an object, and validates the result.
#[derive(Serialize, Deserialize)]
pub(crate) struct AdmitObject {
    request: WriteRequest,
    /// The JSON of the current object, if there is one.
    stored: Option<String>,
    settings: BTreeMap<String, String>,
    now: Time,
}

impl Handle {
    /// Parses a body in a parser, and returns `None` if it is empty. Blocks the thread.
    pub fn parse_body(&self, body: RequestBody) -> Result<Result<Option<Value>, Status>> {
        if body.base64.is_empty() {
            return Ok(Ok(None));
        }
        match self.shared.parsers.run(&ParseBody(body), &mut NoQuestion::answer)? {
            Ok(json) => serde_json::from_str(&json).map(Ok).map_err(Fault::internal),
            Err(refusal) => refusal.into_status().map(Err),
        }
    }

    /// Validates a request in a parser. Without `stored`, it creates an object. Blocks the thread.
    pub fn admit_object(
        &self,
        request: WriteRequest,
        stored: Option<&Value>,
    ) -> Result<Result<AdmittedObject, Status>> {
        let (stored, settings) = (stored.map(Value::to_string), settings::stored_settings(self)?);
        let job = AdmitObject { request, stored, settings, now: now() };
        match self.shared.parsers.run(&job, &mut NoQuestion::answer)? {
            Ok(admitted) => Ok(Ok(admitted)),
            Err(refusal) => refusal.into_status().map(Err),
        }
    }
}

impl RequestBody {
    pub fn new(content_type: &str, bytes: &[u8]) -> RequestBody {
        RequestBody { content_type: content_type.to_owned(), base64: STANDARD.encode(bytes) }
    }

    fn bytes(&self) -> Result<Vec<u8>, Status> {
        STANDARD.decode(&self.base64).map_err(|_| Status::internal("the body is damaged"))
    }

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn parse(&self) -> Result<Option<Value>, Status> {
        body::read(&self.content_type, &self.bytes()?)
    }
}

impl WriteRequest {
    /// Returns the object that the client wants to store.
    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn wanted_object(
        &self,
        stored: Option<&Value>,
        change: &mut FieldChange<'_>,
    ) -> Result<Value, Status> {
        let kind = self.at.kind;
        if let Some(patch) = self.patch {
            return patch.apply(kind, &self.at.name, stored, &self.body.bytes()?, change);
        }
        let mut new = self.body.parse()?.ok_or_else(|| Status::bad_request("the body is empty"))?;
        if let Some(stored) = stored.filter(|_| kind.kind == "Secret") {
            secrets::restore_values(&mut new, stored);
        }
        Ok(new)
    }
}

impl Job for ParseBody {
    const NAME: &str = "parse-body";
    const INPUT: &str = "the request body";
    type Question = NoQuestion;
    type Output = Result<String, Refusal>;

    fn execute(self, _: &Worker) -> Self::Output {
        let value = self.0.parse()?.unwrap_or_default();
        check_size(&value)?;
        Ok(value.to_string())
    }
}

impl Job for AdmitObject {
    const NAME: &str = "admit-object";
    const INPUT: &str = "the object";
    type Question = NoQuestion;
    type Output = Result<AdmittedObject, Refusal>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        let (at, options) = (&self.request.at, self.request.options);
        let mut stored = self.stored.map(|json| body::json(json.as_bytes())).transpose()?;
        let (manager, owners) =
            (&self.request.field_manager, stored.as_mut().and_then(FieldOwners::take));
        let mut change = FieldChange::new(at.kind, manager, stored.as_ref(), owners);
        let wanted = self.request.wanted_object(stored.as_ref(), &mut change)?;
        // A run can already be larger, because of its status.
        if stored.as_ref().is_none_or(|stored| check_size(stored).is_ok()) {
            check_size(&wanted)?;
        }
        let has_generated_name = wanted["metadata"]["name"].as_str().is_none_or(str::is_empty);
        // Another version of Tenon may have stored settings that this one does not know.
        let flags = settings::to_flags(&self.settings).unwrap_or_default();
        let ValidatedObject { mut object, mut warnings } = match &stored {
            Some(stored) => write::update(at, stored, wanted, options, &flags)?,
            None => write::create(at, wanted, options, &flags, &new_object_values(self.now))?,
        };
        check_settings(at, &object)?;
        warnings.extend(change.finish(&mut object, options.force)?);
        let mut changes_run_spec = false;
        if let Some(run) = stored.filter(|_| at.kind.home == ObjectOrigin::Run) {
            changes_run_spec = write::changes_run_spec(&run, &object, &flags);
            let spec = json!({"status": object["spec"]["status"]});
            object = json!({"metadata": object["metadata"], "spec": spec});
        }
        let (size, json) = (check_size(&object)?, object.to_string());
        Ok(AdmittedObject { json, size, warnings, has_generated_name, changes_run_spec })
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Refusal {
        Refusal::Invalid(status)
    }
}

impl Refusal {
    /// Returns the response of Kubernetes, or a fault for a limit that only Tenon has.
    fn into_status(self) -> Result<Status> {
        let Refusal::Invalid(status) = self else {
            let message =
                format!("the object exceeds the limit of {} MiB in memory", MAX_OBJECT_BYTES >> 20);
            let fault = Fault::new(codes::TOO_LARGE_OBJECT, message);
            return Err(fault.hint("use fewer fields and list items"));
        };
        Ok(status)
    }
}

/// Returns the estimated memory of an object, if it is within the limit.
fn check_size(object: &Value) -> Result<usize, Refusal> {
    Some(estimate_size(object)).filter(|size| *size <= MAX_OBJECT_BYTES).ok_or(Refusal::TooLarge)
}

/// Validates Tekton's settings and VerificationPolicies as its admission webhooks do.
#[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
fn check_settings(at: &ObjectPath, object: &Value) -> Result<(), Status> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let (webhook, checked) = match (at.kind.kind, &*at.namespace, name) {
        (policies::POLICY_KIND, ..) => ("validation", policies::check(object)),
        ("ConfigMap", TEKTON_NAMESPACE, DEFAULTS_CONFIG_MAP | FLAGS_CONFIG_MAP) => {
            let flags = settings::to_flags(&settings::parse_settings(object));
            ("config", flags.map(drop).map_err(|error| error.to_string()))
        }
        _ => return Ok(()),
    };
    checked.map_err(|why| {
        Status::bad_request(format!(
            "admission webhook \"{webhook}.webhook.pipeline.tekton.dev\" denied the request: \
             validation failed: {why}"
        ))
    })
}

fn new_object_values(now: Time) -> NewObjectValues {
    // Each ULID contains 80 random bits.
    let [one, other] = [(); 2].map(|()| ulid::Ulid::generate().random());
    NewObjectValues {
        now: Timestamp::from_millisecond(now.0).unwrap_or_default(),
        random: (one << 64 | other & u128::from(u64::MAX)).to_le_bytes(),
    }
}
