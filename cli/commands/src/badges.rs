//! The command `tenon badges`: manages the public images that show the status of pipelines.

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{AddBadgeRequest, Badge, ListBadgesRequest, RemoveBadgeRequest};
use tenon_reporter::pretty::escape_controls;

use crate::args::BadgesCommand;
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::trends::{format_pipeline, pipeline_selector};

/// Executes a subcommand of `tenon badges`.
pub fn badges(command: &BadgesCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("badges"))?;
    with_cluster(server, async |remote| execute(&remote.client, command).await)
}

async fn execute(client: &Client, command: &BadgesCommand) -> Result<Exit, Failure> {
    match command {
        BadgesCommand::Add(args) => {
            let pipeline = Some(pipeline_selector(client, &args.pipeline, &args.scope).await);
            let badge = client.add_badge(AddBadgeRequest { pipeline }).await?;
            print_output(args.output, &badge, || format!("{}\n", badge.markdown))?;
            terminal::remark(&format!(
                "anyone with this URL can see the status of {}\n\
                 `tenon badges remove {}` revokes the URL",
                format_pipeline(badge.pipeline.as_ref()),
                badge.id
            ));
        }
        BadgesCommand::List(args) => {
            let namespace = args.namespace.clone().unwrap_or_default();
            let badges = client.list_badges(ListBadgesRequest { namespace }).await?.badges;
            print_output(args.output, &badges, || format_badges(&badges))?;
        }
        BadgesCommand::Remove(args) => {
            let badge = client.remove_badge(RemoveBadgeRequest { id: args.id.clone() }).await?;
            let pipeline = format_pipeline(badge.pipeline.as_ref());
            terminal::remark(&format!("removed the badge of {pipeline}"));
        }
    }
    Ok(Exit::Success)
}

fn format_badges(badges: &[Badge]) -> String {
    if badges.is_empty() {
        return "there are no badges; `tenon badges add PIPELINE` adds one\n".to_owned();
    }
    let row = |badge: &Badge| {
        let created_by = escape_controls(&badge.created_by).into_owned();
        [badge.id.clone(), created_by, format_pipeline(badge.pipeline.as_ref())]
    };
    format_table(&["ID", "ADDED BY", "PIPELINE"], &badges.iter().map(row).collect::<Vec<_>>())
}
