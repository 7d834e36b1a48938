//! Converts the Docker event stream to events of the attempt's containers. Reconnects if the stream
//! breaks.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::{ContainerStateStatusEnum, EventMessage};
use bollard::query_parameters::{EventsOptionsBuilder, InspectContainerOptions};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::runner::{ContainerEvent, Containers as _};
use tokio::time::Instant;

use super::{DockerContainers, PAUSE_CONTAINER, labels};
use crate::error::DockerFailure as _;
use crate::{error, remote};

/// The time between two attempts to reconnect to the Docker daemon.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

type Events<'a> = BoxStream<'a, Result<EventMessage, Error>>;

impl DockerContainers<'_> {
    pub(super) fn container_events(&self) -> BoxStream<'_, Result<ContainerEvent, Failure>> {
        let found = self
            .ended_before_restart
            .iter()
            .map(|&(index, code)| ContainerEvent::Exited(index, code))
            .collect();
        let begin: (Events<'_>, VecDeque<ContainerEvent>) =
            (self.docker_events(self.events_since_ms / 1000 - 1), found);
        let news = stream::try_unfold(begin, move |(mut events, mut waiting)| async move {
            loop {
                if let Some(news) = waiting.pop_front() {
                    self.wait_for_record(&news).await;
                    return Ok::<_, Failure>(Some((news, (events, waiting))));
                }
                let broken = match events.next().await {
                    Some(Ok(event)) if self.is_end_of_pause(&event) => {
                        return Err(self.explain_end_of_pause().await);
                    }
                    Some(Ok(event)) => {
                        waiting.extend(self.read(&event));
                        continue;
                    }
                    Some(Err(error)) => error.to_string(),
                    None => "the event stream has ended".to_owned(),
                };
                // The daemon has either failed, or only the connection was interrupted.
                self.wait_for_daemon(broken).await?;
                events = self.docker_events(now_ms() / 1000 - 1);
                self.find_missed_exits(&mut waiting).await?;
            }
        });
        let link_fails = stream::once(async {
            match &self.relay {
                Some(relay) => Err(Failure::from_relay(relay.failure().await)),
                None => std::future::pending().await,
            }
        });
        stream::select(news, link_fails).boxed()
    }

    /// Returns the events that the Docker daemon has reported about the attempt's containers since
    /// the given time.
    fn docker_events(&self, since_seconds: i64) -> Events<'_> {
        let filters = HashMap::from([
            ("type", vec!["container".to_owned()]),
            ("event", vec!["die".to_owned(), "oom".to_owned()]),
            ("label", vec![format!("{}={}", labels::KEY, self.attempt.key)]),
        ]);
        let options = EventsOptionsBuilder::default()
            .since(&since_seconds.to_string())
            .filters(&filters)
            .build();
        self.backend.docker.events(Some(options)).boxed()
    }

    /// Returns whether the pause container has ended too early. The steps then lose their network.
    fn is_end_of_pause(&self, event: &EventMessage) -> bool {
        let name = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref()?.get("name"));
        name.is_some_and(|name| Some(name) == self.pause.as_ref())
            && event.action.as_deref() == Some("die")
            && !self.attempt.cancel.stop.is_cancelled()
    }

    async fn explain_end_of_pause(&self) -> Failure {
        if let Some(failure) = self.check_for_failure().await {
            return failure;
        }
        let failure = self.find_failed_owner().await;
        failure.unwrap_or_else(|| Failure::stopped_from_outside(&self.name(PAUSE_CONTAINER)))
    }

    fn read(&self, event: &EventMessage) -> Option<ContainerEvent> {
        let actor = event.actor.as_ref()?;
        let index = self.containers.iter().position(|it| Some(&it.id) == actor.id.as_ref())?;
        match event.action.as_deref() {
            Some("die") => {
                let attributes = actor.attributes.as_ref();
                let code = attributes.and_then(|all| {
                    all.get("exitCode").or_else(|| all.get("containerExitCode"))?.parse().ok()
                });
                Some(self.exited(index, code))
            }
            Some("oom") => {
                self.containers[index].oom_killed.store(true, Ordering::Relaxed);
                None
            }
            _ => None,
        }
    }

    fn exited(&self, index: usize, code: Option<i32>) -> ContainerEvent {
        self.containers[index].may_be_running.store(false, Ordering::Relaxed);
        ContainerEvent::Exited(index, code)
    }

    /// Waits until the complete output of an ended container was copied to this machine.
    async fn wait_for_record(&self, news: &ContainerEvent) {
        if let (Some(relay), ContainerEvent::Exited(..)) = (&self.relay, news) {
            // Errors of the connection are reported separately.
            let _ = relay.begin(Vec::new()).await;
        }
    }

    /// Finds the containers that have ended while the connection to the Docker daemon was
    /// interrupted, because the daemon does not repeat missed events.
    async fn find_missed_exits(
        &self,
        waiting: &mut VecDeque<ContainerEvent>,
    ) -> Result<(), Failure> {
        for (index, container) in self.containers.iter().enumerate() {
            if !container.may_be_running.load(Ordering::Relaxed) {
                continue;
            }
            let none = None::<InspectContainerOptions>;
            match self.backend.docker.inspect_container(&container.id, none).await {
                Ok(inspected) => {
                    let state = inspected.state.unwrap_or_default();
                    let was_started = state.status != Some(ContainerStateStatusEnum::CREATED);
                    if was_started && state.running == Some(false) {
                        let code = state.exit_code.and_then(|code| code.try_into().ok());
                        waiting.push_back(self.exited(index, code));
                    }
                }
                Err(error) if error::http_status(&error) == Some(404) => {
                    waiting.push_back(self.exited(index, None));
                }
                Err(error) => {
                    let what = format!("cannot inspect {}", container.name);
                    return Err(Failure::from_docker(&what, &error));
                }
            }
        }
        waiting.push_back(ContainerEvent::SignalsLost);
        Ok(())
    }

    /// Waits until the Docker daemon responds again. A daemon on this machine must respond
    /// immediately. For a daemon on another machine, the connection is retried for some time.
    async fn wait_for_daemon(&self, mut detail: String) -> Result<(), Failure> {
        let patience =
            if self.relay.is_some() { remote::RECONNECT_TIMEOUT } else { Duration::ZERO };
        let until = Instant::now() + patience;
        loop {
            let ping = self.backend.docker.ping();
            match tokio::time::timeout(Duration::from_secs(5), ping).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => detail = error.to_string(),
                Err(_) => {}
            }
            if Instant::now() >= until {
                return Err(Failure::docker_unavailable(&detail));
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }
}
