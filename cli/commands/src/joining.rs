//! Joins a machine to a cluster with a join token, and renews its certificate.

use std::path::Path;
use std::time::Duration;

use tenon_agent::Coordinators;
use tenon_client::{Access, Client, Options};
use tenon_engine::Time;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    AddMemberRequest, JoinRequest, JoinResponse, RenewRequest, WhoAmIRequest,
};
use tenon_trust::{
    Certificate, Identity, SharedIdentity, SigningRequest, Subject, Token, TokenKind, files,
};

use crate::codes;

/// The delay before retrying a failed request to join the cluster. Certificate renewals wait up
/// to 30 times as long.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of the request that shows whether the cluster still accepts a certificate.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The hint for users whose agent has an expired or revoked certificate.
const REJOIN_HINT: &str = "create a new token with `tenon tokens join`, and start the agent with --join TOKEN \
                          (TENON_AGENT_JOIN)";
/// How often the agent checks whether its certificate needs renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// The certificate with which an agent authenticates itself.
pub struct AgentIdentity {
    /// The certificate and its private key.
    pub identity: SharedIdentity,
    /// Whether the agent has just joined the cluster to get this certificate.
    pub is_new: bool,
}

/// Returns the certificate with which an agent authenticates itself.
///
/// If the agent has no valid certificate, it joins the cluster with the join token and gets a new
/// one. Returns `None` if the agent has neither a certificate nor a token.
pub async fn join_as_agent(
    dir: &Path,
    name: &str,
    servers: &[String],
    token: Option<&str>,
) -> Result<Option<AgentIdentity>, Failure> {
    let stored = files::read(dir).map_err(|error| {
        Failure::from(error).hint(format!(
            "remove {}, and start the agent with --join and a new token of `tenon tokens join --agent {name}`",
            dir.display()
        ))
    })?;
    let mut unusable = None;
    if let Some(identity) = stored {
        let subject = &identity.certificate().subject;
        if *subject != Subject::Agent(name.to_owned()) {
            let message = format!(
                "{} contains the certificate of {subject}, not of this agent",
                dir.display()
            );
            return Err(Failure::new(Exit::Usage, message)
                .hint("use the name with which the agent has joined, or another --data-dir"));
        }
        let until = identity.certificate().until;
        let identity = SharedIdentity::new(identity);
        let why = match (until <= terminal::now().0, token) {
            (true, _) => format!("the certificate of agent {name} expired at {}", Time(until)),
            (false, None) => return Ok(Some(AgentIdentity { identity, is_new: false })),
            (false, Some(token)) => {
                check_cluster(dir, name, servers, &identity, token).await?;
                if !is_revoked(servers, &identity).await {
                    return Ok(Some(AgentIdentity { identity, is_new: false }));
                }
                format!("the certificate of agent {name} was revoked")
            }
        };
        if token.is_none() {
            let message = format!("{why}: the agent must join again");
            return Err(Failure::new(Exit::Environment, message)
                .code(codes::DENIED_CERTIFICATE_EXPIRED)
                .hint(REJOIN_HINT));
        }
        terminal::note(&format!("{why}: joining again"));
        unusable = Some(why);
    }
    let Some(token) = token else { return Ok(None) };
    Subject::check_agent(name)?;
    let asked = JoinRequest { agent: name.to_owned(), ..JoinRequest::default() };
    let (identity, _) = join(servers, token, asked).await.map_err(|failure| match unusable {
        Some(why) => {
            let message = format!("{why}, and joining again failed: {}", failure.message);
            let failure = Failure { message, ..failure };
            // The cluster's hint is more specific, for example if a pool is full.
            if failure.hint.is_some() { failure } else { failure.hint(REJOIN_HINT) }
        }
        None => failure,
    })?;
    files::write(dir, &identity)?;
    terminal::note(&format!("joined the cluster as agent {name}"));
    Ok(Some(AgentIdentity { identity: SharedIdentity::new(identity), is_new: true }))
}

/// Fails if the certificate of the agent and the join token belong to different clusters.
async fn check_cluster(
    dir: &Path,
    name: &str,
    servers: &[String],
    identity: &SharedIdentity,
    token: &str,
) -> Result<(), Failure> {
    let Ok(token) = Token::parse(TokenKind::Join, token) else { return Ok(()) };
    if Certificate::fingerprint_of(identity.current().authority_pem())? == token.authority {
        return Ok(());
    }
    let access = Access::of_newcomer(&token);
    for server in servers {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, access.authority(server)).await;
        if matches!(answer, Ok(Ok(Some(_)))) {
            let message = format!(
                "agent {name} already belongs to a different cluster than the join token: its certificate is in {}",
                dir.display()
            );
            return Err(Failure::new(Exit::Usage, message).hint(
                "use --data-dir or --name to give the agent of this cluster its own directory",
            ));
        }
    }
    Ok(())
}

/// Returns whether the cluster rejects a certificate because it was revoked. Returns false if the
/// cluster does not respond.
async fn is_revoked(servers: &[String], identity: &SharedIdentity) -> bool {
    let options = Options { access: Access::of_machine(identity.clone()), ..Options::default() };
    let asked = async { Client::new(servers, options)?.who_am_i(WhoAmIRequest {}).await };
    let Ok(Err(tenon_client::Error::Refused(refusal))) =
        tokio::time::timeout(REQUEST_TIMEOUT, asked).await
    else {
        return false;
    };
    [codes::DENIED_REVOKED, codes::DENIED_CERTIFICATE].contains(&refusal.code.as_str())
}

/// Gets a certificate for a new coordinator from the cluster, with a join token. Stores the
/// certificate, and returns the response of the cluster.
pub async fn join_as_coordinator(
    dir: &Path,
    url: &str,
    servers: &[String],
    token: &str,
) -> Result<JoinResponse, Failure> {
    let asked = JoinRequest { url: url.to_owned(), ..JoinRequest::default() };
    let (identity, joined) = join(servers, token, asked).await?;
    files::write(dir, &identity)?;
    terminal::note(&format!("joined the cluster as node {}", joined.node));
    Ok(joined)
}

async fn join(
    servers: &[String],
    token: &str,
    asked: JoinRequest,
) -> Result<(Identity, JoinResponse), Failure> {
    let token = Token::parse(TokenKind::Join, token)?;
    let own = SigningRequest::new()?;
    let options = Options { access: Access::of_newcomer(&token), ..Options::default() };
    let client = Client::new(servers, options)?;
    let (token, certificate_request) = (token.reveal(), own.request);
    let joined = client.join(JoinRequest { token, certificate_request, ..asked }).await?;
    let identity = Identity::new(&joined.authority, &joined.certificate, &own.key)?;
    Ok((identity, joined))
}

/// Renews the certificate of an agent whenever two thirds of its lifetime have passed. Runs until
/// the process ends.
pub async fn renew_certificates(
    dir: &Path,
    coordinators: &Coordinators,
    identity: &SharedIdentity,
) {
    loop {
        let left = identity.current().certificate().renew_at() - terminal::now().0;
        if left > 0 {
            let left = Duration::from_millis(u64::try_from(left).unwrap_or(0));
            tokio::time::sleep(left.min(CHECK_INTERVAL)).await;
            continue;
        }
        if let Err(failure) = renew_once(dir, &coordinators.urls(), identity).await {
            terminal::note(&format!("cannot renew the certificate: {}", failure.message));
            // A short-lived certificate must not expire during the delay.
            let left = identity.current().certificate().until - terminal::now().0;
            let delay = u64::try_from(left / 4).map_or(Duration::MAX, Duration::from_millis);
            tokio::time::sleep(delay.clamp(RETRY_INTERVAL, RETRY_INTERVAL * 30)).await;
        }
    }
}

async fn renew_once(
    dir: &Path,
    servers: &[String],
    identity: &SharedIdentity,
) -> Result<(), Failure> {
    let options = Options { access: Access::of_machine(identity.clone()), ..Options::default() };
    let client = Client::new(servers, options)?;
    let own = SigningRequest::new()?;
    let certificate_request = own.request;
    let renewed = client.renew(RenewRequest { certificate_request }).await?;
    let authority = identity.current().authority_pem().to_owned();
    let renewed = Identity::new(&authority, &renewed.certificate, &own.key)?;
    files::write(dir, &renewed)?;
    identity.replace(renewed);
    Ok(())
}

/// Asks the cluster to add this coordinator as a member, and repeats the request until it succeeds.
/// The coordinator needs a certificate of the cluster for this.
pub async fn become_member(servers: &[String], identity: &SharedIdentity, url: &str, name: &str) {
    let mut told = false;
    loop {
        let options =
            Options { access: Access::of_machine(identity.clone()), ..Options::default() };
        let request =
            AddMemberRequest { url: url.to_owned(), name: name.to_owned(), learner: false };
        let added = async { Client::new(servers, options)?.add(request).await };
        match added.await {
            Ok(_) => return,
            Err(error) if !std::mem::replace(&mut told, true) => {
                let hint = error.hint().map(|hint| format!(" ({hint})")).unwrap_or_default();
                terminal::note(&format!(
                    "this coordinator is not a member of the cluster yet: {error}{hint}; retrying"
                ));
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
