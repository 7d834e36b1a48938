//! Validates requests for API tokens, and describes tokens and their grants in responses.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{CreateTokenRequest, RoleGrant, TokenInfo};
use tenon_query::fields;
use tenon_trust::{ApiToken, Grant, Grants, Role, SecretHash, Token, Trust};

use crate::access::{Caller, now};

/// Maximum number of grants in a request for a token.
const MAX_GRANTS: usize = 100;
/// Maximum total number of namespaces in the grants of one token.
const MAX_NAMESPACES: usize = 1000;

/// Builds the stored record of a new token from a request. The record has no expiry time yet.
pub fn new_token_record(
    request: &CreateTokenRequest,
    token: &Token,
    creator: &Caller,
) -> Result<ApiToken> {
    if request.name.trim().is_empty() || request.name.len() > 128 {
        let message = "a token needs a name with at most 128 bytes";
        return Err(Fault::new(codes::INVALID_NAME, message).field("name"));
    }
    if request.name.contains(char::is_control) {
        let message = "the name of a token must not contain control characters";
        return Err(Fault::new(codes::INVALID_NAME, message).field("name"));
    }
    if request.additional_grants.len() >= MAX_GRANTS {
        let message = format!("a token can have at most {MAX_GRANTS} grants");
        return Err(Fault::new(codes::INVALID_GRANTS, message).field("additionalGrants"));
    }
    check_namespace_count(request)?;
    let first = parse_grant(&request.role, &request.namespaces);
    let others = request.additional_grants.iter().map(|it| parse_grant(&it.role, &it.namespaces));
    let grants: Grants = std::iter::once(first).chain(others).collect::<Result<_>>()?;
    let (strongest, others) =
        grants.as_slice().split_first().ok_or_else(|| Fault::internal("the token has no role"))?;
    let hash = SecretHash::of(&token.secret);
    let record =
        ApiToken::new(request.name.clone(), hash, strongest.clone(), now(), creator.display_name());
    Ok(ApiToken { additional_grants: others.to_vec(), ..record })
}

fn check_namespace_count(request: &CreateTokenRequest) -> Result<()> {
    let additional = request.additional_grants.iter().map(|grant| grant.namespaces.len());
    if request.namespaces.len() + additional.sum::<usize>() <= MAX_NAMESPACES {
        return Ok(());
    }
    let message = format!("the grants of a token can name at most {MAX_NAMESPACES} namespaces");
    Err(Fault::new(codes::INVALID_NAMESPACES, message).field("namespaces"))
}

fn parse_grant(role: &str, namespaces: &[String]) -> Result<Grant> {
    let role: Role = role.parse().map_err(|error: tenon_trust::UnknownRole| {
        Fault::new(codes::INVALID_ROLE, error.to_string()).field("role")
    })?;
    if role.is_of_cluster() && !namespaces.is_empty() {
        let message = format!(
            "the role {role} applies to the whole cluster and cannot be limited to namespaces"
        );
        return Err(Fault::new(codes::INVALID_NAMESPACES, message)
            .hint("omit the namespaces")
            .field("namespaces"));
    }
    namespaces.iter().try_for_each(|it| fields::namespace(it).map(drop))?;
    Ok(Grant { role, namespaces: namespaces.iter().cloned().collect() })
}

/// Converts grants to their form in API responses.
pub fn describe_grants(grants: &Grants) -> Vec<RoleGrant> {
    let describe = |grant: &Grant| RoleGrant {
        role: grant.role.to_string(),
        namespaces: grant.namespaces.iter().cloned().collect(),
    };
    grants.as_slice().iter().map(describe).collect()
}

/// Describes an API token without its secret. For a person's token, the description contains the
/// roles that the token currently has.
pub fn describe_token(trust: &Trust, id: &str, token: &ApiToken) -> TokenInfo {
    let grants = describe_grants(&match token.owner {
        Some(_) => trust.current_grants(token, now()).unwrap_or_default(),
        None => token.grants(),
    });
    let RoleGrant { role, namespaces } = grants.first().cloned().unwrap_or_default();
    TokenInfo {
        id: id.to_owned(),
        kind: "api".to_owned(),
        name: token.name.clone(),
        role,
        namespaces,
        grants,
        person: trust.owner_of(token).map(|person| person.name.clone()),
        created_at: Time(token.created).to_string(),
        expires_at: token.expires.map(|at| Time(at).to_string()),
        created_by: token.created_by.clone(),
        ..TokenInfo::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_grants_of_a_token_share_the_limit_for_namespaces() {
        let namespaces = vec!["a".to_owned(); MAX_NAMESPACES];
        let mut request = CreateTokenRequest { namespaces, ..CreateTokenRequest::default() };
        assert!(check_namespace_count(&request).is_ok());
        let grant = RoleGrant { role: "viewer".to_owned(), namespaces: vec!["b".to_owned()] };
        request.additional_grants.push(grant);
        assert_eq!(check_namespace_count(&request).unwrap_err().code(), codes::INVALID_NAMESPACES);
    }
}
