//! Keeps the roles of people up to date. The leader reads each person's groups from the provider at
//! an interval, and applies the rules to them.
//!
//! A refresh never deletes tokens, because providers report a disabled account, an expired sign-in
//! and their own problems in too many different ways. Instead, tokens only work for a limited time
//! after the last successful refresh, and the error `invalid_grant` suspends them at once. A person
//! whose groups match no rule keeps tokens that permit nothing, so that a mistake in the rules can be
//! corrected.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tenon_fault::{Fault, Result, codes};
use tenon_node::Handle;
use tenon_signin::{Error, Profile, Provider, SignIn};
use tenon_trust::{Change, PeopleChange, Person};
use tokio::time::Instant;

use super::{REFRESH_TOKEN_PURPOSE, to_fault};
use crate::access::now;

/// Maximum interval between checks for people who are due. Failed refreshes are retried at this
/// interval.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout for storing a result. It covers a leader election, because a new refresh token
/// cannot be requested again.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of people who are refreshed concurrently.
const CONCURRENCY: usize = 4;

/// Refreshes people whenever this coordinator is the leader. The function never returns.
pub async fn refresh_people(node: Handle, sign_in: Arc<SignIn>) {
    let interval = Duration::from_millis(sign_in.lifetimes.refresh_interval.unsigned_abs());
    let mut reported = None;
    loop {
        tokio::time::sleep(interval.min(MAX_CHECK_INTERVAL)).await;
        if node.trust().borrow().people.is_empty() || !node.leads_cluster() {
            continue;
        }
        let error = refresh_all(&node, &sign_in).await.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != reported) {
            tracing::warn!(%error, "cannot refresh the groups of some people; their tokens will be suspended unless a retry succeeds");
        }
        reported = error;
    }
}

/// Reads the groups of each person again if the person's refresh interval has passed. Returns the
/// first error.
async fn refresh_all(node: &Handle, sign_in: &SignIn) -> Result<()> {
    // A new leader must not use a refresh token that its predecessor has already replaced.
    node.read_barrier(Instant::now() + STORE_TIMEOUT).await?;
    let ids: Vec<String> = node.trust().borrow().people.keys().cloned().collect();
    let results =
        stream::iter(ids).map(|id| refresh_person(node, sign_in, id)).buffered(CONCURRENCY);
    results.collect::<Vec<_>>().await.into_iter().collect()
}

async fn refresh_person(node: &Handle, sign_in: &SignIn, id: String) -> Result<()> {
    let known = node.trust().borrow().people.get(&id).cloned();
    let Some(known) = known.filter(|_| node.leads_cluster()) else { return Ok(()) };
    let mut person = known.clone();
    let mut result = match sign_in.provider_with_issuer(&known.issuer) {
        Some(provider) => {
            let is_due = now() - known.refreshed >= sign_in.lifetimes.refresh_interval;
            let result =
                if is_due { update_groups(node, provider, &mut person).await } else { Ok(()) };
            let Person { subject, name, groups, .. } = person.clone();
            let profile = Profile { subject, name, groups };
            person.grants = provider.config().grants_for(&profile).unwrap_or_default();
            result
        }
        None => {
            let message = format!(
                "the provider {} is no longer configured; remove its people with `tenon people revoke`",
                known.issuer
            );
            Err(Fault::new(codes::NOT_FOUND_PROVIDER, message))
        }
    };
    if result.as_ref().is_err_and(|fault| fault.code() == Error::InvalidGrant.code()) {
        person.sealed_refresh_token = None;
        // A time in the past takes effect at once, even if the clocks of the coordinators differ.
        person.active_until = Some(0);
        result = Ok(());
    } else if person.sealed_refresh_token.is_some() {
        person.active_until = Some(person.refreshed + sign_in.lifetimes.without_refresh());
    }
    if person != known {
        store(node, id, &known, person).await?;
    }
    result
}

/// Updates a person's groups from the provider. The refresh token can change even if this fails.
async fn update_groups(node: &Handle, provider: &Provider, person: &mut Person) -> Result<()> {
    let Some(sealed) = &person.sealed_refresh_token else { return Ok(()) };
    let token = node
        .decrypt_text(REFRESH_TOKEN_PURPOSE, sealed)
        .ok_or_else(|| Fault::internal("cannot decrypt a refresh token"))?;
    let response = provider.refresh(&token).await.map_err(to_fault)?;
    if let Some(token) = response.refresh_token {
        person.sealed_refresh_token = Some(node.encrypt_text(REFRESH_TOKEN_PURPOSE, &token)?);
    }
    let profile = response.profile.map_err(to_fault)?;
    if profile.subject != person.subject {
        return Err(to_fault(Error::IdToken("it describes another person".to_owned())));
    }
    person.groups = profile.groups;
    person.refreshed = now();
    Ok(())
}

/// Stores the result of a refresh, and writes an audit log entry if the person's access changes.
async fn store(node: &Handle, id: String, known: &Person, person: Person) -> Result<()> {
    let effect = if known.sealed_refresh_token.is_some() && person.sealed_refresh_token.is_none() {
        Some("the identity provider ended the access".to_owned())
    } else if person.grants != known.grants {
        Some(format!("roles changed from [{}] to [{}]", known.grants, person.grants))
    } else {
        None
    };
    let change =
        PeopleChange::Refresh { id, previous: known.refreshed, person: Some(Box::new(person)) };
    node.change_trust(Change::People(change), Instant::now() + STORE_TIMEOUT).await?;
    if let Some(effect) = effect {
        let about = format!("person {}: {effect}", known.name);
        node.audit()?.local_change("single sign-on", "refresh of groups", about).await;
    }
    Ok(())
}
