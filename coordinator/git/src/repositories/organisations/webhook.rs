//! Creates or updates the webhook of an organisation or of its GitHub App.

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{AppWebhook, Connection, Forge, OrganisationApi, WebhookSettings};
use tenon_service::StepError;

use super::listing::{authenticate, organisation_api};
use crate::GitService;
use crate::repositories::forge_requests::send_required;
use crate::repositories::webhook_setup::save_webhook;

/// The ID that Tenon stores for the webhook of a GitHub App, because GitHub assigns none.
const APP_WEBHOOK_ID: &str = "app";

impl GitService {
    /// Returns the URL to which the forge of a connection must send its events.
    pub fn connection_webhook_url(&self, name: &str) -> String {
        self.webhook_url(&AppWebhook::path_of_connection(name))
    }

    /// Sets up the webhook of a connection, and returns its ID. The message of an error tells the
    /// user what is missing.
    pub async fn set_up_connection_webhook(&self, connection: &Connection) -> Result<String> {
        let url = self.connection_webhook_url(&connection.name);
        self.check_forge_may_reach(&connection.to_placeholder(), &url)?;
        let known_id = connection.webhook_id.as_deref();
        let settings = WebhookSettings { url: &url, secret: &connection.secret, known_id };
        self.save_connection_webhook(connection, settings).await.map_err(|error| {
            let right = match connection.forge {
                _ if connection.app.is_some() || !matches!(error, StepError::Permanent(_)) => "",
                Some(Forge::GitHub) => " (webhooks need an owner and the scope admin:org_hook)",
                Some(Forge::GitLab) => {
                    " (webhooks of groups need the role Owner and GitLab Premium)"
                }
                _ => " (webhooks need an owner and the scope write:organization)",
            };
            // A forge may quote the request in its error message.
            let why = error.to_string().replace(&connection.secret, "***");
            Fault::new(codes::UNAVAILABLE_FORGE, format!("{why}{right}"))
        })
    }

    async fn save_connection_webhook(
        &self,
        connection: &Connection,
        settings: WebhookSettings<'_>,
    ) -> Result<String, StepError> {
        let placeholder = authenticate(connection)?;
        let (client, api) =
            (self.create_forge_client(&placeholder)?, organisation_api(&placeholder)?);
        if connection.app.is_none() {
            return save_webhook(&client, &api.api, settings).await;
        }
        let current = send_required(&client, api.build_app_webhook_call(None)).await;
        let current = current.map_err(|error| match error {
            // The listing has proved the credentials, and the advice in this error is about tokens.
            StepError::Permanent(_) => StepError::Permanent(
                "GitHub does not show the App's webhook; activate it in the App's settings"
                    .to_owned(),
            ),
            other => other,
        })?;
        let current = OrganisationApi::read_field(&current.body, "url");
        // Any webhook of this cluster can be replaced, because the new one serves the whole App.
        if !current.is_empty() && !current.starts_with(&self.webhook_url("")) {
            return Err(StepError::Permanent(format!(
                "the App already sends its events to another address; to replace it, enter {} in \
                 the App's settings",
                settings.url
            )));
        }
        send_required(&client, api.build_app_webhook_call(Some(settings))).await?;
        Ok(APP_WEBHOOK_ID.to_owned())
    }
}
