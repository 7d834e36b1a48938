//! The check of `tenon doctor` that tests the connection to each coordinator, with its proxy.

use std::time::Duration;

use futures_util::future::join_all;
use tenon_client::Error;
use tenon_client::connect::urls;
use tenon_client::proxy::{Proxy, ProxySettings};
use tenon_process::exit::Failure;
use tenon_process::runtime;
use tenon_task::doctor::Check;

use super::access;

/// Timeout for testing the connection to one coordinator.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Tests the connection to each coordinator in `servers`, which is the value of `--server`.
pub fn check_connections(servers: Option<&str>) -> Result<Vec<Check>, Failure> {
    let Some(servers) = servers else { return Ok(Vec::new()) };
    let urls = urls(&[servers])?;
    Ok(runtime()?.block_on(join_all(urls.iter().map(|url| check_connection(url)))))
}

async fn check_connection(url: &str) -> Check {
    let result = tokio::time::timeout(CHECK_TIMEOUT, test_path(url)).await.unwrap_or_else(|_| {
        let message = format!("no response within {} s", CHECK_TIMEOUT.as_secs());
        Err(Error::Unreachable { url: url.to_owned(), message })
    });
    let (ok, detail, hint) = match result {
        Ok(detail) => (true, detail, String::new()),
        Err(error) => {
            let hint = error.hint().unwrap_or_default().to_owned();
            (false, format!("{error} [{}]", error.code()), hint)
        }
    };
    Check { name: "coordinator", ok, required: false, detail, hint }
}

/// Connects to a coordinator, and describes the path of the connection.
async fn test_path(url: &str) -> Result<String, Error> {
    let proxy = ProxySettings::current().proxy_for(url)?;
    let describe = |proxy: &Proxy| format!("through the proxy {proxy}");
    let path = proxy.as_ref().map_or_else(|| "without a proxy".to_owned(), describe);
    // Without a token or a CA certificate, TLS cannot be verified, but the tunnel can be tested.
    if let Some(proxy) = &proxy {
        proxy.open_tunnel().await.map_err(|error| Error::Proxy { url: url.to_owned(), error })?;
    }
    match tenon_client::ready(url, &access()).await {
        Ok((_, state)) => Ok(format!("{url} responds {path}, and {state}")),
        Err(Error::Server { reason, .. }) if proxy.is_some() && url.starts_with("https://") => {
            Ok(format!("{url} is reachable {path}; to test TLS too, {reason}"))
        }
        Err(error) => Err(error),
    }
}
