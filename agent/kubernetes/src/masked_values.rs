//! The values that the agent masks in a run, and that the coordinators do not know. The set only
//! grows, because a result or a file can carry a value after its Secret has changed.
//!
//! A Secret in the run's namespace keeps a copy for the agent that takes the run over. Like other
//! private Secrets, it has the UID of the run's note in its name, so other runs cannot mount it.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use tenon_task::clock::now_ms;
use tokio::sync::{Mutex, watch};

use super::api::{Api, Resource};
use super::error::{ApiError, ApiErrorKind};
use super::facts::text;
use super::run::{RunLocation, labels_of};

/// The maximum size of the masked values of one run, in bytes.
const MAX_MASKED_BYTES: usize = 16 << 20;
/// The maximum size of the values that are stored for other agents, in bytes. Kubernetes limits
/// Secrets to 1 MiB.
const MAX_STORED_BYTES: usize = 768 << 10;

pub(super) type Values = BTreeSet<Vec<u8>>;

#[derive(Default)]
pub(super) struct MaskedValues {
    values: watch::Sender<Values>,
    /// `None` until the copy in the cluster has been read.
    copy: Mutex<Option<StoredCopy>>,
}

struct StoredCopy {
    note: Value,
    values: Values,
}

/// Returns the name of the Secret with the masked values of the run that has this note.
pub(super) fn secret_name(place: &RunLocation, note: &Value) -> String {
    place.own_object_name(&format!("masked-{}", text(&note["metadata"]["uid"])))
}

fn size(values: &Values) -> usize {
    values.iter().map(Vec::len).sum()
}

impl MaskedValues {
    pub fn current(&self) -> Vec<Vec<u8>> {
        self.values.borrow().iter().cloned().collect()
    }

    pub fn subscribe(&self) -> watch::Receiver<Values> {
        self.values.subscribe()
    }

    /// Adds values. Returns a warning if some of them exceed the limit.
    pub fn add(&self, new: impl IntoIterator<Item = Vec<u8>>) -> Option<String> {
        let mut is_full = false;
        self.values.send_if_modified(|values| {
            let (count, mut bytes) = (values.len(), size(values));
            for value in new.into_iter().filter(|value| !value.is_empty()) {
                let length = value.len();
                if bytes + length > MAX_MASKED_BYTES {
                    is_full |= !values.contains(&value);
                } else if values.insert(value) {
                    bytes += length;
                }
            }
            values.len() > count
        });
        is_full.then(|| {
            format!(
                "the run's Secrets exceed {} MiB, so some are not masked",
                MAX_MASKED_BYTES >> 20
            )
        })
    }

    /// Adds the values of earlier agents, and stores the new ones. Returns a warning if this fails.
    pub async fn synchronize(&self, api: &Api, place: &RunLocation) -> Option<String> {
        let mut copy = self.copy.lock().await;
        let copy = match &mut *copy {
            Some(copy) => copy,
            unread => match StoredCopy::read(api, place).await {
                Ok(stored) => {
                    self.add(stored.values.iter().cloned());
                    unread.insert(stored)
                }
                Err(error) => {
                    return Some(format!("earlier values of Secrets may not be masked: {error}"));
                }
            },
        };
        let new: Values = self.values.borrow().difference(&copy.values).cloned().collect();
        let error = copy.extend(api, place, new).await.err()?;
        Some(format!(
            "if a Secret changes and the agent is replaced, its earlier value will not be masked, \
             because Tenon cannot store it: {error}"
        ))
    }
}

impl StoredCopy {
    async fn read(api: &Api, place: &RunLocation) -> Result<StoredCopy, ApiError> {
        let note =
            api.get(&Resource::ConfigMaps.object_path(&place.namespace, &place.note())).await?;
        let path = Resource::Secrets.object_path(&place.namespace, &secret_name(place, &note));
        let secret = match api.get(&path).await {
            // Without the permission, no agent has read a Secret, and each has warned about this.
            Err(error)
                if matches!(error.kind, ApiErrorKind::NotFound | ApiErrorKind::Forbidden) =>
            {
                Value::Null
            }
            secret => secret?,
        };
        let encoded = secret["data"].as_object().into_iter().flat_map(Map::values);
        let values = encoded.filter_map(|value| STANDARD.decode(text(value)).ok()).collect();
        Ok(StoredCopy { note, values })
    }

    async fn extend(
        &mut self,
        api: &Api,
        place: &RunLocation,
        new: Values,
    ) -> Result<(), ApiError> {
        if new.is_empty() {
            return Ok(());
        }
        if size(&self.values) + size(&new) > MAX_STORED_BYTES {
            let message = format!("the values exceed {} KiB", MAX_STORED_BYTES >> 10);
            return Err(ApiError::new(ApiErrorKind::Refused, message));
        }
        // The time keeps the keys of different agents apart.
        let time_ms = now_ms();
        let entry = |(value, index)| (format!("{time_ms}-{index}"), STANDARD.encode(value).into());
        let data: Map<String, Value> = new.iter().zip(self.values.len()..).map(entry).collect();
        let name = secret_name(place, &self.note);
        let uid = &self.note["metadata"]["uid"];
        let owner =
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "name": place.note(), "uid": uid });
        let metadata =
            json!({ "name": name, "labels": labels_of(place), "ownerReferences": [owner] });
        let secret =
            json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data });
        match api.post(&Resource::Secrets.collection_path(&place.namespace), &secret).await {
            Err(error) if error.kind == ApiErrorKind::Conflict => {
                let path = Resource::Secrets.object_path(&place.namespace, &name);
                api.patch(&path, &json!({ "data": data })).await?
            }
            created => created?,
        };
        self.values.extend(new);
        Ok(())
    }
}
