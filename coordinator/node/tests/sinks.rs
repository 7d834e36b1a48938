//! Tests of the delivery of events to sinks.

use std::fmt::Debug;
use std::sync::mpsc;

use serde_json::json;
use tenon_replica::command::SINK;
use tenon_replica::replica::ObjectKey;
use tenon_service::ObjectChange;
use tenon_webclient::AllowedHosts;
use tokio::time::Instant;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::repositories::with_key;
use crate::support::{TEST_TIMEOUT, cluster_with, stop, wait_until};

/// Sends each logged error to the test.
struct ErrorLog(mpsc::Sender<String>);

impl Subscriber for ErrorLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            line += &format!("{field}={value:?} ");
        });
        self.0.send(line).unwrap();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecodable_sink_is_logged_once_without_its_content() {
    let mut nodes = cluster_with(1, with_key).await;
    let (sender, errors) = mpsc::channel();
    let delivery = nodes[0].handle().send_to_sinks(AllowedHosts::Only(Vec::new()));
    // The subscriber only applies to one thread, which therefore runs all tasks of the delivery.
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tracing::subscriber::with_default(ErrorLog(sender), || runtime.block_on(delivery));
    });

    // A repeated error about the first sink would arrive before the error about the second one.
    for name in ["audit", "chat"] {
        let (key, content) = (ObjectKey::new(SINK, "", name), json!({"format": "swordfish"}));
        let change = ObjectChange { key, content: Some(content), expected: None };
        nodes[0].handle().change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
        let error = wait_until("an error", async || errors.try_recv().ok()).await;
        assert!(error.contains("cannot decode a stored sink") && error.contains(name), "{error}");
        assert!(!error.contains("swordfish"), "{error}");
    }
    stop(&mut nodes).await;
    wait_until("the end of the delivery", async || thread.is_finished().then_some(())).await;
}
