//! The command `tenon id-tokens`: shows and changes the settings and signing keys for ID tokens.

use std::fs;
use std::path::Path;

use tenon_confined::ConfinedDir;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{
    GetIssuerRequest, IdTokenIssuer, IdTokenKey, RotateIssuerKeyRequest, SetIssuerRequest,
};

use crate::args::IdTokensCommand;
use crate::output::{format_table, print_output};
use crate::remote;

const ENABLE_HINT: &str = "enable them with: tenon id-tokens set --issuer URL";

/// Executes a subcommand of `tenon id-tokens`.
pub fn id_tokens(command: &IdTokensCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("id-tokens"))?;
    remote::with_cluster(server, async |remote| {
        let client = &remote.client;
        let (issuer, output) = match command {
            IdTokensCommand::Show(args) => {
                (client.get_issuer(GetIssuerRequest {}).await?, args.output)
            }
            IdTokensCommand::Set(args) => {
                let request = SetIssuerRequest {
                    url: args.issuer.clone().or_else(|| args.disable.then(String::new)),
                    allow_forks: args.allow_forks.clone(),
                    deny_forks: args.deny_forks.clone(),
                    rotation_days: args.rotation_days,
                };
                (client.set_issuer(request).await?, args.output)
            }
            IdTokensCommand::Rotate(args) => {
                let key = args.key_file.as_deref().map(read_key).transpose()?;
                let private_key = key.unwrap_or_default();
                let request = RotateIssuerKeyRequest { private_key, immediately: args.now };
                (client.rotate_issuer_key(request).await?, args.output)
            }
            IdTokensCommand::Export(args) => {
                export(&client.get_issuer(GetIssuerRequest {}).await?, &args.directory)?;
                return Ok(Exit::Success);
            }
        };
        print_output(output, &issuer, || format_issuer(&issuer))?;
        Ok(Exit::Success)
    })
}

fn read_key(path: &Path) -> Result<String, Failure> {
    let problem = match tenon_input::read_text(path) {
        Ok(pem) if !pem.is_empty() => return Ok(pem),
        Ok(_) => "the file is empty".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(Exit::Usage, format!("cannot read the key {}: {problem}", path.display())))
}

/// Writes the two public documents of the issuer below `directory`, and prints their URLs.
fn export(issuer: &IdTokenIssuer, directory: &Path) -> Result<(), Failure> {
    if issuer.url.is_empty() {
        let message = "there is nothing to export, because this cluster does not issue ID tokens";
        return Err(Failure::new(Exit::Usage, message).hint(ENABLE_HINT));
    }
    let files =
        [("openid-configuration", &issuer.discovery_json), ("jwks.json", &issuer.key_set_json)];
    for (name, json) in files {
        let path = directory.join(".well-known").join(name);
        // The directory can be the cloned repository of a website, with links.
        let written = fs::create_dir_all(directory).and_then(|()| {
            let found = ConfinedDir::open(directory)?.find_or_create(".well-known")?;
            found.into_directory()?.write(name, json.as_bytes(), 0o644)
        });
        written.map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot write {}: {error}", path.display()))
        })?;
        let url = format!("{}/.well-known/{name}", issuer.url);
        terminal::print(&format!("wrote {}\n  publish it at {url}\n", path.display()))?;
    }
    Ok(())
}

fn format_issuer(issuer: &IdTokenIssuer) -> String {
    let url = match &*issuer.url {
        "" => "none, so the cluster issues no ID tokens",
        url => url,
    };
    let forks = match &issuer.allow_forks[..] {
        [] => "not allowed".to_owned(),
        names => format!("allowed for {}", names.join(", ")),
    };
    let is_rsa = issuer.keys.last().is_some_and(|key| key.algorithm == "RS256");
    let rotation = match issuer.rotation_days {
        0 => "manual".to_owned(),
        _ if is_rsa => "manual, because the cluster cannot generate RSA keys".to_owned(),
        days => format!("automatic, when the key is {days} days old"),
    };
    let mut text = format!("issuer:    {url}\nforks:     {forks}\nrotation:  {rotation}\n");
    let row = |key: &IdTokenKey| {
        let day = key.signs_from.split('T').next().unwrap_or_default();
        [&*key.id, &key.algorithm, &key.state, day].map(str::to_owned)
    };
    let rows: Vec<_> = issuer.keys.iter().map(row).collect();
    if !rows.is_empty() {
        text += "\n";
        text += &format_table(&["KEY", "ALGORITHM", "STATE", "SIGNS FROM"], &rows);
    }
    text
}
