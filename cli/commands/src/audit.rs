//! The command `tenon audit`: prints the audit log of a cluster, which shows who has changed or
//! read what.

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{AuditEntry, AuditRequest};
use tenon_reporter::pretty::{truncate, width};

use crate::args::AuditArgs;
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::times::parse_time;

/// The widths that the columns keep if their texts do not all fit into 80 columns.
const MIN_WHO_WIDTH: usize = 16;
const MIN_WHAT_WIDTH: usize = 20;
const MIN_ABOUT_WIDTH: usize = 19;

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

/// Returns the name in `NAME (token ID)`, or the ID if the token was revoked. The audit logs of all
/// releases store the caller only in this format.
fn parse_stored_caller(who: &str) -> &str {
    match who.strip_prefix("unknown (token ") {
        Some(id) => id.trim_end_matches(')'),
        None => who.split(" (").next().unwrap_or_default(),
    }
}

/// Shortens the callers and operations as far as necessary for a table with this many columns.
fn shorten_names(rows: &mut [[String; 4]], columns: usize) {
    let [time, who, what, about] = [0, 1, 2, 3]
        .map(|column: usize| rows.iter().map(|row| width(&row[column])).max().unwrap_or_default());
    // Two spaces separate the columns of the table.
    let room = columns.saturating_sub(time + about.min(MIN_ABOUT_WIDTH) + 6);
    let what_limit = room.saturating_sub(who).max(MIN_WHAT_WIDTH);
    let who_limit = room.saturating_sub(what.min(what_limit)).max(MIN_WHO_WIDTH);
    for row in rows {
        row[1] = truncate(&row[1], who_limit).into_owned();
        row[2] = truncate(&row[2], what_limit).into_owned();
    }
}

fn format_entries(entries: &[AuditEntry]) -> String {
    let mut rows: Vec<[String; 4]> = entries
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
            [time, parse_stored_caller(&entry.who).to_owned(), what.to_owned(), how]
        })
        .collect();
    shorten_names(&mut rows, terminal::size().columns);
    match rows.is_empty() {
        true => "no matching entries\n".to_owned(),
        false => format_table(&["TIME", "WHO", "WHAT", "ABOUT"], &rows),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_only_shortened_if_the_line_is_full() {
        let shorten = |who: &str, about: &str, columns: usize| {
            let row = ["2026-11-30 09:00:00", who, "StartRepositoryPipeline", about];
            let mut rows = [row.map(str::to_owned)];
            shorten_names(&mut rows, columns);
            format!("{} {}", rows[0][1], rows[0][2])
        };
        let (who, about) = ("maria.schmidt@example.com", "repository shop, branch main");
        assert_eq!(shorten("admin", about, 80), "admin StartRepositoryPipeline");
        assert_eq!(shorten(who, "shop", 80), format!("{who} StartRepositoryPipeline"));
        assert_eq!(shorten(who, about, 120), format!("{who} StartRepositoryPipeline"));
        assert_eq!(shorten(who, about, 80), "maria.schmidt@e… StartRepositoryPipe…");
    }
}
