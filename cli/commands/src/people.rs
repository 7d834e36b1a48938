//! The command `tenon people`, which manages the people who use single sign-on.

use std::io::IsTerminal;

use serde_json::{Value, json};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{ListPeopleRequest, Person, RevokePersonRequest};
use tenon_signin::{Claims, Config, ProviderConfig};

use crate::args::{PeopleCommand, TestRulesArgs};
use crate::grants::{format_grants, role_grant};
use crate::output::{format_table, print_output};
use crate::remote::{needs_cluster, with_cluster};
use crate::times::format_minute;

/// Executes a subcommand of `tenon people`.
pub fn people(command: &PeopleCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("people"));
    match command {
        PeopleCommand::TestRules(args) => test_rules(args)?,
        PeopleCommand::List { output } => with_cluster(server?, async |remote| {
            let list = remote.client.list_people(ListPeopleRequest {}).await?;
            print_output(*output, &list, || format_people(&list.people))
        })?,
        PeopleCommand::Revoke { person } => with_cluster(server?, async |remote| {
            let request = RevokePersonRequest { person: person.clone() };
            let name = remote.client.revoke_person(request).await?.person.unwrap_or_default().name;
            terminal::note(&format!("revoked all sessions and personal tokens of {name}"));
            terminal::note(
                "to prevent a new sign-in, also remove the person at the identity provider",
            );
            Ok(())
        })?,
    }
    Ok(Exit::Success)
}

fn format_people(people: &[Person]) -> String {
    let row = |person: &Person| {
        let (sessions, tokens) = (person.sessions.to_string(), person.personal_tokens.to_string());
        [
            person.name.clone(),
            sessions,
            tokens,
            format_minute(&person.refreshed_at),
            format_grants(&person.grants),
        ]
    };
    let rows: Vec<_> = people.iter().map(row).collect();
    match rows.is_empty() {
        true => "nobody has signed in through an identity provider\n".to_owned(),
        false => format_table(&["NAME", "SESSIONS", "TOKENS", "REFRESHED", "ROLES"], &rows),
    }
}

/// Prints the roles that each group in a set of claims gets, and the combined result.
fn test_rules(args: &TestRulesArgs) -> Result<(), Failure> {
    let refused = |error: tenon_signin::Error| {
        Failure::new(Exit::Usage, format!("{error} [{}]", error.code()))
    };
    let config = Config::read(&args.file).map_err(refused)?;
    let mut claims = read_claims(args)?;
    // Claims that are typed by hand usually contain only the groups.
    claims.entry("sub").or_insert_with(|| "this person".into());
    let provider = select_provider(&config, args.provider.as_deref(), &claims)?;
    let profile = provider.profile(&claims).map_err(refused)?;
    let grants = provider.grants_for(&profile).map_err(refused)?;
    let roles: Vec<_> = grants.as_slice().iter().map(role_grant).collect();
    let result = json!({"provider": provider.name, "name": profile.name, "groups": profile.groups, "grants": roles});
    print_output(args.output, &result, || {
        let row = |group: &String| {
            let roles: Vec<_> =
                provider.grants_for_group(group).as_slice().iter().map(role_grant).collect();
            [group.escape_debug().to_string(), format_grants(&roles)]
        };
        let rows: Vec<_> = profile.groups.iter().map(row).collect();
        format!(
            "{}\n{} can sign in as {grants}\n",
            format_table(&["GROUP", "ROLES"], &rows),
            profile.name
        )
    })
}

fn read_claims(args: &TestRulesArgs) -> Result<Claims, Failure> {
    if args.claims.is_none() && std::io::stdin().is_terminal() {
        terminal::note("paste the claims as JSON, and then press Ctrl-D");
    }
    let (source, text) = match &args.claims {
        Some(path) => (path.display().to_string(), tenon_input::read_text(path)),
        None => ("stdin".to_owned(), std::io::read_to_string(std::io::stdin())),
    };
    let text =
        text.map_err(|error| Failure::new(Exit::Usage, format!("cannot read {source}: {error}")))?;
    serde_json::from_str(&text).map_err(|error| {
        Failure::new(
            Exit::Usage,
            format!("{source} does not contain a JSON object with claims: {error}"),
        )
        .hint(r#"use the decoded payload of an ID token, such as {"groups": ["team-web"]}"#)
    })
}

fn select_provider<'a>(
    config: &'a Config,
    name: Option<&str>,
    claims: &Claims,
) -> Result<&'a ProviderConfig, Failure> {
    let issuer = claims.get("iss").and_then(Value::as_str);
    let found = config.providers.iter().find(|provider| match (name, issuer) {
        (Some(name), _) => provider.name == name,
        (None, Some(issuer)) => provider.issuer == issuer,
        (None, None) => config.providers.len() == 1,
    });
    found.ok_or_else(|| {
        let message = match (name, issuer) {
            (Some(name), _) => format!("the configuration has no provider named {name:?}"),
            (None, Some(issuer)) => {
                format!("the configuration has no provider with the issuer {issuer:?}")
            }
            (None, None) => "the configuration has several providers".to_owned(),
        };
        let providers: Vec<_> =
            config.providers.iter().map(|it| format!("{} ({})", it.name, it.issuer)).collect();
        Failure::new(Exit::Usage, message)
            .hint(format!("select one with --provider: {}", providers.join(", ")))
    })
}
