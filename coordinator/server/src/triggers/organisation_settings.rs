//! Checks and applies the settings in a request that adds or changes a connection.

use std::collections::BTreeSet;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Connection, Forge, SelectionRule, is_same_server};
use tenon_limits::Limit;
use tenon_proto::control::v1::{AddConnectionRequest, AddRepositoryRequest};
use tenon_query::fields;

use super::connection::check_token;
use super::repositories::check_url;
use super::repository_settings::{self, check_credentials_are_own};

const MAX_PATTERNS: Limit = Limit::count("each list of a connection", 1_000, "patterns");
const MAX_PATTERN_BYTES: Limit = Limit::bytes("a pattern", 255);

pub(super) fn invalid(field: &str, message: impl Into<String>) -> Fault {
    Fault::new(codes::INVALID_CONNECTION, message).field(field)
}

/// Returns a connection with the settings of a request. Omitted settings keep their values.
pub(super) fn apply_settings(
    previous: &Connection,
    request: &AddConnectionRequest,
) -> Result<Connection> {
    let mut connection = Connection { revision: previous.revision + 1, ..previous.clone() };
    apply_address(&mut connection, request)?;
    // The name is the default namespace.
    if fields::namespace(&connection.name).is_err() {
        let message = format!("{:?} is not a valid name for a connection", connection.name);
        return Err(invalid("name", message)
            .hint("choose one with --name: up to 63 lower-case letters, digits and dashes"));
    }
    apply_access(&mut connection, previous, request)?;
    apply_run_token(&mut connection, previous, request)?;
    if !request.namespace.is_empty() {
        fields::namespace(&request.namespace)?.clone_into(&mut connection.namespace);
    } else if connection.namespace.is_empty() {
        connection.namespace.clone_from(&connection.name);
    }
    if !request.select.is_empty() {
        check_count(request.select.len(), "select")?;
        connection.rules =
            request.select.iter().map(|rule| parse_rule(rule)).collect::<Result<_>>()?;
    } else if connection.rules.is_empty() {
        connection.rules = vec![parse_rule("*")?];
    }
    change_patterns(&mut connection.excluded, &request.exclude, &request.unexclude, "exclude")?;
    change_patterns(&mut connection.shared, &request.share, &request.unshare, "share")?;
    let paths = connection.shared_paths.iter();
    let still_shared = paths.filter(|path| connection.shares(&connection.repository_url(path)));
    connection.shared_paths = still_shared.cloned().collect();
    Ok(connection)
}

fn apply_address(connection: &mut Connection, request: &AddConnectionRequest) -> Result<()> {
    if request.url.is_empty() && !connection.url.is_empty() {
        return Ok(());
    }
    let url = remove_page_prefix(check_url(&request.url)?);
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    if !rest.is_some_and(|rest| rest.contains('/') && !rest.contains(['?', '#'])) {
        return Err(Fault::new(codes::INVALID_URL, format!("{url} names no organisation"))
            .hint("use the address of its web page, such as https://github.com/acme")
            .field("url"));
    }
    if !connection.url.is_empty() && connection.url != url && !request.must_exist {
        let Connection { name, url, .. } = connection;
        let message = format!("the name {name} is already used for {url}");
        return Err(Fault::new(codes::CONFLICT_CONNECTION, message)
            .hint(format!(
                "choose another name with --name; if the organisation has moved, use `tenon orgs \
                 update {name} --url URL`"
            ))
            .field("name"));
    }
    if !is_same_server(&connection.url, &url) {
        connection.api = None;
    }
    connection.url = url;
    Ok(())
}

/// Removes the `/orgs` of GitHub or the `/groups` of GitLab, which the URLs of repositories lack.
fn remove_page_prefix(url: String) -> String {
    match url.splitn(5, '/').collect::<Vec<_>>()[..] {
        [scheme, "", host, "orgs" | "groups", path] => format!("{scheme}//{host}/{path}"),
        _ => url,
    }
}

/// Applies the settings that a connection has in common with a repository.
fn apply_access(
    connection: &mut Connection,
    previous: &Connection,
    request: &AddConnectionRequest,
) -> Result<()> {
    let common = AddRepositoryRequest {
        token: request.token.clone(),
        app: request.app.clone(),
        app_key: request.app_key.clone(),
        forge: request.forge.clone(),
        api: request.api.clone(),
        poll: request.poll.clone(),
        ..AddRepositoryRequest::default()
    };
    let mut settings = connection.to_placeholder();
    repository_settings::apply_settings(&mut settings, &common)?;
    if settings.app.is_some() {
        if settings.forge.is_some_and(|forge| forge != Forge::GitHub) {
            return Err(invalid("app", "only GitHub has Apps").hint("use --token-file"));
        }
        (settings.token, settings.forge) = (None, Some(Forge::GitHub));
    } else if settings.token.is_none() {
        return Err(invalid("token", "a connection needs a token or a GitHub App")
            .hint("use --token-file, or --app and --app-key-file"));
    }
    if settings.is_polling_off {
        let message = "the listing cannot be turned off, because it finds renamed repositories";
        return Err(Fault::new(codes::INVALID_POLL, message)
            .hint("use, for example, 1h")
            .field("poll"));
    }
    if !is_same_server(&connection.url, &previous.url)
        || settings.has_new_api_server(&previous.to_placeholder())
    {
        check_credentials_are_own(&settings, &common)?;
    }
    if settings.token != previous.token {
        connection.token_expires = None;
    }
    if !request.token_expires.is_empty() {
        let day = request.token_expires.parse::<jiff::civil::Date>().map_err(|_| {
            let message = format!("{:?} is not a day such as 2027-03-01", request.token_expires);
            invalid("tokenExpires", message)
        })?;
        connection.token_expires = Some(day.to_string());
    }
    let secret = request.secret.as_deref().map(str::trim).filter(|secret| !secret.is_empty());
    let has_other_app =
        settings.app.as_ref().map(|app| &app.id) != previous.app.as_ref().map(|app| &app.id);
    if has_other_app || secret.is_some_and(|secret| secret != previous.secret) {
        (connection.webhook_id, connection.has_delivered) = (None, false);
    }
    secret.unwrap_or(&previous.secret).clone_into(&mut connection.secret);
    connection.poll_ms = settings.poll_ms.or(previous.poll_ms);
    (connection.token, connection.app) = (settings.token, settings.app);
    (connection.forge, connection.api) = (settings.forge, settings.api);
    Ok(())
}

fn apply_run_token(
    connection: &mut Connection,
    previous: &Connection,
    request: &AddConnectionRequest,
) -> Result<()> {
    check_token(request.run_token.as_deref(), "runToken")?;
    if connection.app.is_some() || !is_same_server(&connection.url, &previous.url) {
        connection.run_token = None;
    }
    if let Some(token) = request.run_token.as_deref().map(str::trim) {
        connection.run_token = (!token.is_empty()).then(|| token.to_owned());
    }
    if connection.app.is_some() && connection.run_token.is_some() {
        return Err(invalid("runToken", "a GitHub App issues the tokens of runs itself")
            .hint("to give runs more rights, use `tenon repos add URL --run-permission`"));
    }
    Ok(())
}

fn parse_rule(text: &str) -> Result<SelectionRule> {
    let (pattern, namespace) = match text.split_once('=') {
        Some((pattern, namespace)) => (pattern, Some(fields::namespace(namespace)?.to_owned())),
        None => (text, None),
    };
    check_pattern(pattern, "select")?;
    Ok(SelectionRule { pattern: pattern.to_owned(), namespace })
}

fn check_pattern(pattern: &str, field: &str) -> Result<()> {
    let length = MAX_PATTERN_BYTES.check(pattern.len() as u64);
    length.map_err(|exceeded| invalid(field, exceeded.to_string()))?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.+/*".contains(c);
    if pattern.is_empty() || !pattern.chars().all(is_plain) {
        return Err(invalid(field, format!("{pattern:?} is not a valid pattern"))
            .hint("use a repository's name without the organisation, with * for any text"));
    }
    Ok(())
}

fn check_count(count: usize, field: &str) -> Result<()> {
    MAX_PATTERNS.check(count as u64).map_err(|exceeded| invalid(field, exceeded.to_string()))
}

fn change_patterns(
    patterns: &mut BTreeSet<String>,
    added: &[String],
    removed: &[String],
    field: &str,
) -> Result<()> {
    for pattern in removed {
        if !patterns.remove(pattern) {
            let message = format!("{pattern:?} is not one of the {field}d patterns");
            return Err(invalid(&format!("un{field}"), message)
                .hint("specify a pattern exactly as `tenon orgs show` prints it"));
        }
    }
    for pattern in added {
        check_pattern(pattern, field)?;
        patterns.insert(pattern.clone());
        check_count(patterns.len(), field)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_goes_to_another_server_only_if_the_request_contains_it() {
        let request = |url: &str, token: Option<&str>, must_exist| AddConnectionRequest {
            url: url.to_owned(),
            token: token.map(str::to_owned),
            must_exist,
            ..AddConnectionRequest::default()
        };
        let new = Connection { name: "acme".to_owned(), ..Connection::default() };
        let added =
            apply_settings(&new, &request("https://a.test/acme/", Some("t"), false)).unwrap();
        assert_eq!(added.select("app"), Some("acme"));
        let change =
            |request| apply_settings(&added, &request).err().map(|it| it.code().to_owned());
        for (url, token, must_exist, code) in [
            ("https://b.test/acme", Some("t"), false, Some("conflict/connection")),
            ("https://b.test/acme", None, true, Some("denied/credentials")),
            ("https://b.test/acme", Some("t"), true, None),
            ("https://a.test/renamed", None, true, None),
            ("https://a.test/orgs/acme", None, false, None),
            ("https://a.test/groups/acme/", None, false, None),
            ("https://a.test", None, true, Some("invalid/url")),
            ("", Some(""), true, Some("invalid/connection")),
        ] {
            assert_eq!(change(request(url, token, must_exist)).as_deref(), code, "{url}");
        }
    }
}
