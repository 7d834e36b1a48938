//! Describes the problems of a connection that an operator must solve.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use tenon_fault::Result;
use tenon_forge::{Connection, ConnectionState};
use tenon_replica::wall_clock::now;
use tenon_service::stored;

use super::CONNECTION;
use crate::GitService;

/// The number of days before a token expires at which the warnings begin.
const EXPIRY_WARNING_DAYS: i32 = 14;
/// The maximum number of missing repositories that a warning names.
const MAX_NAMED_REPOSITORIES: usize = 10;

/// Returns the day on which the token of a connection expires, if it is known.
pub fn find_token_expiry<'a>(
    connection: &'a Connection,
    state: &'a ConnectionState,
) -> Option<&'a str> {
    let stated = state.token_expires.as_deref().filter(|_| state.is_current(connection));
    connection.token_expires.as_deref().or(stated)
}

/// Returns a message for each problem of a connection.
pub fn describe_warnings(connection: &Connection, state: &ConnectionState) -> Vec<String> {
    let name = &connection.name;
    let today = jiff::Timestamp::from_millisecond(now().0).unwrap_or_default();
    let today = today.to_zoned_datetime(TimeZone::UTC).date();
    let mut warnings = Vec::new();
    if let Some(day) = find_token_expiry(connection, state).and_then(|day| day.parse::<Date>().ok())
        && (day - today).get_days() <= EXPIRY_WARNING_DAYS
    {
        let verb = if day < today { "has expired" } else { "expires" };
        warnings.push(format!(
            "the token {verb} on {day}; replace it with `tenon orgs update {name} --token-file FILE`"
        ));
    }
    if !state.is_current(connection) {
        return warnings;
    }
    if !state.error.is_empty() {
        warnings.push(format!(
            "cannot list the repositories, so new ones and missed webhooks are not noticed: {}",
            state.error
        ));
    }
    warnings.extend(state.events_warning.clone());
    if !state.missing.is_empty() {
        let named = state.missing.iter().take(MAX_NAMED_REPOSITORIES);
        let more = if state.missing.len() > MAX_NAMED_REPOSITORIES { " and more" } else { "" };
        warnings.push(format!(
            "the forge no longer lists {}{more}; give the credentials access, or use `tenon repos \
             remove NAME`",
            named.cloned().collect::<Vec<_>>().join(", ")
        ));
    }
    warnings
}

impl GitService {
    /// Returns the number of connections that have a warning.
    pub(crate) async fn count_connections_with_warnings(&self) -> Result<u64> {
        let mut count = 0;
        for connection in stored::all::<Connection>(self.clone(), CONNECTION, None).await? {
            let state = self.read_connection_state(&connection).await?;
            count += u64::from(!describe_warnings(&connection, &state).is_empty());
        }
        Ok(count)
    }
}
