//! API operations for the EventListeners of Tekton Triggers.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use tenon_fault::{Fault, Result, codes};
use tenon_git::GitService;
use tenon_git::listeners::{
    ConfiguredListener, EVENT_LISTENER, LISTENER_PERMISSIONS, ListenerDelivery, ListenerName,
    ListenerPermissions,
};
use tenon_node::Handle;
use tenon_proto::control::v1::{
    Delivery, ListDeliveriesResponse, ListListenerDeliveriesRequest, ListListenersRequest,
    ListListenersResponse, Listener, RepeatListenerDeliveryRequest, SetListenerPermissionsRequest,
};
use tenon_query::fields;
use tenon_service::{ObjectChange, blocking};
use tenon_triggers::Request;

use super::deliveries::{delivery_message, select_delivery};
use crate::api::{Api, RequestContext};
use crate::stored_objects::namespaces_to_list;

/// The API method whose role lets a token use the triggers without a secret.
const SUBMIT_METHOD: &str = "tenon.control.v1.Control/Submit";

/// The response to a request that an EventListener has stored. It has the keys of Tekton Triggers.
#[derive(Serialize, JsonSchema)]
pub struct ListenerReceipt {
    #[serde(rename = "eventListener")]
    name: String,
    namespace: String,
    #[serde(rename = "eventListenerUID")]
    uid: String,
    /// The ID of the delivery.
    #[serde(rename = "eventID")]
    id: String,
}

impl Api {
    /// Accepts a request to a listener for later processing. Returns once a majority of the
    /// coordinators has stored it.
    pub async fn post_to_listener(
        &self,
        name: ListenerName,
        request: Request,
        context: &RequestContext,
    ) -> Result<ListenerReceipt> {
        let submitter = context.caller.for_method(SUBMIT_METHOD);
        let has_token = submitter.is_ok_and(|caller| caller.can_access(&name.namespace));
        // Triggers and permissions that were just changed through another node must apply too.
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        let listener = match self.read_listener(&name).await {
            // Strangers must not learn which listeners exist.
            Err(fault) if fault.code() == codes::NOT_FOUND_LISTENER && !has_token => {
                return Err(authentication_error(&name));
            }
            listener => listener?,
        };
        // The audit log is the only record of a refused request.
        context.caller.add_audit_detail(format!("listener {name}"));
        let uid = listener.permissions.uid.clone();
        let received = self.git.receive_request(listener, request, has_token, context.deadline);
        let received = self.clients.serve_listener(&name.namespace, received);
        let id = self.before_deadline(context, received).await?;
        let id = id.ok_or_else(|| authentication_error(&name))?;
        if !has_token {
            context.caller.set_audit_name(format!("webhook of listener {name}"));
        }
        context.caller.add_audit_detail(format!("delivery {id}"));
        Ok(ListenerReceipt { name: name.name, namespace: name.namespace, uid, id })
    }

    /// Lists the listeners that the caller may see.
    pub async fn list_listeners(
        &self,
        request: ListListenersRequest,
        context: RequestContext,
    ) -> Result<ListListenersResponse> {
        let wanted = Some(request.namespace).filter(|namespace| !namespace.is_empty());
        if let Some(namespace) = &wanted {
            context.caller.check_namespace(fields::namespace(namespace)?)?;
        }
        self.barrier(&context).await?;
        let git = self.git.clone();
        let (node, namespaces) = (self.node.clone(), namespaces_to_list(&context.caller, wanted));
        blocking(move || {
            let mut names = Vec::new();
            for namespace in namespaces {
                node.visit_stored_objects(EVENT_LISTENER, namespace.as_deref(), &mut |object| {
                    names.push(ListenerName::new(&object.key.namespace, &object.key.name));
                    ControlFlow::Continue(())
                })?;
            }
            let listeners = names.iter().filter_map(|name| describe_listener(&node, &git, name));
            Ok(ListListenersResponse { listeners: listeners.collect() })
        })
        .await
    }

    /// Grants or withdraws permissions of a listener.
    pub async fn set_listener_permissions(
        &self,
        request: SetListenerPermissionsRequest,
        context: RequestContext,
    ) -> Result<Listener> {
        let listener = self.find_listener(&request.namespace, &request.name, &context).await?;
        if request.other_namespaces == Some(true) && !context.caller.can_access_all() {
            let message = "a listener can start runs in other namespaces only with the permission \
                           of an operator of the whole cluster";
            return Err(Fault::new(codes::DENIED_NAMESPACE, message).field("otherNamespaces"));
        }
        let old = &listener.permissions;
        let mut task_namespaces = old.task_namespaces.clone();
        task_namespaces.retain(|namespace| !request.remove_task_namespaces.contains(namespace));
        for namespace in &request.add_task_namespaces {
            let namespace = fields::namespace(namespace)?;
            if !context.caller.is_viewer_of(namespace) {
                context.caller.check_namespace(namespace)?;
            }
            task_namespaces.insert(namespace.to_owned());
        }
        let new = ListenerPermissions {
            task_namespaces,
            fork_secrets: change_fork_secrets(&listener, &request)?,
            uid: old.uid.clone(),
            anonymous: request.anonymous.unwrap_or(old.anonymous),
            forks: request.forks.unwrap_or(old.forks),
            other_namespaces: request.other_namespaces.unwrap_or(old.other_namespaces),
        };
        context.caller.add_audit_detail(format!(
            "anonymous {}, forks {}, other namespaces {}, tasks from {:?}, fork secrets {:?}",
            new.anonymous, new.forks, new.other_namespaces, new.task_namespaces, new.fork_secrets
        ));
        let content = Some(serde_json::to_value(new).map_err(Fault::internal)?);
        let key = listener.name.key(LISTENER_PERMISSIONS);
        self.change_object(ObjectChange { key, content, expected: None }, &context).await?;
        let (node, git, name) = (self.node.clone(), self.git.clone(), listener.name.clone());
        blocking(move || describe_listener(&node, &git, &name).ok_or_else(|| name.not_found()))
            .await
    }

    /// Lists the recent deliveries of a listener. The newest delivery comes first.
    pub async fn list_listener_deliveries(
        &self,
        request: ListListenerDeliveriesRequest,
        context: RequestContext,
    ) -> Result<ListDeliveriesResponse> {
        let listener = self.find_listener(&request.namespace, &request.name, &context).await?;
        let git = self.git.clone();
        blocking(move || {
            let convert = |stored: &ListenerDelivery| to_message(&listener.name, stored);
            let deliveries = git.map_listener_deliveries(&listener.name, convert)?;
            Ok(ListDeliveriesResponse { deliveries })
        })
        .await
    }

    /// Processes a delivery again, with the current triggers.
    pub async fn repeat_listener_delivery(
        &self,
        request: RepeatListenerDeliveryRequest,
        context: RequestContext,
    ) -> Result<Delivery> {
        let listener = self.find_listener(&request.namespace, &request.name, &context).await?;
        let (git, name) = (self.git.clone(), listener.name.clone());
        let ids = blocking(move || git.listener_delivery_ids(&name)).await?;
        let id = select_delivery(&ids, String::as_str, &request.id, "listeners")?;
        context.caller.add_audit_detail(format!("delivery {id}"));
        let key = listener.name.delivery_key(id);
        loop {
            let found = self.read_stored::<ListenerDelivery>(key.clone()).await?;
            let (mut stored, version) = found.ok_or_else(|| {
                Fault::new(codes::NOT_FOUND_DELIVERY, "the delivery was deleted in the meantime")
            })?;
            if stored.delivery.stage == tenon_forge::Stage::Waiting {
                // Some of its runs may have started, and must not start twice.
                stored.delivery.retry();
            } else {
                stored.delivery.repeat();
            }
            let change = tenon_service::stored::change(key.clone(), &stored, version)?;
            let changed = self.node.change_object(change, context.deadline);
            match self.before_deadline(&context, changed).await {
                // The leader has changed the stored delivery at the same time, so this tries again.
                Err(fault) if fault.code() == codes::CONFLICT_OBJECT_CHANGED => {}
                result => return result.map(|_| to_message(&listener.name, &stored)),
            }
        }
    }

    async fn find_listener(
        &self,
        namespace: &str,
        name: &str,
        context: &RequestContext,
    ) -> Result<Arc<ConfiguredListener>> {
        let namespace = context.caller.resolve_namespace(namespace);
        let name = ListenerName::new(fields::namespace(&namespace)?, name);
        context.caller.add_audit_detail(format!("listener {name}"));
        context.caller.check_namespace(&name.namespace)?;
        self.barrier(context).await?;
        self.read_listener(&name).await
    }

    async fn read_listener(&self, name: &ListenerName) -> Result<Arc<ConfiguredListener>> {
        let (git, name) = (self.git.clone(), name.clone());
        blocking(move || git.find_listener(&name)?.ok_or_else(|| name.not_found())).await
    }
}

/// Returns the Secrets for forks after the changes in a request.
fn change_fork_secrets(
    listener: &ConfiguredListener,
    request: &SetListenerPermissionsRequest,
) -> Result<BTreeSet<String>> {
    let mut entries = listener.permissions.fork_secrets.clone();
    // Withdrawing `SECRET` also withdraws it from single triggers.
    entries.retain(|entry| {
        let (_, secret) = ListenerPermissions::split_fork_secret(entry);
        !request.remove_fork_secrets.iter().any(|removed| removed == entry || removed == secret)
    });
    for entry in &request.remove_fork_secrets {
        let (_, secret) = ListenerPermissions::split_fork_secret(entry);
        if entries.contains(secret) {
            let message =
                format!("cannot withdraw {entry:?}, because all triggers have this Secret");
            let hint = format!("withdraw {secret}, and then allow it for single triggers");
            return Err(Fault::new(codes::INVALID_SECRET_NAME, message)
                .hint(hint)
                .field("removeForkSecrets"));
        }
    }
    for entry in &request.add_fork_secrets {
        let invalid = |why: String| {
            Fault::new(codes::INVALID_SECRET_NAME, format!("cannot give {entry:?} to forks: {why}"))
                .field("addForkSecrets")
        };
        let (trigger, secret) = ListenerPermissions::split_fork_secret(entry);
        if !tenon_tekton::names::is_subdomain(secret) {
            return Err(invalid("expected the name of a Secret, or TRIGGER:SECRET".to_owned()));
        }
        let known = listener.triggers.trigger_names();
        if trigger.is_some_and(|trigger| !known.contains(trigger)) {
            let known = Vec::from_iter(known).join(", ");
            return Err(invalid(format!(
                "the listener has no such trigger; its triggers: {known}"
            )));
        }
        entries.insert(entry.clone());
    }
    Ok(entries)
}

fn authentication_error(listener: &ListenerName) -> Fault {
    let message = format!(
        "listener {:?} does not exist, or none of its triggers accepts the request's signature or token",
        listener.to_string()
    );
    Fault::new(codes::UNAUTHENTICATED_LISTENER, message).hint(
        "sign the request with the trigger's secret; a trigger without a secret needs a submitter's \
         token, unless an operator runs `tenon listeners allow NAME --anonymous`; `tenon listeners \
         list` shows missing Secrets",
    )
}

/// Converts a listener to a message, or returns `None` if it was deleted. An unreadable listener
/// does not hide the others. Blocks the thread.
fn describe_listener(node: &Handle, git: &GitService, name: &ListenerName) -> Option<Listener> {
    let mut message = Listener {
        name: name.name.clone(),
        namespace: name.namespace.clone(),
        url: name.url(&node.public_url()),
        ..Listener::default()
    };
    let problems = git.find_listener(name).transpose()?.and_then(|listener| {
        let permissions = &listener.permissions;
        message.needs_token = listener.triggers.needs_token() && !permissions.anonymous;
        message.allows_anonymous = permissions.anonymous;
        message.allows_forks = permissions.forks;
        message.allows_other_namespaces = permissions.other_namespaces;
        message.task_namespaces = permissions.task_namespaces.iter().cloned().collect();
        message.fork_secrets = permissions.fork_secrets.iter().cloned().collect();
        git.find_listener_problems(&listener)
    });
    message.problems = problems.unwrap_or_else(|fault| vec![fault.to_string()]);
    Some(message)
}

fn to_message(listener: &ListenerName, stored: &ListenerDelivery) -> Delivery {
    Delivery {
        listener: listener.name.clone(),
        what: stored.description.clone(),
        ..delivery_message("", &stored.delivery)
    }
}
