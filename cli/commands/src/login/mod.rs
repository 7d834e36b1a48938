//! The commands `tenon login` and `tenon logout`.

mod default_cluster;
mod device_flow;

use std::path::Path;
use std::process::{Command, Stdio};

use tenon_client::connect::urls;
use tenon_client::{Access, Client, Options};
use tenon_process::exit::{Exit, Failure};
use tenon_process::{runtime, terminal};
use tenon_proto::control::v1::{RevokeTokenRequest, WhoAmIRequest};
use tenon_trust::{Token, TokenKind};

use crate::args::{LoginArgs, LogoutArgs};
use crate::grants::format_grants;
use crate::output::print_output;
use crate::remote::saved_tokens::{Credentials, SavedTokens, SavedTrust, saved_servers};
use crate::remote::{CONNECT_TIMEOUT, needs_cluster, read_authorities};
use crate::times::format_minute;
use device_flow::{PendingLogin, http_client};

pub use default_cluster::select_server;

/// Executes `tenon login`.
pub fn login(args: &LoginArgs, server: Option<&str>, ca: Option<&Path>) -> Result<Exit, Failure> {
    let servers = args.url.as_deref().or(server).ok_or_else(|| needs_cluster("login"))?;
    let urls = urls(&[servers])?;
    // A damaged file is reported before the person spends time in the browser.
    let previous = SavedTokens::read()?.get(&urls);
    let ca = read_authorities(ca)?.or_else(|| previous?.trust.authorities);
    runtime()?.block_on(async {
        let pending = begin_on_any(&urls, ca.as_deref()).await?;
        let trust = find_trust(&pending, ca).await?;
        let is_open = !args.no_browser && open_browser(pending.url.as_str());
        let action = if is_open {
            "if no browser opens, open this link"
        } else {
            "open this link on any device"
        };
        terminal::note(&format!("to sign in, {action}:\n\n    {}\n", pending.url));
        terminal::note(&format!("waiting for you to confirm the code {}", pending.code));
        let token = pending.wait().await?.reveal();
        SavedTokens::read()?.insert(&urls, &token, trust.clone())?;
        let access = Credentials { token: Some(token), trust }.to_access(None)?;
        let user = connect(&urls, access)?.who_am_i(WhoAmIRequest {}).await?;
        print_output(args.output, &user, || {
            let until = format_minute(user.expires_at.as_deref().unwrap_or_default());
            format!(
                "signed in as {} until {until} UTC\nroles: {}\n",
                user.name,
                format_grants(&user.grants)
            )
        })
    })?;
    if server != Some(servers) {
        terminal::note(&if server.is_none() && saved_servers()?.len() == 1 {
            format!(
                "commands that need a cluster now use this one; for `tenon run` and `tenon runs \
                 list` too: export TENON_SERVER={servers}"
            )
        } else {
            format!("to use this cluster: export TENON_SERVER={servers}")
        });
    }
    if std::env::var_os("TENON_TOKEN").is_some_and(|token| !token.is_empty()) {
        terminal::note(
            "TENON_TOKEN is set and overrides this login; remove it with `unset TENON_TOKEN`",
        );
    }
    Ok(Exit::Success)
}

/// Executes `tenon logout`. If the cluster is unreachable, the token stays saved, so that a later
/// attempt can still revoke it.
pub fn logout(args: &LogoutArgs, server: Option<&str>, ca: Option<&Path>) -> Result<Exit, Failure> {
    let servers = args.url.as_deref().or(server).ok_or_else(|| needs_cluster("logout"))?;
    let urls = urls(&[servers])?;
    let Some(Credentials { token: Some(token), trust }) = SavedTokens::read()?.get(&urls) else {
        terminal::note(&format!("you are not signed in to {servers}"));
        return Ok(Exit::Success);
    };
    if let Ok(Token { id, .. }) = Token::parse(TokenKind::Api, &token) {
        let credentials = Credentials { token: Some(token.clone()), trust };
        let access = credentials.to_access(read_authorities(ca)?)?;
        runtime()?.block_on(async {
            match connect(&urls, access)?.revoke_personal_token(RevokeTokenRequest { id }).await {
                Err(error) if !error.code().starts_with("unauthenticated/") => {
                    Err(Failure::from(error))
                }
                _ => Ok(()),
            }
        })?;
    }
    SavedTokens::read()?.remove(&token)?;
    terminal::note(&format!("signed out of {servers}"));
    Ok(Exit::Success)
}

/// Starts a login on the first coordinator that accepts it. Returns the last error if none does.
async fn begin_on_any(urls: &[String], ca: Option<&str>) -> Result<PendingLogin, Failure> {
    let client = http_client(ca)?;
    let mut result = Err(needs_cluster("login"));
    for url in urls {
        result = PendingLogin::begin(&client, url).await;
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Returns the trust that later commands need in order to reach the server of a login. The
/// machine's CAs are only included if the cluster's CA and `authorities` are not enough.
async fn find_trust(
    pending: &PendingLogin,
    authorities: Option<String>,
) -> Result<SavedTrust, Failure> {
    let access = Access::of_user(Some(&pending.token.reveal()), authorities.as_deref())?;
    let reverse_proxy = match tenon_client::ready(&pending.server, &access).await {
        Ok(_) => None,
        Err(error) if error.is_unverified() => Some(pending.server.clone()),
        Err(error) => return Err(error.into()),
    };
    Ok(SavedTrust { authorities, reverse_proxy })
}

/// Creates a client that uses `access` instead of the credentials of this process.
fn connect(urls: &[String], access: Access) -> Result<Client, Failure> {
    Ok(Client::new(urls, Options { access, patience: CONNECT_TIMEOUT, ..Options::default() })?)
}

/// Opens a URL with the program in `BROWSER`, or with the desktop's default browser. Returns false
/// if there is no such program, for example in an SSH session.
fn open_browser(url: &str) -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_desktop = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).is_some();
    let Some(program) = variable("BROWSER").or_else(|| has_desktop.then(|| "xdg-open".into()))
    else {
        return false;
    };
    Command::new(program)
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .is_ok()
}
