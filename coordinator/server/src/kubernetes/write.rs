//! Handles requests that create, change or delete objects. The module [`super::runs`] contains the
//! part for runs.

use std::ops::ControlFlow;
use std::sync::Arc;

use axum::http::{StatusCode, header};
use axum::response::Response;
use serde_json::Value;
use tenon_engine::RunId;
use tenon_fault::{Fault, codes};
use tenon_kubernetes::accept::{self, ResponseFormat};
use tenon_kubernetes::apply::FieldOwners;
use tenon_kubernetes::kinds::ObjectOrigin;
use tenon_kubernetes::options::{DeleteOptions, WriteOptions, field_manager};
use tenon_kubernetes::patch::PatchFormat;
use tenon_kubernetes::path::ObjectPath;
use tenon_kubernetes::table::IncludedObject;
use tenon_kubernetes::{ResourceVersion, Status, secrets, write};
use tenon_node::admission::{AdmittedObject, RequestBody, WriteRequest};
use tenon_proto::control::v1::{Claim, CreateClaimRequest, RemoveClaimRequest};
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::{ObjectChange, blocking};

use super::cache::{CachedObject, SourceObjects, convert_stored, to_complete_object};
use super::errors::{KubernetesError, Result};
use super::responses::{add_warnings, json, object_response};
use super::{KubernetesCall, claims, helm, namespaces, permissions, quotas, runs};

/// Maximum number of attempts for a write that hits a conflict: a generated name that is taken, or
/// a concurrent update during a patch.
const MAX_ATTEMPTS: usize = 8;
/// The number of copies of an object that a change holds at the same time.
const COPIES_PER_CHANGE: usize = 5;

/// Handles a Kubernetes API request that creates, changes or deletes an object.
pub async fn handle_write(
    call: &KubernetesCall,
    at: ObjectPath,
    verb: &str,
    body: &[u8],
) -> Result<Response> {
    let body = RequestBody::new(call.header(header::CONTENT_TYPE), body);
    if verb == "delete" {
        let options = parse_object(call, body).await?;
        let options = DeleteOptions::read(&call.parameters, options.as_ref())?;
        return delete(call, &at, &options).await;
    }
    let options = WriteOptions::read(&call.parameters)?;
    let format = accept::objects(call.header(header::ACCEPT), IncludedObject::default())?;
    if verb == "create" && permissions::is_review(at.kind) {
        let review = parse_object(call, body).await?;
        let review = review.ok_or_else(|| Status::bad_request("the body is empty"))?;
        let answer = permissions::answer_review(&call.context.caller, at.kind, review);
        return Ok(json(StatusCode::CREATED, answer.to_string()));
    }
    let patch = match verb {
        "patch" => Some(PatchFormat::read(call.header(header::CONTENT_TYPE), at.kind)?),
        _ => None,
    };
    let field_manager = field_manager(&call.parameters, call.header(header::USER_AGENT))?;
    let request = WriteRequest { at, body, patch, options, field_manager };
    if verb == "create" {
        return create(call, &request, format).await;
    }
    let mut tries = 0;
    loop {
        tries += 1;
        let done = change(call, &request, format).await;
        // A patch without a `resourceVersion` can be applied to any version of the object. If
        // somebody else has changed the object at the same time, the patch is applied again.
        match &done {
            Err(KubernetesError::Fault(fault))
                if fault.code() == codes::CONFLICT_OBJECT_CHANGED
                    && patch.is_some()
                    && tries < MAX_ATTEMPTS => {}
            _ => return done,
        }
    }
}

async fn create(
    call: &KubernetesCall,
    request: &WriteRequest,
    format: ResponseFormat,
) -> Result<Response> {
    let (mut at, options) = (request.at.clone(), request.options);
    let mut tries = 0;
    loop {
        tries += 1;
        let AdmittedObject { json, mut warnings, has_generated_name, .. } =
            admit(call, request, None).await?;
        let mut new = decode(json).await?;
        at.name =
            new.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default().to_owned();
        quotas::activate(&at, &mut new)?;
        let made = create_object(call, &at, new, options, &mut warnings).await;
        let is_taken = matches!(&made, Err(KubernetesError::Fault(fault))
            if [codes::CONFLICT_RUN_EXISTS, codes::CONFLICT_OBJECT_EXISTS].contains(&fault.code()));
        if is_taken && has_generated_name && tries < MAX_ATTEMPTS {
            continue;
        }
        call.context.caller.add_audit_detail(format!("name {}", at.name));
        if is_taken {
            return Err(Status::already_exists(at.kind, &at.name).into());
        }
        return Ok(add_warnings(
            object_response(StatusCode::CREATED, at.kind, &made?, format),
            &warnings,
        ));
    }
}

/// Parses the request body. Returns `None` if it is empty.
async fn parse_object(call: &KubernetesCall, body: RequestBody) -> Result<Option<Value>> {
    let node = call.state.api.node.clone();
    Ok(blocking(move || node.parse_body(body)).await??)
}

/// Applies a request to the stored object, if there is one, and validates the result.
async fn admit(
    call: &KubernetesCall,
    request: &WriteRequest,
    stored: Option<Arc<Value>>,
) -> Result<AdmittedObject> {
    let (node, request) = (call.state.api.node.clone(), request.clone());
    Ok(blocking(move || node.admit_object(request, stored.as_deref())).await??)
}

async fn decode(json: String) -> Result<Value> {
    Ok(blocking(move || Ok(tenon_kubernetes::body::json(json.as_bytes()))).await??)
}

/// Creates a Kubernetes object, and returns it as clients will see it.
async fn create_object(
    call: &KubernetesCall,
    at: &ObjectPath,
    new: Value,
    options: WriteOptions,
    warnings: &mut Vec<String>,
) -> Result<Value> {
    if at.kind.home == ObjectOrigin::Run {
        return runs::create(call, at, new, options.dry_run, warnings).await;
    }
    if options.dry_run {
        call.refresh().await?;
        let is_there = call
            .get(at)
            .await
            .is_ok_and(|it| it.value()["metadata"].get("creationTimestamp").is_some());
        if is_there {
            return Err(Status::already_exists(at.kind, &at.name).into());
        }
        return Ok(preview(new));
    }
    if at.kind.kind == claims::KIND {
        return create_claim(call, at, new).await;
    }
    let change = ObjectChange { key: key(at), content: Some(new), expected: Some(0) };
    let stored = store(call, change).await?;
    read_after_write(call, at, stored).await
}

/// Returns an object as clients would see it after it was stored.
fn preview(mut object: Value) -> Value {
    FieldOwners::take(&mut object);
    secrets::hide_values(&mut object);
    object
}

/// Creates a claim. Also stores the object that the client has sent, so that its labels and other
/// metadata are kept.
async fn create_claim(call: &KubernetesCall, at: &ObjectPath, mut new: Value) -> Result<Value> {
    call.refresh().await?;
    if call.get(at).await.is_ok() {
        return Err(Status::already_exists(at.kind, &at.name).into());
    }
    let (namespace, name) = (at.namespace.clone(), at.name.clone());
    let request = CreateClaimRequest { namespace, name, ..CreateClaimRequest::default() };
    call.state.api.create_claim(request, call.context.clone()).await?;
    call.state.cache.refresh().await?;
    let created = call.get(at).await?;
    new["metadata"]["uid"] = created.outline()["metadata"]["uid"].clone();
    store(call, ObjectChange { key: key(at), content: Some(new), expected: None }).await?;
    call.state.cache.catch_up().await?;
    Ok(call.get(at).await?.value().into_owned())
}

/// Deletes a claim, along with the stored PersistentVolumeClaim object from which it was created.
async fn delete_claim(call: &KubernetesCall, at: &ObjectPath) -> Result<()> {
    let (namespace, name) = (at.namespace.clone(), at.name.clone());
    let request = RemoveClaimRequest { namespace, name };
    call.state.api.remove_claim(request, call.context.clone()).await?;
    match store(call, ObjectChange { key: key(at), content: None, expected: None }).await {
        // Only claims that were created through the Kubernetes API have a stored object.
        Err(KubernetesError::Fault(fault)) if fault.code() == codes::NOT_FOUND_OBJECT => {}
        deleted => drop(deleted?),
    }
    Ok(call.state.cache.refresh().await?)
}

async fn store(call: &KubernetesCall, change: ObjectChange) -> Result<StoredObject> {
    Ok(call.state.api.change_object(change, &call.context).await?)
}

/// Reads back an object after a write, so that its `resourceVersion` matches the one shown in
/// lists.
async fn read_after_write(
    call: &KubernetesCall,
    at: &ObjectPath,
    stored: StoredObject,
) -> Result<Value> {
    call.state.cache.catch_up().await?;
    let SourceObjects { newest_index, objects, .. } =
        convert_stored(stored, &call.state.api.node.public_url());
    let own = objects.into_iter().next().unwrap_or_default();
    Ok(match call.get(at).await {
        Ok(shown) if at.kind.kind == claims::KIND => shown.value().into_owned(),
        Ok(shown) if shown.equals(&own) => shown.value().into_owned(),
        // Somebody else has already changed the object again.
        _ => CachedObject::new(own, ResourceVersion::complete(newest_index)).value().into_owned(),
    })
}

fn key(at: &ObjectPath) -> ObjectKey {
    ObjectKey::new(at.kind.key_kind(), &at.namespace, &at.name)
}

/// Handles `PUT` and `PATCH` requests, which change an existing object.
async fn change(
    call: &KubernetesCall,
    request: &WriteRequest,
    format: ResponseFormat,
) -> Result<Response> {
    let (at, patch, options) = (&request.at, request.patch, request.options);
    call.refresh().await?;
    let known = match call.get(at).await {
        Ok(shown) => shown,
        Err(KubernetesError::Status(status))
            if status.code == 404 && patch == Some(PatchFormat::Apply) =>
        {
            return create(call, request, format).await;
        }
        Err(refused) => return Err(refused),
    };
    call.reserve_for_stored_data(COPIES_PER_CHANGE * known.size)?;
    // Patches of a Secret must be applied to the real values, and not to the hidden ones that
    // clients see.
    let (node, own) = (call.state.api.node.clone(), key(at));
    let stored = match at.kind.home {
        ObjectOrigin::Run => None,
        _ => blocking(move || node.stored_object(&own)).await?,
    };
    let version = stored.as_ref().map(|stored| stored.version);
    let owners = match &stored {
        Some(stored) => FieldOwners::read(&stored.content),
        None => Some(FieldOwners::default()),
    };
    // The stored object of a claim is only a part of the claim.
    let stored = stored.filter(|_| at.kind.kind != claims::KIND);
    if let Some(stored) = &stored
        && !convert_stored(stored.clone(), &call.state.api.node.public_url())
            .objects
            .iter()
            .any(|now| known.equals(now))
    {
        // The object in the cache is older than the stored one, so that its `resourceVersion`
        // cannot be used for the comparison.
        return Err(Fault::new(
            codes::CONFLICT_OBJECT_CHANGED,
            "the object was changed at the same time",
        )
        .into());
    }
    let mut before = stored.as_ref().map_or_else(|| known.value().into_owned(), to_complete_object);
    before["metadata"]["resourceVersion"] = known.outline()["metadata"]["resourceVersion"].clone();
    if let Some(owners) = owners.filter(|_| at.kind.home != ObjectOrigin::Run) {
        owners.write(&mut before);
    }
    let before = Arc::new(before);
    let AdmittedObject { json, size, warnings, changes_run_spec, .. } =
        admit(call, request, Some(Arc::clone(&before))).await?;
    call.reserve_for_stored_data(COPIES_PER_CHANGE * size)?;
    let mut new = decode(json).await?;
    quotas::activate(at, &mut new)?;
    let answer = |value: &Value| {
        Ok(add_warnings(object_response(StatusCode::OK, at.kind, value, format), &warnings))
    };
    if at.kind.home == ObjectOrigin::Run {
        let change = runs::RunUpdate { before: &before, new: &new, changes_spec: changes_run_spec };
        let updated = runs::update(call, at, &change, options.dry_run).await?;
        drop((before, new));
        return answer(&updated);
    }
    let is_same = {
        let mut before = Value::clone(&before);
        before["metadata"].as_object_mut().map(|it| it.remove("resourceVersion"));
        before == new
    };
    // The response to a dry run must not reveal whether a guessed value of a Secret is correct.
    if is_same && !(options.dry_run && at.kind.kind == "Secret") {
        return answer(&known.value());
    }
    if options.dry_run {
        let mut new = preview(new);
        new["metadata"]["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
        return answer(&new);
    }
    // Objects such as the ServiceAccount `default` exist without being stored. Their first change
    // stores them.
    let change = ObjectChange { key: key(at), content: Some(new), expected: version.or(Some(0)) };
    let stored = store(call, change).await?;
    answer(&read_after_write(call, at, stored).await?)
}

async fn delete(
    call: &KubernetesCall,
    at: &ObjectPath,
    options: &DeleteOptions,
) -> Result<Response> {
    call.refresh().await?;
    let cached = call.get(at).await?;
    // Only definitions have a shorter outline, and their deletion needs no other fields.
    let known = cached.outline();
    write::check_delete(at.kind, known, options)?;
    let uid = known["metadata"]["uid"].as_str().unwrap_or_default();
    let deleted = Status::deleted(at.kind, &at.name, uid).to_json();
    let answer = match at.kind.kind {
        namespaces::KIND | claims::KIND => known,
        _ => &deleted,
    };
    if !options.dry_run {
        match at.kind.kind {
            _ if at.kind.home == ObjectOrigin::Run => runs::delete(call, at, known).await?,
            claims::KIND => delete_claim(call, at).await?,
            kind => {
                if kind == namespaces::KIND {
                    delete_namespace_content(call, at, known).await?;
                }
                let change = ObjectChange { key: key(at), content: None, expected: None };
                store(call, change).await?;
            }
        }
    }
    Ok(json(StatusCode::OK, answer.to_string()))
}

/// Deletes all runs, claims and stored objects in a namespace.
async fn delete_namespace_content(
    call: &KubernetesCall,
    at: &ObjectPath,
    namespace: &Value,
) -> Result<()> {
    let (api, context) = (&call.state.api, &call.context);
    let (node, name) = (api.node.clone(), at.name.clone());
    let runs = blocking(move || {
        let mut runs = Vec::new();
        node.visit_runs(&|it| it == name, None, &mut |run| {
            runs.extend(run.id.parse::<RunId>().ok());
            ControlFlow::Continue(())
        })?;
        Ok(runs)
    });
    let by = context.caller.user_name();
    for run in runs.await? {
        api.before_deadline(context, api.node.discard_run(run, &by, context.deadline)).await?;
    }
    delete_claims(call, &at.name).await?;
    let (node, namespace) = (api.node.clone(), namespace.clone());
    let revisions = blocking(move || helm::uninstalling_revisions(&node, &namespace)).await?;
    api.before_deadline(context, api.node.clear_namespace(&at.name, context.deadline)).await?;
    for StoredObject { key, content, .. } in revisions {
        let content = Some(Arc::unwrap_or_clone(content));
        store(call, ObjectChange { key, content, expected: None }).await?;
    }
    // A namespace that was never created explicitly is stored first, so that its deletion creates
    // an event for watching clients.
    let made = namespaces::implicit_namespace(&at.name);
    let change = ObjectChange { key: key(at), content: Some(made), expected: Some(0) };
    match store(call, change).await {
        Err(KubernetesError::Fault(fault)) if fault.code() == codes::CONFLICT_OBJECT_EXISTS => {
            Ok(())
        }
        made => made.map(drop),
    }
}

/// Deletes all claims in a namespace. First waits until the cancelled runs in the namespace have
/// ended, because a claim cannot be deleted while a run uses it.
async fn delete_claims(call: &KubernetesCall, namespace: &str) -> Result<()> {
    let (api, context) = (&call.state.api, &call.context);
    let node = api.node.clone();
    let mut claims = blocking(move || node.claims()).await?;
    claims.retain(|claim| claim.namespace == namespace);
    let mut changes = api.node.changes().watch();
    for Claim { namespace, name, .. } in claims {
        let request = RemoveClaimRequest { namespace, name };
        loop {
            changes.mark_unchanged();
            match api.remove_claim(request.clone(), context.clone()).await {
                Err(fault) if fault.code() == codes::CONFLICT_CLAIM_IN_USE => {
                    let changed = tokio::time::timeout_at(context.deadline, changes.changed());
                    if !matches!(changed.await, Ok(Ok(()))) {
                        return Err(fault.into());
                    }
                }
                // Somebody else has deleted the claim at the same time.
                Err(fault) if fault.code() == codes::NOT_FOUND_CLAIM => break,
                removed => {
                    removed?;
                    break;
                }
            }
        }
    }
    Ok(())
}
