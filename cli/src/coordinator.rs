//! The command `tenon coordinator`: starts a coordinator and serves requests until a signal or a
//! fatal error.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tenon_client::connect::urls;
use tenon_commands::args::CoordinatorArgs;
use tenon_commands::remote::needs_cluster;
use tenon_commands::{joining, log, notify, secrets_key};
use tenon_git::{GitService, GitState};
use tenon_input::references::resolver_options::{CredentialSources, login, settings};
use tenon_node::references::ReferenceSettings;
use tenon_node::{ClusterChange, Handle, Node, Readiness, TLS_DIR, certificate_hosts};
use tenon_process::exit::{Exit, Failure};
use tenon_process::{machine, signals, terminal};
use tenon_reporter::otlp::{
    Destination, ExportError, LineExporter, MetricsExporter, Signal, SpanExporter,
};
use tenon_server::{Limits, ServerOptions, check_address, serve};
use tenon_signin::SignIn;
use tenon_trust::{PublicCertificate, SharedIdentity};
use tenon_webclient::AllowedHosts;
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster_init;
use crate::lost_data::{check_address_is_unused, check_can_be_added};
use crate::options::{advertised_url, node_options};
use crate::owner::find_foreign_files;
use crate::preflight::{check_complete, check_join};

/// Timeout for cluster creation and for obtaining this coordinator's certificate at startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check whether this coordinator's certificates are due for renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);
/// How often to poll at startup until the coordinator is ready to serve requests.
const READINESS_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for transferring the leadership to another coordinator at shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an idle thread for blocking work stays alive. Each new job goes to the thread that has
/// been idle longest, and each thread keeps some memory from its last job. With a long timeout, a few
/// large jobs per second would keep hundreds of threads and their memory alive.
const IDLE_THREAD_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs `tenon coordinator`.
///
/// Whether a cluster uses TLS and tokens is decided when it is created. Later starts of the
/// coordinator read this decision from the data directory.
pub fn coordinator(
    args: &CoordinatorArgs,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    log::start_logging(args.log);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime =
        runtime.enable_all().thread_keep_alive(IDLE_THREAD_TIMEOUT).build().map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot start the threads: {error}"))
        })?;
    let data_dir = args.data_dir.clone().unwrap_or_else(|| state_dir.join("coordinator"));
    let data_dir = std::path::absolute(&data_dir).unwrap_or(data_dir);
    check_complete(&data_dir)?;
    let is_new = !data_dir.join("node.json").exists();
    let has_certificate = data_dir.join(TLS_DIR).join("own.key").exists();
    // A coordinator whose certificate is missing, for example after a restore, issues itself a new
    // one. Its audit log shows that the cluster uses TLS.
    let has_authority = data_dir.join(TLS_DIR).exists() || data_dir.join("audit").exists();
    let is_secured = has_certificate || !is_new && has_authority;
    let joins_cluster = args.join.is_some() && is_new && !has_certificate;
    if let Some(token) = args.join.as_deref().filter(|_| !joins_cluster) {
        check_join(&data_dir, token)?;
    }
    let creates_cluster = args.bootstrap && is_new;
    if is_new && !has_certificate && !joins_cluster && !creates_cluster {
        check_can_be_added(args, &data_dir)?;
    }
    let secured = is_secured || joins_cluster || args.tls;
    let listener = runtime.block_on(listen(args, secured || creates_cluster))?;
    let address = listener.local_addr().map_err(|error| cannot_listen(&args.listen, &error))?;
    let secured = secured || creates_cluster && !args.insecure && !address.ip().is_loopback();
    if is_secured && args.insecure {
        let message = "--insecure: this coordinator belongs to a cluster with TLS and tokens";
        return Err(Failure::new(Exit::Usage, message).hint("start it without --insecure"));
    }
    let sign_in = read_sign_in_config(args, secured)?;
    let url = advertised_url(args, address, secured)?;
    if creates_cluster {
        runtime.block_on(check_address_is_unused(args, &data_dir, &listener, &url))?;
    }
    let mut options = node_options(args, &data_dir, &url)?;
    let servers = server.map(|server| urls(&[server])).transpose()?;
    if joins_cluster {
        let servers = servers.as_deref().ok_or_else(|| needs_cluster("coordinator --join"))?;
        let token = args.join.as_deref().unwrap_or_default();
        let dir = data_dir.join(TLS_DIR);
        let joined =
            runtime.block_on(joining::join_as_coordinator(&dir, &options.url, servers, token))?;
        options.key = Some(secrets_key::store_received_key(
            &joined.secrets_key,
            options.key,
            args,
            &data_dir,
        )?);
    }
    let explain = |failure: Failure| match find_foreign_files(&data_dir) {
        Some(hint) => failure.hint(hint),
        None => failure,
    };
    runtime.block_on(Node::check_for_copy(&options)).map_err(|it| explain(it.into()))?;
    let git = GitState::default();
    let node = Node::start(options, Arc::new(git.clone()), runtime.handle().clone())
        .map_err(|it| explain(it.into()))?;
    let git = git.connect(node.handle().as_cluster());
    let startup = Startup {
        args,
        data_dir: &data_dir,
        is_secured: is_secured || joins_cluster,
        creates_secured_cluster: creates_cluster && secured,
        servers,
        sign_in,
    };
    let result = runtime.block_on(serve_until_stopped(&startup, &node, git, listener, &url));
    // `stop` can also fail, because it writes unsaved data. If both steps fail, the first error is
    // returned, because it has caused the second one.
    let stopped = node.stop().map_err(Failure::from);
    result.and_then(|exit| stopped.map(|()| exit))
}

/// The command-line arguments and cluster security settings used during coordinator startup.
struct Startup<'a> {
    args: &'a CoordinatorArgs,
    data_dir: &'a Path,
    /// Whether the cluster uses TLS and tokens.
    is_secured: bool,
    /// Whether the coordinator creates a new cluster with TLS and tokens.
    creates_secured_cluster: bool,
    servers: Option<Vec<String>>,
    sign_in: Option<Arc<SignIn>>,
}

async fn listen(args: &CoordinatorArgs, secured: bool) -> Result<TcpListener, Failure> {
    let addresses = tokio::net::lookup_host(&args.listen)
        .await
        .map_err(|error| cannot_listen(&args.listen, &error))?;
    for address in addresses {
        check_address(address, args.insecure || secured)?;
    }
    TcpListener::bind(&args.listen).await.map_err(|error| cannot_listen(&args.listen, &error))
}

fn cannot_listen(place: &str, error: &std::io::Error) -> Failure {
    let failure = Failure::new(Exit::Environment, format!("cannot listen on {place}: {error}"));
    match error.kind() {
        std::io::ErrorKind::AddrInUse => failure
            .hint("another process uses this address; choose another one with --listen HOST:PORT"),
        _ => failure.hint("choose another address with --listen HOST:PORT"),
    }
}

/// Serves requests until a signal arrives or the coordinator fails.
async fn serve_until_stopped(
    startup: &Startup<'_>,
    node: &Node,
    git: GitService,
    listener: TcpListener,
    url: &str,
) -> Result<Exit, Failure> {
    let mut terminate = signals::listen(SignalKind::terminate())?;
    let mut interrupt = signals::listen(SignalKind::interrupt())?;
    let handle = node.handle();
    let Startup { args, data_dir, .. } = *startup;
    if startup.creates_secured_cluster {
        cluster_init::create_cluster_with_token_file(&handle, data_dir).await?;
    } else if args.bootstrap && handle.member().is_none() {
        let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;
        let change = ClusterChange::Init { peers: Vec::new() };
        handle.change_cluster(change, deadline).await?;
    }
    check_secrets_key(startup, &handle)?;
    let identity = match startup.is_secured {
        true => Some(wait_for_identity(&handle).await?),
        false => handle.ensure_identity()?,
    };
    if handle.member().is_none() && identity.is_none() {
        terminal::note(
            "this coordinator does not belong to a cluster yet; create one with `tenon cluster init`",
        );
    }
    handle.run_builtin_tasks(AllowedHosts::Only(args.allow_wait_host.clone()));
    handle.set_reference_settings(reference_settings(args)?);
    let mut tasks = JoinSet::new();
    if identity.is_some() {
        tasks.spawn(handle.clone().process_admin_resets());
    }
    tasks.spawn(handle.clone().measure_machine());
    tasks.spawn(handle.clone().write_member_record());
    tasks.spawn(git.clone().process_repository_events());
    tasks.spawn(git.clone().process_listener_deliveries());
    tasks.spawn(git.clone().start_scheduled_runs());
    let backend = args.otlp_endpoint.as_deref();
    if let Some(exporter) = create_exporter(Signal::Traces, backend, SpanExporter::new)? {
        tasks.spawn(handle.clone().export_traces(exporter));
    }
    if let Some(exporter) = create_exporter(Signal::Logs, backend, LineExporter::new)? {
        tasks.spawn(handle.clone().export_logs(exporter));
    }
    if let Some(exporter) = create_exporter(Signal::Metrics, backend, MetricsExporter::new)? {
        tasks.spawn(handle.clone().export_metrics(exporter));
    }
    tasks.spawn(handle.clone().send_to_sinks(AllowedHosts::Only(args.allow_sink_host.clone())));
    let shutdown = CancellationToken::new();
    let usual = Limits::default();
    let mut limits = Limits {
        connections: usual.connections.min(machine::raise_open_file_limit() * 3 / 4),
        ..usual
    };
    if let Some(seconds) = args.agent_certificate_seconds {
        limits.agent_certificate_validity = Duration::from_secs(seconds);
    }
    let audit = match &identity {
        Some(_) => Some(handle.audit()?),
        None => None,
    };
    let web_certificate = read_web_certificate(args, identity.is_some())?;
    let mut names = args.host_name.clone();
    names.push(machine::name());
    names.extend(certificate_hosts(url)?);
    let options = ServerOptions {
        insecure: args.insecure,
        identity: identity.clone(),
        public: web_certificate.clone(),
        sign_in: startup.sign_in.clone(),
        audit,
        names,
        trusted_proxies: args.trusted_proxy.clone(),
        limits,
        ..ServerOptions::default()
    };
    #[cfg(feature = "web")]
    let options = match args.no_web {
        true => options,
        false => ServerOptions { pages: tenon_web::router(args.web_dir.clone()), ..options },
    };
    let serving = serve(handle.clone(), git, listener, options, shutdown.clone());
    tokio::pin!(serving);
    let background = join_and_renew_certificates(startup, &handle, identity, web_certificate, url);
    tokio::pin!(background);
    // `tenon dev up` and other programs wait for this line, and read the address from it.
    terminal::print(&format!("listening on {url}\n"))?;
    notify::ready();
    tokio::select! {
        served = &mut serving => return served.map(|()| Exit::Success).map_err(Failure::from),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        // `Node::stop` returns the error that ended the coordinator.
        () = wait_for_failure(&handle) => return Ok(Exit::Environment),
        () = &mut background => {}
        failure = check_key_when_ready(startup, &handle) => return Err(failure),
    }
    terminal::note("stopping");
    // The coordinator still serves requests during the transfer, so that clients get no errors.
    if handle.status().await.role == "leader" {
        let deadline = tokio::time::Instant::now() + TRANSFER_TIMEOUT;
        let change = ClusterChange::Transfer { to: String::new() };
        // The transfer fails if there is no other coordinator. The shutdown continues.
        let _ = handle.change_cluster(change, deadline).await;
    }
    shutdown.cancel();
    serving.await.map(|()| Exit::Success).map_err(Failure::from)
}

/// Creates the exporter that sends traces, logs or metrics to an OpenTelemetry backend. Returns
/// `None` if no backend is configured for this kind of data.
fn create_exporter<E>(
    signal: Signal,
    address: Option<&str>,
    make: fn(Destination) -> Result<E, ExportError>,
) -> Result<Option<E>, Failure> {
    let failed = |error: ExportError| {
        Failure::new(Exit::Usage, error)
            .hint("specify a URL such as --otlp-endpoint http://HOST:4317")
    };
    let destination = Destination::find(signal, address).map_err(failed)?;
    destination.map(make).transpose().map_err(failed)
}

/// Loads the TLS certificate for browser connections from `--web-certificate` and `--web-key`.
/// Returns `None` if these flags are not set, in which case the cluster's certificate is used.
fn read_web_certificate(
    args: &CoordinatorArgs,
    has_tls: bool,
) -> Result<Option<Arc<PublicCertificate>>, Failure> {
    let (Some(certificate), Some(key)) = (&args.web_certificate, &args.web_key) else {
        return Ok(None);
    };
    if !has_tls {
        let message =
            "--web-certificate requires TLS, which the cluster of this coordinator does not use";
        return Err(Failure::new(Exit::Usage, message)
            .hint("TLS can only be enabled for a new cluster: --bootstrap --tls"));
    }
    let read = PublicCertificate::open(certificate, key);
    read.map(|read| Some(Arc::new(read))).map_err(|error| Failure::new(Exit::Usage, error))
}

/// Loads the file of `--sign-in-config`. Returns `None` if the option is not set.
fn read_sign_in_config(
    args: &CoordinatorArgs,
    has_tls: bool,
) -> Result<Option<Arc<SignIn>>, Failure> {
    let Some(path) = &args.sign_in_config else { return Ok(None) };
    if !has_tls {
        let message =
            "--sign-in-config requires TLS, which the cluster of this coordinator does not use";
        return Err(Failure::new(Exit::Usage, message)
            .hint("TLS can only be enabled for a new cluster: --bootstrap --tls"));
    }
    let config = SignIn::load(path).map_err(|it| Failure::new(Exit::Usage, &it).hint(it.hint()))?;
    Ok(Some(Arc::new(config)))
}

/// Adds this coordinator to the cluster's members after it has joined with a token. Then keeps
/// renewing its certificates until the process exits.
async fn join_and_renew_certificates(
    startup: &Startup<'_>,
    handle: &Handle,
    own: Option<SharedIdentity>,
    public: Option<Arc<PublicCertificate>>,
    url: &str,
) {
    let Some(own) = own else { return std::future::pending().await };
    if handle.member().is_none()
        && let Some(servers) = &startup.servers
    {
        joining::become_member(servers, &own, url, &handle.options().name).await;
    }
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if let Err(error) = handle.ensure_identity() {
            terminal::note(&format!("cannot renew the certificate of this coordinator: {error}"));
        }
        if let Some(Err(error)) = public.as_ref().map(|public| public.renew()) {
            terminal::note(&format!(
                "cannot read --web-certificate again, so the previous certificate stays in use: {error}"
            ));
        }
    }
}

/// Returns this coordinator's TLS certificate, waiting up to [`STARTUP_TIMEOUT`] for it.
///
/// If the certificate is missing, the coordinator issues itself a new one. To do so, it must first
/// read the certificate authority from its log.
async fn wait_for_identity(handle: &Handle) -> Result<SharedIdentity, Failure> {
    let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;
    loop {
        if let Some(identity) = handle.ensure_identity()? {
            return Ok(identity);
        }
        if tokio::time::Instant::now() >= deadline {
            let dir = handle.options().data_dir.join(TLS_DIR);
            let message = format!(
                "this coordinator has no certificate in {}, and cannot issue itself a new one",
                dir.display()
            );
            return Err(Failure::new(Exit::Environment, message).hint(
                "remove it from the cluster, delete the content of its data directory, and start it with --join and a \
                 new token of `tenon tokens join --node`",
            ));
        }
        tokio::time::sleep(READINESS_INTERVAL).await;
    }
}

fn check_secrets_key(startup: &Startup<'_>, handle: &Handle) -> Result<(), Failure> {
    let key = handle.options().key.as_ref();
    handle
        .check_secrets_key()
        .map_err(|_| secrets_key::wrong_key(startup.args, startup.data_dir, key))
}

/// Verifies that the secrets key can decrypt the cluster's data once the coordinator is ready. This
/// function returns only if the key is wrong.
///
/// If the key is correct, its fingerprint is stored so that the next start detects a wrong key
/// immediately. This coordinator's URL is also announced to the other coordinators.
async fn check_key_when_ready(startup: &Startup<'_>, handle: &Handle) -> Failure {
    while handle.readiness() != Readiness::Ready {
        tokio::time::sleep(READINESS_INTERVAL).await;
    }
    if let Err(failure) = check_secrets_key(startup, handle) {
        return failure;
    }
    let fingerprint = handle.options().key.as_ref().map(|key| key.fingerprint());
    let stored =
        fingerprint.map_or(Ok(()), |it| secrets_key::store_fingerprint(startup.data_dir, &it));
    if let Err(error) = stored.and(handle.announce_url().await.map_err(Failure::from)) {
        terminal::note(&error.message);
    }
    std::future::pending().await
}

/// Waits until this coordinator can no longer take part in its cluster because of an error.
async fn wait_for_failure(handle: &Handle) {
    let mut became_member = handle.became_member();
    loop {
        if let Some(member) = handle.member() {
            let mut ended = member.ended.clone();
            // An error means that the threads of the member have ended, too.
            let _ = ended.wait_for(|ended| *ended).await;
            return;
        }
        if became_member.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Returns the settings for resolving the remote references of submitted runs.
fn reference_settings(args: &CoordinatorArgs) -> Result<ReferenceSettings, Failure> {
    if args.resolver_setting.iter().any(|setting| setting.starts_with("cluster.")) {
        terminal::note(
            "warning: the resolver settings cluster.* have no effect on a coordinator: a run can \
             use the stored Tasks of all namespaces that its token covers",
        );
    }
    Ok(ReferenceSettings {
        settings: settings(&args.resolver_setting)?,
        inside: args.allow_reference_host.clone(),
        login: Some(login(CredentialSources::RunOnly)),
    })
}
