//! Reads a listener with its triggers, permissions and Secrets from the stored objects.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::VerifiedOrigin;
use tenon_fault::Result;
use tenon_intake::SecretAccess;
use tenon_replica::replica::ObjectKey;
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_service::{ReadState as _, blocking};
use tenon_triggers::{Listener, Reach, SecretKey, Secrets, TriggerOutcome, TriggerResult};

use super::{EVENT_LISTENER, LISTENER_PERMISSIONS, ListenerName};
use crate::GitService;

/// What an operator has allowed an EventListener to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerPermissions {
    /// The UID of the listener. A later listener with the same name has no permissions.
    pub uid: String,
    /// Whether triggers without a secret accept requests without a token.
    pub anonymous: bool,
    /// Whether pull requests from forks start runs.
    pub forks: bool,
    /// Whether the listener can select Triggers and start runs in other namespaces.
    pub other_namespaces: bool,
    /// The other namespaces in which the resolver `cluster` finds definitions for the runs.
    pub task_namespaces: BTreeSet<String>,
    /// The Secrets of the listener's namespace that the runs of forks get. An entry is `SECRET` for
    /// all triggers, or `TRIGGER:SECRET`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub fork_secrets: BTreeSet<String>,
}

impl ListenerPermissions {
    /// Splits an entry of `fork_secrets` into its optional trigger and its Secret.
    pub fn split_fork_secret(entry: &str) -> (Option<&str>, &str) {
        entry.split_once(':').map_or((None, entry), |(trigger, secret)| (Some(trigger), secret))
    }

    /// Returns the names of the Secrets that a trigger gives to the runs of forks.
    pub(super) fn secrets_of_forks(&self, trigger: &str) -> BTreeSet<String> {
        let entries = self.fork_secrets.iter().map(|entry| Self::split_fork_secret(entry));
        let allowed =
            entries.filter(|(only, _)| self.forks && only.is_none_or(|only| only == trigger));
        allowed.map(|(_, name)| name.to_owned()).collect()
    }
}

/// An EventListener with everything to which it refers, except for Secrets.
pub struct ConfiguredListener {
    pub name: ListenerName,
    pub permissions: ListenerPermissions,
    pub triggers: Listener,
}

/// The job that validates and combines the objects of a listener.
#[derive(Serialize, Deserialize)]
pub(crate) struct ResolveListener {
    listener: Value,
    objects: Vec<Value>,
    reach: Reach,
}

impl Job for ResolveListener {
    const NAME: &str = "resolve-listener";
    const INPUT: &str = "the listener's triggers";
    type Question = NoQuestion;
    type Output = Listener;

    fn execute(self, _: &Worker) -> Listener {
        tenon_triggers::resolve(&self.listener, &self.objects, self.reach)
    }
}

impl GitService {
    /// Returns a listener, or `None` if it does not exist. Blocks the thread.
    pub fn find_listener(&self, name: &ListenerName) -> Result<Option<Arc<ConfiguredListener>>> {
        self.shared.listeners.get_or_load(self, name, || self.load_listener(name))
    }

    /// Returns the Secrets that an operator now allows for a listener's run of a fork.
    pub(crate) async fn current_access_of_forks(
        &self,
        origin: &VerifiedOrigin,
    ) -> Result<SecretAccess> {
        if origin.trigger_with_secrets.is_empty() {
            return Ok(SecretAccess::Only(BTreeSet::new()));
        }
        let (handle, name) = (self.clone(), ListenerName::new(&origin.namespace, &origin.listener));
        let listener = blocking(move || handle.find_listener(&name)).await?;
        let trigger = &origin.trigger_with_secrets;
        let names = listener.map(|listener| listener.permissions.secrets_of_forks(trigger));
        Ok(SecretAccess::Only(names.unwrap_or_default()))
    }

    fn load_listener(&self, name: &ListenerName) -> Result<Option<ConfiguredListener>> {
        let key = name.key(EVENT_LISTENER);
        let stored = if key.is_sound() { self.state()?.stored_object(&key)? } else { None };
        let Some(stored) = stored else { return Ok(None) };
        let permissions = self
            .state()?
            .stored_object(&name.key(LISTENER_PERMISSIONS))?
            .and_then(|object| ListenerPermissions::deserialize(&*object.content).ok())
            .filter(|permissions| permissions.uid == stored.uid)
            .unwrap_or_else(|| ListenerPermissions { uid: stored.uid, ..Default::default() });
        let (reach, namespace) = if permissions.other_namespaces {
            (Reach::AllNamespaces, None)
        } else {
            (Reach::OwnNamespace, Some(name.namespace.as_str()))
        };
        let mut objects = Vec::new();
        for kind in tenon_triggers::KINDS.into_iter().filter(|kind| *kind != EVENT_LISTENER) {
            let namespace = namespace.filter(|_| kind != "ClusterTriggerBinding");
            self.state()?.visit_stored_objects(kind, namespace, &mut |object| {
                objects.push(Value::clone(&object.content));
                ControlFlow::Continue(())
            })?;
        }
        let job = ResolveListener { listener: Value::clone(&stored.content), objects, reach };
        let triggers = self.cluster.parsers().run(&job, &mut NoQuestion::answer)?;
        Ok(Some(ConfiguredListener { name: name.clone(), permissions, triggers }))
    }

    /// Returns the values of the existing Secrets to which a listener refers. Blocks the thread.
    pub(super) fn read_listener_secrets(&self, listener: &ConfiguredListener) -> Result<Secrets> {
        let mut secrets = Secrets::new();
        for wanted in listener.triggers.secret_keys() {
            if let Some(value) = self.read_secret_value(&wanted)? {
                secrets.push((wanted, value));
            }
        }
        Ok(secrets)
    }

    fn read_secret_value(&self, wanted: &SecretKey) -> Result<Option<Vec<u8>>> {
        let key = ObjectKey::new("Secret", &wanted.namespace, &wanted.name);
        let secret = if key.is_sound() { self.state()?.stored_object(&key)? } else { None };
        let decode = |secret: &Value| STANDARD.decode(secret["data"][&wanted.key].as_str()?).ok();
        Ok(secret.and_then(|secret| decode(&secret.content)).filter(|value| !value.is_empty()))
    }

    /// Returns the reasons why triggers of a listener cannot start runs. Blocks the thread.
    pub fn find_listener_problems(&self, listener: &ConfiguredListener) -> Result<Vec<String>> {
        let describe = |defect: TriggerOutcome| match defect.result {
            TriggerResult::Failed(why) | TriggerResult::NotMatched(why) => {
                Some(format!("{}: {why}", defect.trigger))
            }
            TriggerResult::Matched { .. } => None,
        };
        let mut problems: Vec<String> =
            listener.triggers.defects().into_iter().filter_map(describe).collect();
        for wanted in listener.triggers.secret_keys() {
            if self.read_secret_value(&wanted)?.is_none() {
                let SecretKey { namespace, name, key } = wanted;
                problems.push(format!(
                    "the Secret {name} in namespace {namespace} does not exist or has no value for \
                     {key}, so its triggers refuse all requests; set it with `tenon secrets set`"
                ));
            }
        }
        Ok(problems)
    }
}
