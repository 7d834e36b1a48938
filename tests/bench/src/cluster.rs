//! A cluster of `tenon coordinator` processes on loopback.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use tenon_client::{Access, Client, Options};
use tenon_proto::control::v1::cluster_client::ClusterClient;
use tenon_proto::control::v1::{ClusterStatus, InitRequest, StatusRequest};
use tenon_tests::process::{Process, coordinator};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use crate::process::{ResourceUsage, free_ports};
use crate::setting::Setting;
use crate::{Result, http};

/// Timeout for each operation of a benchmark.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The interval between two checks of a condition.
const LOOK: Duration = Duration::from_millis(5);
/// The key with which coordinators encrypt Secrets.
const SECRETS_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The coordinator processes of one cluster.
pub struct Cluster {
    tenon: PathBuf,
    nodes: Vec<Node>,
    /// Additional command-line options for each coordinator.
    options: Vec<String>,
    /// Additional environment variables for each coordinator.
    variables: Vec<(&'static str, String)>,
}

struct Node {
    dir: PathBuf,
    port: u16,
    process: Option<Process>,
}

impl Cluster {
    /// Starts a cluster of `size` coordinators with empty data directories.
    pub async fn start(setting: &Setting, name: &str, size: usize) -> Result<Cluster> {
        Cluster::start_with(setting, name, size, &[]).await
    }

    /// Starts a cluster that can store Secrets.
    pub async fn start_with_secrets(setting: &Setting, name: &str, size: usize) -> Result<Cluster> {
        let key_file = setting.dir(&format!("{name}-key"))?.join("secrets.key");
        std::fs::write(&key_file, SECRETS_KEY)
            .map_err(|error| format!("write the key: {error}"))?;
        let options = ["--secrets-key", &key_file.to_string_lossy()];
        Cluster::start_with(setting, name, size, &options).await
    }

    /// Starts a cluster whose coordinators get additional command-line options.
    pub async fn start_with(
        setting: &Setting,
        name: &str,
        size: usize,
        options: &[&str],
    ) -> Result<Cluster> {
        Cluster::start_with_variables(setting, name, size, options, &[]).await
    }

    /// Starts a cluster whose coordinators get additional options and environment variables.
    pub async fn start_with_variables(
        setting: &Setting,
        name: &str,
        size: usize,
        options: &[&str],
        variables: &[(&'static str, String)],
    ) -> Result<Cluster> {
        let mut nodes = Vec::new();
        for (number, port) in free_ports(size)?.into_iter().enumerate() {
            let dir = setting.dir(&format!("{name}-{}", number + 1))?;
            nodes.push(Node { dir, port, process: None });
        }
        let options = options.iter().map(|option| (*option).to_owned()).collect();
        let mut cluster =
            Cluster { tenon: setting.tenon.clone(), nodes, options, variables: variables.to_vec() };
        for number in 0..size {
            cluster.spawn(number)?;
        }
        for number in 0..size {
            cluster.wait_until_it_answers(number).await?;
        }
        let peers = (1..size).map(|number| cluster.url(number)).collect();
        let mut first = ClusterClient::new(cluster.connect(0).await?);
        let made = timeout(PATIENCE, first.init(InitRequest { peers })).await;
        made.map_err(|_| "the cluster was not made in time")?
            .map_err(|status| format!("make a cluster: {}", status.message()))?;
        for number in 0..size {
            cluster.wait_until_ready(number).await?;
        }
        Ok(cluster)
    }

    /// Starts the process of a node.
    pub fn spawn(&mut self, number: usize) -> Result<()> {
        let node = &mut self.nodes[number];
        let (name, listen) = (format!("c{}", number + 1), format!("127.0.0.1:{}", node.port));
        let mut command = Command::new(&self.tenon);
        coordinator(&mut command, &name, &listen, &node.dir);
        command.args(&self.options).envs(self.variables.iter().cloned());
        node.process = Some(Process::start(command, &name, &node.dir.with_extension("log"))?);
        Ok(())
    }

    /// Kills a coordinator with SIGKILL.
    pub fn kill(&mut self, number: usize) {
        self.nodes[number].process = None;
    }

    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    pub fn url(&self, number: usize) -> String {
        format!("http://127.0.0.1:{}", self.nodes[number].port)
    }

    pub fn port(&self, number: usize) -> u16 {
        self.nodes[number].port
    }

    pub fn urls(&self) -> Vec<String> {
        (0..self.size()).map(|number| self.url(number)).collect()
    }

    /// Resident memory of a node in MB.
    pub fn resident(&self, number: usize) -> Result<f64> {
        self.nodes[number].process.as_ref().ok_or("the node is not running")?.resident()
    }

    /// Resident memory of a node without the pages of files, in MB.
    pub fn anonymous(&self, number: usize) -> Result<f64> {
        self.nodes[number].process.as_ref().ok_or("the node is not running")?.anonymous()
    }

    /// The highest resident memory of a node since its start, in MB.
    pub fn peak_resident(&self, number: usize) -> Result<f64> {
        self.nodes[number].process.as_ref().ok_or("the node is not running")?.peak_resident()
    }

    /// Returns a client that finds the leader itself.
    pub fn client(&self) -> Result<Client> {
        Client::new(&self.urls(), Options::default()).map_err(|error| error.to_string())
    }

    /// Returns the CPU time that a coordinator has used, in seconds.
    pub fn processor_time(&self, number: usize) -> Result<f64> {
        self.nodes[number].process.as_ref().ok_or("the node is not running")?.processor_time()
    }

    pub async fn connect(&self, number: usize) -> Result<Channel> {
        let url = self.url(number);
        tenon_client::connect::connect(&url, &Access::default())
            .await
            .map_err(|error| error.to_string())
    }

    pub async fn status(&self, number: usize) -> Result<ClusterStatus> {
        let mut client = ClusterClient::new(self.connect(number).await?);
        let status = client.status(StatusRequest {}).await;
        Ok(status.map_err(|status| status.message().to_owned())?.into_inner())
    }

    /// Waits until the cluster has a leader, and returns its number.
    pub async fn leader(&self) -> Result<usize> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            for number in 0..self.size() {
                if self.nodes[number].process.is_none() {
                    continue;
                }
                if self.status(number).await.is_ok_and(|status| status.role == "leader") {
                    return Ok(number);
                }
            }
            sleep(LOOK).await;
        }
        Err("there is no leader".to_owned())
    }

    async fn wait_until_it_answers(&mut self, number: usize) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if TcpStream::connect(("127.0.0.1", self.nodes[number].port)).await.is_ok() {
                return Ok(());
            }
            let node = &mut self.nodes[number];
            if node.process.as_mut().is_none_or(|process| process.ended().is_some()) {
                let log = node.dir.with_extension("log");
                let said = std::fs::read_to_string(log).unwrap_or_default();
                return Err(format!("node {} ended: {}", number + 1, said.trim()));
            }
            sleep(LOOK).await;
        }
        Err(format!("node {} does not listen", number + 1))
    }

    /// Waits until the route `/readyz` of a coordinator reports that it is ready.
    pub async fn wait_until_ready(&mut self, number: usize) -> Result<()> {
        self.wait_until_it_answers(number).await?;
        let began = Instant::now();
        let mut last = String::new();
        while began.elapsed() < PATIENCE {
            match http::get(self.port(number), "/readyz", "*/*").await {
                Ok(answer) if answer.split(' ').nth(1) == Some("200") => return Ok(()),
                Ok(answer) => last = answer,
                Err(error) => last = error.to_string(),
            }
            sleep(LOOK).await;
        }
        Err(format!("node {} does not get ready: {last}", number + 1))
    }
}
