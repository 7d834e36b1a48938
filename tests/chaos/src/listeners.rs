//! Two clients that receive events during a chaos test: a subscriber of the event stream, and a
//! server that gets events from a sink. Both are killed repeatedly. At the end, each must have all
//! events in the correct order. Repeated events are recognized by their `seq`.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tenon_client::Client;
use tenon_proto::control::v1::AddSinkRequest;
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::fleet::Fleet;
use crate::random::Random;
use crate::receiver::{ADDRESS, Receiver};
use crate::subscriber::Subscriber;
use crate::suite::Outcome;
use crate::watch::seq;

/// The time within which the subscriber and the receiver must get the last event.
const CATCHING_UP: Duration = Duration::from_secs(60);

/// A subscriber that reads the event stream, and a server that receives events from a sink.
pub struct Listeners {
    subscriber: Subscriber,
    receiver: Receiver,
}

impl std::fmt::Display for Listeners {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (subscriber, receiver) = (self.subscriber.kills, self.receiver.kills);
        write!(out, "{subscriber} kills of a subscriber, {receiver} of a sink's receiver")
    }
}

impl Listeners {
    /// Starts the receiver, and adds a sink that sends events to it.
    pub async fn start(binary: &Path, fleet: &Fleet, dir: &Path) -> Result<Listeners, Failure> {
        let mut receiver = Receiver::new(fleet.processes.network.clone(), dir);
        receiver.start().await?;
        let (name, url) = ("receiver".to_owned(), format!("http://{ADDRESS}/"));
        let sink = AddSinkRequest { name, url, format: "webhook".to_owned(), ..Default::default() };
        let client = Client::new(&fleet.urls, Default::default());
        let client = client.map_err(|error| error.to_string())?;
        client.add_sink(sink).await.map_err(|error| format!("cannot add a sink: {error}"))?;
        Ok(Listeners { subscriber: Subscriber::new(binary, &fleet.urls, dir), receiver })
    }

    /// Repeatedly kills and restarts the subscriber and the receiver, until this future is dropped.
    pub async fn for_ever(&mut self, seed: u64) -> Result<(), Failure> {
        let (mut one, mut other) = (Random::new(!seed), Random::new(!seed ^ 1));
        let both = tokio::try_join!(
            self.subscriber.for_ever(&mut one),
            self.receiver.for_ever(&mut other)
        );
        both.map(|_| ())
    }

    /// Starts the receiver for the last time, so that it is not killed any more.
    pub async fn heal(&mut self) -> Result<(), Failure> {
        self.receiver.start().await
    }

    /// Waits until the subscriber and the receiver have all events, and compares these with the
    /// file `all`.
    pub async fn compare(&mut self, all: &Path, outcome: &mut Outcome) -> Result<(), Failure> {
        let newest = |told: bool| -> Result<u64, Failure> {
            let lines = lines(all)?.filter(|line| !told || !is_output(line));
            Ok(lines.last().and_then(|line| seq(&line)).unwrap_or(0))
        };
        self.subscriber.catch_up(newest(false)?, CATCHING_UP).await?;
        let (last, began) = (newest(true)?, Instant::now());
        let has_all =
            || lines(self.receiver.file()).map(|mut it| it.any(|it| seq(&it) == Some(last)));
        while !has_all()? && began.elapsed() < CATCHING_UP {
            sleep(Duration::from_millis(200)).await;
        }
        outcome.faults.extend(self.subscriber.refused());
        let missing = difference(all, &self.subscriber.file(), 0, |_| true)?;
        outcome.lost.extend(missing.map(|what| format!("the subscriber {what}")));
        let is_told = |line: &[u8]| !is_output(line);
        // The sink was created before all runs.
        let is_of_run = |line: &Vec<u8>| line.windows(9).any(|part| part == b"\"runSeq\":");
        let first = lines(all)?.find(is_of_run).and_then(|line| seq(&line));
        let before_runs = first.map_or(0, |first| first - 1);
        let missing = difference(all, self.receiver.file(), before_runs, is_told)?;
        outcome.lost.extend(missing.map(|what| format!("the sink's receiver {what}")));
        Ok(())
    }
}

fn lines(file: &Path) -> Result<impl Iterator<Item = Vec<u8>> + use<>, Failure> {
    let open = File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(BufReader::new(open).split(b'\n').map_while(Result::ok))
}

/// Returns whether the event is an output line, which sinks do not receive.
fn is_output(line: &[u8]) -> bool {
    [&b"{\"kind\":\"step-log\""[..], b"{\"kind\":\"sidecar-log\""]
        .iter()
        .any(|begin| line.starts_with(begin))
}

/// Returns the first difference between the expected events after `since` and the received ones.
/// Repeated events are ignored.
fn difference(
    all: &Path,
    heard: &Path,
    since: u64,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Option<String>, Failure> {
    let mut known = HashSet::new();
    let mut heard = lines(heard)?
        // A line without a sequence number is not an event, but the error that has ended a stream.
        .filter_map(|line| Some((seq(&line).filter(|seq| *seq > since)?, line)))
        .filter(|(seq, _)| known.insert(*seq))
        .map(|(_, line)| line);
    let after = |line: &Vec<u8>| is_wanted(line) && seq(line).is_some_and(|seq| seq > since);
    for wanted in lines(all)?.filter(after) {
        let value = |line: &[u8]| serde_json::from_slice::<Value>(line).ok();
        match heard.next() {
            Some(line) if line == wanted || value(&line) == value(&wanted) => {}
            other => {
                let text = |line: &[u8]| String::from_utf8_lossy(line).into_owned();
                let other = other.map_or_else(|| "nothing more".to_owned(), |line| text(&line));
                return Ok(Some(format!("has {other} and not {}", text(&wanted))));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn what_comes_again_is_dropped_and_what_is_missing_found() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, seqs: &[u64]| {
            let lines = seqs.iter().map(|seq| format!("{{\"kind\":\"run-end\",\"seq\":{seq}}}\n"));
            let path = dir.path().join(name);
            std::fs::write(&path, lines.collect::<String>()).unwrap();
            path
        };
        let all = write("all", &[1, 2, 3, 4]);
        for (heard, since, is_good) in [
            (&[1, 2, 3, 2, 3, 4][..], 0, true),
            (&[2, 3, 4], 2, true),
            (&[2, 3, 4], 0, false),
            (&[1, 2, 4], 0, false),
            (&[1, 3, 2, 4], 0, false),
            (&[1, 2, 3], 0, false),
        ] {
            let difference = difference(&all, &write("heard", heard), since, |_| true).unwrap();
            assert_eq!(difference.is_none(), is_good, "{heard:?}: {difference:?}");
        }
    }
}
