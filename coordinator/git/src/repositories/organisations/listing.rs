//! Asks a forge for the repositories of an organisation, and whether they have pipeline files.

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    CallOutcome, Connection, ListedRepository, OrganisationApi, Repository, check_app_events,
    parse_access_token,
};
use tenon_limits::Limit;
use tenon_replica::wall_clock::now;
use tenon_service::StepError;
use tenon_webclient::Client;

use crate::GitService;
use crate::repositories::forge_requests::{read_outcome, send_query, send_required};

const MAX_PAGES: Limit = Limit::count("an organisation", 100, "pages of 50 repositories")
    .with_advice("connect subgroups, or give the credentials access to fewer repositories");
const NO_SUCH_ORGANISATION: &str = "the forge shows the token no such organisation (status 404); \
    personal accounts are not supported, so add their repositories with `tenon repos add`";

/// All repositories of an organisation that the credentials can see.
pub struct Listing {
    pub repositories: Vec<ListedRepository>,
    /// The day on which the token expires, if the forge states it.
    pub token_expires: Option<String>,
}

/// Sends the requests of one listing with the same access token.
pub(super) struct Session {
    client: Client,
    placeholder: Repository,
    /// The warning about the events to which the connection's GitHub App is not subscribed.
    pub(super) events_warning: Option<String>,
}

pub(super) fn organisation_api(placeholder: &Repository) -> Result<OrganisationApi<'_>, StepError> {
    let why = "the URL is not that of an organisation or group on GitHub, GitLab, Gitea or Forgejo";
    OrganisationApi::new(placeholder).ok_or_else(|| StepError::Permanent(why.to_owned()))
}

/// Returns the placeholder of a connection. For an App, its token is the App's JSON Web Token.
pub(super) fn authenticate(connection: &Connection) -> Result<Repository, StepError> {
    let mut placeholder = connection.to_placeholder();
    if let Some(app) = &connection.app {
        let jwt = app.create_jwt(now().0.unsigned_abs() / 1000);
        placeholder.token = Some(jwt.map_err(StepError::Permanent)?);
    }
    Ok(placeholder)
}

fn unexpected_response() -> StepError {
    StepError::Temporary("the forge's response has an unknown format".to_owned())
}

impl Session {
    pub(super) async fn open(
        handle: &GitService,
        connection: &Connection,
    ) -> Result<Self, StepError> {
        let mut placeholder = authenticate(connection)?;
        let client = handle.create_forge_client(&placeholder)?;
        let mut events_warning = None;
        if connection.app.is_some() {
            let api = organisation_api(&placeholder)?;
            let installation = fetch_installation(&client, &api).await?;
            events_warning = check_app_events(&installation);
            let token = request_app_token(&client, &api, &installation).await?;
            placeholder.token = Some(token);
        }
        Ok(Session { client, placeholder, events_warning })
    }

    /// Uses the access token that a member already has.
    pub(super) fn with_token_of(
        handle: &GitService,
        connection: &Connection,
        member: &Repository,
    ) -> Result<Self, StepError> {
        let placeholder = Repository { token: member.token.clone(), ..connection.to_placeholder() };
        let client = handle.create_forge_client(&placeholder)?;
        Ok(Session { client, placeholder, events_warning: None })
    }

    /// Describes the repository to which a path leads. Returns `None` if it has another owner.
    pub(super) async fn describe(&self, path: &str) -> Result<Option<ListedRepository>, StepError> {
        let api = organisation_api(&self.placeholder)?;
        let response = send_required(&self.client, api.build_repository_call(path)).await?;
        api.parse_repository(&response.body).map_err(|_| unexpected_response())
    }

    /// Reads all pages. Fails if any of them is missing.
    pub(super) async fn list(&self) -> Result<Listing, StepError> {
        let api = organisation_api(&self.placeholder)?;
        let mut repositories = Vec::new();
        for page in 1..=MAX_PAGES.as_usize() {
            let response = send_query(&self.client, api.build_list_call(page)).await?;
            if let CallOutcome::Refused(why) = read_outcome(&response) {
                return Err(StepError::Permanent(match response.status {
                    404 => NO_SUCH_ORGANISATION.to_owned(),
                    _ => why,
                }));
            }
            repositories.extend(api.parse_page(&response.body).ok_or_else(unexpected_response)?);
            if response.header("link").is_some_and(|links| links.contains("\"next\"")) {
                continue;
            }
            // Pages overlap if a repository is created during the listing.
            repositories.sort_by_key(|listed| listed.id);
            repositories.dedup_by_key(|listed| listed.id);
            let header = response.header("github-authentication-token-expiration");
            let expiry = match api.build_token_call() {
                Some(call) => {
                    let token = send_query(&self.client, call).await?;
                    OrganisationApi::read_field(&token.body, "expires_at")
                }
                // The token of an App is replaced every hour.
                None if self.placeholder.app.is_some() => String::new(),
                None => header.unwrap_or_default().to_owned(),
            };
            let day = expiry.get(..10).and_then(|day| day.parse::<jiff::civil::Date>().ok());
            return Ok(Listing { repositories, token_expires: day.map(|day| day.to_string()) });
        }
        Err(StepError::Permanent(MAX_PAGES.exceeded().to_string()))
    }

    /// Returns whether a commit, or else the main branch, has files in `.tekton`.
    pub(super) async fn has_pipeline_files(
        &self,
        path: &str,
        commit: Option<&str>,
    ) -> Result<bool, StepError> {
        let call = organisation_api(&self.placeholder)?.build_pipeline_files_call(path, commit);
        let response = send_query(&self.client, call).await?;
        match read_outcome(&response) {
            // GitHub responds with 409 for a repository without commits.
            CallOutcome::Refused(why) if !matches!(response.status, 404 | 409) => {
                Err(StepError::Permanent(format!("cannot read its files: {why}")))
            }
            _ => Ok(response.is_success() && OrganisationApi::lists_files(&response.body)),
        }
    }
}

/// Returns GitHub's description of the App's installation.
async fn fetch_installation(
    client: &Client,
    api: &OrganisationApi<'_>,
) -> Result<String, StepError> {
    let [of_organisation, of_user] = api.build_installation_calls();
    let installation = match send_required(client, of_organisation).await {
        Err(StepError::Permanent(_)) => send_required(client, of_user).await,
        found => found,
    };
    let installation = installation.map_err(|error| match error {
        StepError::Permanent(why) => StepError::Permanent(format!(
            "GitHub did not find the App's installation ({why}); check the ID and the key, and \
             install the App in the organisation"
        )),
        other => other,
    })?;
    Ok(installation.text().to_string())
}

async fn request_app_token(
    client: &Client,
    api: &OrganisationApi<'_>,
    installation: &str,
) -> Result<String, StepError> {
    let call = api.build_listing_token_call(installation).ok_or_else(unexpected_response)?;
    let response = send_required(client, call).await?;
    Ok(parse_access_token(&response.text()).ok_or_else(unexpected_response)?.0)
}

impl GitService {
    /// Lists the repositories of a connection, which does not need to be stored.
    pub async fn list_organisation(&self, connection: &Connection) -> Result<Listing> {
        let listing = async { Session::open(self, connection).await?.list().await };
        listing.await.map_err(|error| {
            let message = format!("cannot list the repositories of {}: {error}", connection.url);
            Fault::new(codes::INVALID_REPOSITORY_ACCESS, message).hint(
                "nothing was changed; try again with the organisation's URL and a valid token",
            )
        })
    }
}
