//! A coordinator with one agent.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::site::Site;
use crate::bench::http;
use crate::command::Result;
use crate::files::read_file;
use crate::journeys::process::Process;
use crate::journeys::session::find_server;

const TIMEOUT: Duration = Duration::from_secs(300);
/// How long the agent must have used no processor time to count as idle.
const IDLE_TIME: Duration = Duration::from_millis(700);
/// The unit of the times in `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The servers stop in the order of the fields when this value is dropped.
pub struct Cluster<'a> {
    site: &'a Site,
    agent: Process,
    _coordinator: Process,
    pub server: String,
}

impl<'a> Cluster<'a> {
    pub fn start(site: &'a Site, backend: &str) -> Result<Cluster<'a>> {
        let up = site.tenon(&["dev", "up", "--coordinators", "1", "--agents", "0", "-o", "json"]);
        let mut coordinator = Process::start(up, &site.dir.join("coordinator.log"))?;
        let output = coordinator.wait(TIMEOUT, |output| find_server(output).is_some())?.output;
        let server = find_server(&output).ok_or(format!("no coordinator started:\n{output}"))?;
        let mut agent = site.tenon(&["agent", "--server", &server, "--backend", backend]);
        agent.args(["--name", "a1", "--slots", "6"]);
        let agent = Process::start(agent, &site.dir.join("agent.log"))?;
        let cluster = Cluster { site, agent, _coordinator: coordinator, server };
        http::poll("the agent", TIMEOUT, || {
            Ok((cluster.get("/v1/agents")?["agents"][0]["state"] == "up").then_some(()))
        })?;
        Ok(cluster)
    }

    /// Like [`Site::run`], on this cluster.
    pub fn run(&self, document: &Value, options: &[&str]) -> Result<Command> {
        let mut run = self.site.run(document, options)?;
        run.env_remove("TENON_BACKEND").env("TENON_SERVER", &self.server);
        Ok(run)
    }

    pub fn send(&self, request: &str, headers: &str, body: &Value) -> Result<Value> {
        http::send(self.server.trim_start_matches("http://"), request, headers, body)
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        self.send(&format!("GET {path}"), "", &Value::Null)
    }

    /// Waits until `count` runs have succeeded.
    pub fn wait_for_runs(&self, count: usize) -> Result {
        http::poll("the runs", TIMEOUT, || {
            let list = self.get("/v1/runs")?;
            let runs = list["runs"].as_array().map_or(&[][..], Vec::as_slice);
            let ended: Vec<&Value> = runs.iter().filter(|run| run["endedAt"].is_string()).collect();
            match ended.iter().find(|run| run["status"] != "succeeded") {
                Some(run) => Err(format!("a run has not succeeded: {}", run["message"])),
                None => Ok((ended.len() >= count).then_some(())),
            }
        })
    }

    /// Returns the processor seconds that the agent and its steps need for some work. This includes
    /// the removal of files afterwards.
    pub fn measure_agent(&self, work: impl FnOnce() -> Result) -> Result<f64> {
        let before = self.wait_until_idle()?;
        work()?;
        Ok(self.wait_until_idle()? - before)
    }

    /// Returns the processor seconds that the agent and its ended children have used so far.
    pub fn wait_until_idle(&self) -> Result<f64> {
        let (mut last, mut since) = (0, Instant::now());
        http::poll("an idle agent", TIMEOUT, || {
            let stat = read_file(format!("/proc/{}/stat", self.agent.id()).as_ref())?;
            let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
            let ticks: u32 = fields.skip(11).take(4).filter_map(|it| it.parse::<u32>().ok()).sum();
            if ticks > last + 1 {
                (last, since) = (ticks, Instant::now());
            }
            Ok((since.elapsed() > IDLE_TIME).then(|| f64::from(ticks) / TICKS_PER_SECOND))
        })
    }
}
