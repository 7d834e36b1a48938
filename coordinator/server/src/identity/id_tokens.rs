//! API operations for the settings and signing keys of ID tokens.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::Repository;
use tenon_id_tokens::{Error, Issuer, KeyState, SigningKey};
use tenon_proto::control::v1::{
    GetIssuerRequest, IdTokenIssuer, IdTokenKey, RotateIssuerKeyRequest, SetIssuerRequest,
};
use tenon_replica::wall_clock::now;
use tenon_service::object_keys::repository_key;
use tenon_service::stored;

use crate::api::{Api, RequestContext};

/// Returns the current time in seconds since 1970.
pub fn now_seconds() -> i64 {
    now().0 / 1000
}

/// Converts an error about ID tokens to an API error.
#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
pub fn to_fault(error: Error) -> Fault {
    Fault::new(error.code(), error.to_string())
}

impl Api {
    /// Returns the settings and the public keys for ID tokens.
    pub async fn get_issuer(
        &self,
        _: GetIssuerRequest,
        context: RequestContext,
    ) -> Result<IdTokenIssuer> {
        self.barrier(&context).await?;
        Ok(issuer_message(&self.node.id_token_issuer().await?))
    }

    /// Changes the settings for ID tokens.
    pub async fn set_issuer(
        &self,
        request: SetIssuerRequest,
        context: RequestContext,
    ) -> Result<IdTokenIssuer> {
        self.barrier(&context).await?;
        for name in &request.allow_forks {
            self.check_repository_exists(name).await?;
        }
        let change = |issuer: &mut Issuer| {
            if let Some(url) = &request.url {
                issuer.set_url(url, now_seconds()).map_err(to_fault)?;
            }
            issuer.allow_forks.extend(request.allow_forks.iter().cloned());
            issuer.allow_forks.retain(|name| !request.deny_forks.contains(name));
            issuer.rotation_days = request.rotation_days.unwrap_or(issuer.rotation_days);
            Ok(())
        };
        let issuer = self.change_issuer(&change, &context).await?;
        let Issuer { url, allow_forks, .. } = &issuer;
        context.caller.add_audit_detail(format!("issuer {url:?}, forks of {allow_forks:?}"));
        Ok(issuer_message(&issuer))
    }

    /// Adds a new signing key for ID tokens.
    pub async fn rotate_issuer_key(
        &self,
        request: RotateIssuerKeyRequest,
        context: RequestContext,
    ) -> Result<IdTokenIssuer> {
        let pem = Some(&*request.private_key).filter(|pem| !pem.is_empty());
        let key = pem.map(SigningKey::from_pem).transpose().map_err(to_fault)?;
        let change = |issuer: &mut Issuer| {
            issuer.rotate(key.clone(), request.immediately, now_seconds()).map_err(to_fault)
        };
        let issuer = issuer_message(&self.change_issuer(&change, &context).await?);
        if let Some(key) = issuer.keys.last() {
            context.caller.add_audit_detail(format!("key {} from {}", key.id, key.signs_from));
        }
        Ok(issuer)
    }

    /// Changes the stored settings or keys for ID tokens before the deadline of the request.
    pub(crate) async fn change_issuer(
        &self,
        change: &(dyn Fn(&mut Issuer) -> Result<()> + Sync),
        context: &RequestContext,
    ) -> Result<Issuer> {
        let changed = self.node.change_id_token_issuer(change, context.deadline);
        self.before_deadline(context, changed).await
    }

    async fn check_repository_exists(&self, name: &str) -> Result<()> {
        let key = repository_key(name);
        if key.is_sound() && stored::read::<Repository>(self.node.clone(), key).await?.is_some() {
            return Ok(());
        }
        Err(Fault::new(
            codes::NOT_FOUND_REPOSITORY,
            format!("the cluster has no repository {name:?}"),
        )
        .hint("`tenon repos list` shows the names of all repositories")
        .field("allowForks"))
    }
}

fn issuer_message(issuer: &Issuer) -> IdTokenIssuer {
    let now = now_seconds();
    let key_message = |(key, state): (&SigningKey, KeyState)| IdTokenKey {
        id: key.id.clone(),
        algorithm: key.algorithm.name().to_owned(),
        state: match state {
            KeyState::Previous => "previous",
            KeyState::Current => "current",
            KeyState::Next => "next",
        }
        .to_owned(),
        signs_from: Time(key.signs_from * 1000).to_string(),
    };
    let mut message = IdTokenIssuer {
        url: issuer.url.clone(),
        allow_forks: issuer.allow_forks.iter().cloned().collect(),
        rotation_days: issuer.rotation_days,
        keys: issuer.published_keys(now).map(key_message).collect(),
        ..IdTokenIssuer::default()
    };
    if !issuer.url.is_empty() {
        message.discovery_json = issuer.discovery_document().to_string();
        message.key_set_json = issuer.key_set(now).to_string();
    }
    message
}
