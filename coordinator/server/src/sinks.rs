//! API operations for sinks: external servers that receive events. A sink is stored as an object
//! without a namespace.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde::de::IntoDeserializer;
use serde::de::value::{Error as ValueError, StrDeserializer};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::Time;
use tenon_engine::event::Status;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    AddSinkRequest, AddSinkResponse, GetSinkRequest, ListSinksRequest, ListSinksResponse,
    RemoveSinkRequest, RemoveSinkResponse, Sink as SinkInfo, TestSinkRequest, TestSinkResponse,
};
use tenon_query::fields;
use tenon_replica::command::SINK;
use tenon_replica::replica::{ObjectKey, StoredObject};
use tenon_service::{ObjectChange, blocking};
use tenon_sinks::{Format, Health, Progress, Sink, SinkResponse, SinkState, new_signing_key};

use super::api::{Api, RequestContext};

/// The delivery progress of each sink. The keys are the UIDs of the sinks.
type SinkStates = BTreeMap<String, SinkState>;

impl Api {
    pub async fn list_sinks(
        &self,
        _: ListSinksRequest,
        context: RequestContext,
    ) -> Result<ListSinksResponse> {
        self.barrier(&context).await?;
        let node = self.node.clone();
        let read = blocking(move || {
            let (states, newest) = (node.sink_states()?, *node.events().visible().borrow());
            let mut sinks = Vec::new();
            node.visit_stored_objects(SINK, None, &mut |stored| {
                sinks.push(sink_info(&stored, &states, newest));
                ControlFlow::Continue(())
            })?;
            Ok(ListSinksResponse { sinks: sinks.into_iter().collect::<Result<_>>()? })
        });
        self.before_deadline(&context, read).await
    }

    pub async fn get_sink(
        &self,
        request: GetSinkRequest,
        context: RequestContext,
    ) -> Result<SinkInfo> {
        let key = sink_key(&request.name, &context)?;
        self.barrier(&context).await?;
        self.get_sink_info(key, &context).await
    }

    /// Adds a sink, which is a server that receives events, or changes its settings if it already
    /// exists.
    pub async fn add_sink(
        &self,
        request: AddSinkRequest,
        context: RequestContext,
    ) -> Result<AddSinkResponse> {
        let key = sink_key(&request.name, &context)?;
        let mut sink = parse_sink(request)?;
        self.barrier(&context).await?;
        let known = self.find_sink(key.clone(), &context).await?;
        let mut made = String::new();
        if sink.format == Format::Webhook && sink.signing_key.is_empty() {
            let old = known.as_ref().map(parse_stored_sink).transpose()?;
            sink.signing_key = old.map(|old| old.signing_key).unwrap_or_default();
            if sink.signing_key.is_empty() {
                made = new_signing_key(tenon_trust::random_bytes()?);
                sink.signing_key.clone_from(&made);
            }
        }
        sink.check()
            .map_err(|wrong| Fault::new(codes::INVALID_SINK, wrong.message).field(wrong.field))?;
        let warning = self.node.find_sink_refusal(&sink).await.unwrap_or_default();
        let change = ObjectChange {
            key: key.clone(),
            content: Some(serde_json::to_value(&sink).map_err(Fault::internal)?),
            // The change fails if somebody else has changed the sink at the same time. Otherwise it
            // could restore an old signing key.
            expected: Some(known.map_or(0, |known| known.version)),
        };
        self.change_object(change, &context).await?;
        let mut info = self.get_sink_info(key, &context).await?;
        if !warning.is_empty() {
            // The leader stores the same state within a few seconds.
            (info.state, info.because) = ("failing".to_owned(), warning.clone());
        }
        Ok(AddSinkResponse { sink: Some(info), signing_key: made, warning })
    }

    /// Sends a test message to a sink, and returns whether the sink has accepted it.
    pub async fn test_sink(
        &self,
        request: TestSinkRequest,
        context: RequestContext,
    ) -> Result<TestSinkResponse> {
        let key = sink_key(&request.name, &context)?;
        self.barrier(&context).await?;
        let found =
            self.find_sink(key, &context).await?.ok_or_else(|| no_such_sink(&request.name))?;
        let answer = self.node.test_sink(&parse_stored_sink(&found)?, context.deadline).await?;
        let because = match answer {
            SinkResponse::Status { status: 200..=299, .. } => String::new(),
            SinkResponse::Status { status, .. } => {
                format!("the server responded with HTTP status {status}")
            }
            SinkResponse::None(why) => why,
        };
        Ok(TestSinkResponse { taken: because.is_empty(), because })
    }

    pub async fn remove_sink(
        &self,
        request: RemoveSinkRequest,
        context: RequestContext,
    ) -> Result<RemoveSinkResponse> {
        let key = sink_key(&request.name, &context)?;
        let change = ObjectChange { key, content: None, expected: None };
        let removed = self.change_object(change, &context).await;
        match removed {
            Err(fault) if fault.code() == codes::NOT_FOUND_OBJECT => {
                Err(no_such_sink(&request.name))
            }
            removed => removed.map(|_| RemoveSinkResponse {}),
        }
    }

    async fn find_sink(
        &self,
        key: ObjectKey,
        context: &RequestContext,
    ) -> Result<Option<StoredObject>> {
        let node = self.node.clone();
        self.before_deadline(context, blocking(move || node.stored_object(&key))).await
    }

    async fn get_sink_info(&self, key: ObjectKey, context: &RequestContext) -> Result<SinkInfo> {
        let name = key.name.clone();
        let found = self.find_sink(key, context).await?.ok_or_else(|| no_such_sink(&name))?;
        let node = self.node.clone();
        let show =
            move || sink_info(&found, &node.sink_states()?, *node.events().visible().borrow());
        self.before_deadline(context, blocking(show)).await
    }
}

fn no_such_sink(name: &str) -> Fault {
    Fault::new(codes::NOT_FOUND_SINK, format!("sink {name:?} does not exist"))
        .hint("`tenon sinks list` lists all sinks, and `tenon sinks add` creates one")
        .field("name")
}

/// Returns the key under which a sink is stored. Fails if the name is invalid.
fn sink_key(name: &str, context: &RequestContext) -> Result<ObjectKey> {
    if !tenon_tekton::names::is_subdomain(name) {
        return Err(Fault::new(
            codes::INVALID_SINK,
            format!("{name:?} is not a valid name for a sink"),
        )
        .hint(
            "use lower-case letters, digits, dashes and dots; the first and last character \
                 must be a letter or digit",
        )
        .field("name"));
    }
    context.caller.add_audit_detail(format!("sink {name}"));
    Ok(ObjectKey::new(SINK, "", name))
}

fn parse_stored_sink(stored: &StoredObject) -> Result<Sink> {
    // The error of the parser is omitted, because it could contain a part of a secret.
    serde_json::from_value(Value::clone(&stored.content)).map_err(|_| {
        Fault::internal(format!("the stored data of sink {} is invalid", stored.key.name))
    })
}

fn parse_sink(request: AddSinkRequest) -> Result<Sink> {
    let format = Format::parse(&request.format).ok_or_else(|| {
        let known = Format::ALL.map(|(name, _)| name).join(", ");
        Fault::new(codes::INVALID_SINK, format!("unknown sink format {:?}", request.format))
            .hint(format!("use one of: {known}"))
            .field("format")
    })?;
    let outcome = |name: &String| {
        let text: StrDeserializer<'_, ValueError> = name.as_str().into_deserializer();
        Status::deserialize(text).map_err(|_| {
            Fault::new(codes::INVALID_SINK, format!("unknown outcome {name:?}"))
                .hint("use succeeded, failed, infrafailed, timeout, cancelled, skipped or not-run")
                .field("outcomes")
        })
    };
    for namespace in &request.namespaces {
        fields::namespace(namespace)?;
    }
    Ok(Sink {
        format,
        kinds: fields::kinds(&request.kinds)?,
        outcomes: request.outcomes.iter().map(outcome).collect::<Result<_>>()?,
        url: request.url,
        signing_key: request.signing_key,
        token: request.token,
        room: request.room,
        structured: request.structured,
        link: request.link,
        namespaces: request.namespaces,
        labels: request.labels,
        branches: request.branches,
    })
}

/// Returns the names of enum values, as they appear in the API.
fn enum_names<T: Serialize>(values: &[T]) -> Vec<String> {
    let name = |value| serde_json::to_value(value).ok()?.as_str().map(str::to_owned);
    values.iter().filter_map(name).collect()
}

fn sink_info(stored: &StoredObject, states: &SinkStates, newest: u64) -> Result<SinkInfo> {
    let sink = parse_stored_sink(stored)?;
    let progress = states.get(&stored.uid).map(|state| state.progress.clone());
    let Progress { next, health, sent, lost, rejected, .. } = progress.unwrap_or_default();
    let (state, since, because) = match health {
        Health::Working => ("working", None, String::new()),
        Health::Failing { since, why } => ("failing", Some(since), why),
        Health::Off { since, why } => ("off", Some(since), why),
    };
    let time = |time: Option<Time>| time.as_ref().map(Time::to_string).unwrap_or_default();
    Ok(SinkInfo {
        name: stored.key.name.clone(),
        format: sink.format.as_str().to_owned(),
        server: sink.server(),
        signed: !sink.signing_key.is_empty(),
        kinds: enum_names(&sink.kinds),
        outcomes: enum_names(&sink.outcomes),
        link: sink.link,
        namespaces: sink.namespaces,
        labels: sink.labels,
        branches: sink.branches,
        state: state.to_owned(),
        because,
        since: time(since),
        sent_at: time(sent),
        behind: (newest + 1).saturating_sub(next),
        lost,
        rejected,
    })
}
