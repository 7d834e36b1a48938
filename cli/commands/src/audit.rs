//! The command `tenon audit`: prints the audit log of a cluster, which shows who has changed or
//! read what.

use tenon_proto::control::v1::{AuditEntry, AuditRequest};
use tenon_tekton::duration::GoDuration;

use crate::args::AuditArgs;
use crate::exit::{Exit, Failure};
use crate::inspect::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::terminal;

/// Executes the command `tenon audit`.
pub fn audit(args: &AuditArgs, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("audit"))?;
    let request = AuditRequest {
        since: parse_time("--since", args.since.as_deref())?,
        until: parse_time("--until", args.until.as_deref())?,
        who: args.who.clone().unwrap_or_default(),
        what: args.what.clone().unwrap_or_default(),
        refused: args.refused,
        limit: args.limit,
        local: false,
        reads: args.reads,
        token_uses: false,
    };
    with_cluster(server, async |remote| {
        let log = remote.client.audit(request).await?;
        print_output(args.output, &log, || format_entries(&log.entries))?;
        for node in &log.missing {
            terminal::note(&format!("{node} does not respond, so its entries are missing"));
        }
        Ok(Exit::Success)
    })
}

/// Parses a time flag into an RFC 3339 timestamp. A duration means that long ago. Returns an empty
/// string if the flag is not set.
pub fn parse_time(flag: &str, text: Option<&str>) -> Result<String, Failure> {
    let Some(text) = text else { return Ok(String::new()) };
    if let Ok(ago) = GoDuration::parse_with_days(text) {
        return Ok(terminal::now().plus_millis(-ago.as_millis()).to_string());
    }
    match serde_json::from_value::<tenon_engine::Time>(text.into()) {
        Ok(time) => Ok(time.to_string()),
        Err(_) => Err(Failure::new(Exit::Usage, format!("{flag} {text}: invalid time"))
            .hint("for example 24h, or 2026-11-30T09:00:00Z")),
    }
}

/// Returns the name in `NAME (token ID)`, or the ID if the token was revoked. The audit logs of all
/// releases store the caller only in this format.
fn parse_stored_caller(who: &str) -> &str {
    match who.strip_prefix("unknown (token ") {
        Some(id) => id.trim_end_matches(')'),
        None => who.split(" (").next().unwrap_or_default(),
    }
}

fn format_entries(entries: &[AuditEntry]) -> String {
    let rows: Vec<[String; 4]> = entries
        .iter()
        .map(|entry| {
            // The JSON output also contains the milliseconds, the name of the service, and the ID
            // of the token.
            let time = entry.time.get(..19).unwrap_or(&entry.time).replace('T', " ");
            let what = entry.what.rsplit('/').next().unwrap_or_default();
            let how = match (entry.outcome.as_str(), entry.about.as_str()) {
                ("ok", about) => about.to_owned(),
                (outcome, "") => outcome.to_owned(),
                (outcome, about) => format!("{outcome}: {about}"),
            };
            // Long names are cut so that the columns fit on one line.
            let who = parse_stored_caller(&entry.who).chars().take(16).collect();
            let what = what.chars().take(20).collect();
            [time, who, what, how]
        })
        .collect();
    match rows.is_empty() {
        true => "no matching entries\n".to_owned(),
        false => format_table(&["TIME", "WHO", "WHAT", "ABOUT"], &rows),
    }
}
