//! The HTTP requests of `tenon login`. They do not use gRPC, because a client without a token must
//! verify the coordinator as a browser does: with the system's CA certificates, or with `--ca`.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tenon_process::exit::{Exit, Failure};
use tenon_process::machine;
use tenon_proto::control::v1::{
    BeginLoginRequest, BeginLoginResponse, Error as ApiError, LoginStatus,
};
use tenon_trust::{Certificate, Fingerprint, LOGIN_TIMEOUT_MS, Token, TokenKind};
use tenon_webclient::{Client, Options, Request, Url};
use tokio::time::{Instant, sleep};

use crate::codes;

/// The interval between requests for the status of a login.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A login that waits for confirmation in a browser.
pub struct PendingLogin {
    client: Client,
    /// The URL at which the login was started.
    pub server: String,
    /// The token that becomes valid after the confirmation.
    pub token: Token,
    /// The code that the confirmation page shows.
    pub code: String,
    /// The URL of the confirmation page.
    pub url: Url,
}

/// Creates an HTTP client that also trusts the CA certificates in the PEM text `ca`.
pub fn http_client(ca: Option<&str>) -> Result<Client, Failure> {
    let authorities = ca.map(|pem| pem.as_bytes().to_vec()).into_iter().collect();
    Client::new(&Options { authorities, ..Options::default() })
        .map_err(|error| Failure::new(Exit::Usage, format!("--ca: {error}")))
}

impl PendingLogin {
    /// Asks a coordinator to start a login. The secret of the new token stays on this machine.
    pub async fn begin(client: &Client, server: &str) -> Result<PendingLogin, Failure> {
        let internal = |error: tenon_trust::Error| Failure::new(Exit::Internal, error);
        // The response provides the token's ID and the fingerprint of the cluster.
        let secret = Token::random(TokenKind::Api, Fingerprint::of(&[])).map_err(internal)?.secret;
        let body = BeginLoginRequest { secret_hash: secret.hash(), host: machine::name() };
        let request = Request::post(
            parse_url(&format!("{server}/v1/logins"))?,
            tenon_process::terminal::to_json(&body)?,
        );
        let response: BeginLoginResponse =
            send(client, request.header("content-type", "application/json")).await?;
        let authority = Certificate::fingerprint_of(&response.authority).map_err(internal)?;
        Ok(PendingLogin {
            client: client.clone(),
            server: server.to_owned(),
            token: Token { kind: TokenKind::Api, id: response.token_id, secret, authority },
            code: response.code.escape_debug().to_string(),
            url: parse_url(&response.url)?,
        })
    }

    /// Waits until a person confirms the login, and returns the token. Failed requests are retried
    /// until the login expires.
    pub async fn wait(self) -> Result<Token, Failure> {
        let url = parse_url(&format!("{}/v1/login-status/{}", self.server, self.token.id))?;
        let deadline = Instant::now() + Duration::from_millis(LOGIN_TIMEOUT_MS.unsigned_abs());
        loop {
            sleep(POLL_INTERVAL).await;
            match send::<LoginStatus>(&self.client, Request::get(url.clone())).await {
                Ok(status) if status.state == "confirmed" => return Ok(self.token),
                Ok(status) if status.state == "ended" => {
                    let message =
                        "the sign-in was rejected, or was not confirmed within ten minutes";
                    return Err(Failure::new(Exit::Environment, message)
                        .code(codes::DENIED_LOGIN)
                        .hint("run `tenon login` again"));
                }
                Err(failure) if Instant::now() >= deadline => return Err(failure),
                Ok(_) | Err(_) => {}
            }
        }
    }
}

fn parse_url(text: &str) -> Result<Url, Failure> {
    Url::parse(text).ok().filter(|url| url.scheme() == "https").ok_or_else(|| {
        Failure::new(
            Exit::Usage,
            format!("cannot sign in at {text:?}, because it is not an https:// URL"),
        )
        .hint("use the https:// URL of the cluster; a cluster without TLS needs no sign-in")
    })
}

async fn send<T: DeserializeOwned>(client: &Client, request: Request) -> Result<T, Failure> {
    let server = tenon_webclient::server_of(&request.url);
    let response = client.send(request).await.map_err(|error| {
        Failure::new(Exit::Environment, error)
            .hint("check the URL; if this machine does not trust the server's certificate, pass the certificate of its CA with --ca")
    })?;
    let unexpected = || {
        let message = format!(
            "{server} does not support `tenon login`: it responded with status {}",
            response.status
        );
        Failure::new(Exit::Environment, message).hint(match response.status {
            502..=504 => "check that the reverse proxy can reach a coordinator",
            _ => "check the URL, or use an API token",
        })
    };
    if response.is_success() {
        return serde_json::from_slice(&response.body).map_err(|_| unexpected());
    }
    match serde_json::from_slice::<ApiError>(&response.body) {
        Ok(error) if !["", codes::NOT_FOUND_PATH].contains(&&*error.code) => {
            Err(tenon_client::Error::Refused(Box::new(error)).into())
        }
        _ => Err(unexpected()),
    }
}
