//! API operations for people and their personal tokens.

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    self as wire, CreateTokenRequest, CreateTokenResponse, ListPeopleRequest, ListPeopleResponse,
    ListTokensRequest, ListTokensResponse, RevokePersonRequest, RevokePersonResponse,
    RevokeTokenRequest, RevokeTokenResponse,
};
use tenon_signin::Lifetimes;
use tenon_trust::{
    ApiToken, Change, Millis, PeopleChange, Person, Token, TokenKind, TokenOwner, Trust,
};

use crate::access::now;
use crate::api::{Api, RequestContext};
use crate::identity::tokens::{describe_grants, describe_token, new_token_record};

/// Maximum number of personal tokens per person, including recently expired ones.
const MAX_PERSONAL_TOKENS: usize = 100;

impl Api {
    /// Lists the people who have a session or a personal token, sorted by name.
    pub async fn list_people(
        &self,
        _: ListPeopleRequest,
        context: RequestContext,
    ) -> Result<ListPeopleResponse> {
        self.barrier(&context).await?;
        let (uses, _) = self.token_uses(context.deadline).await;
        let trust = self.node.trust().borrow().clone();
        let describe = |(id, person): (&String, &Person)| {
            let own_uses = trust.tokens_of(id).filter_map(|(token, _)| uses.get(token));
            // All times have the same format, so the greatest text is the latest time.
            let last_seen_at = own_uses.map(|used| &used.at).max().cloned();
            wire::Person { last_seen_at, ..describe_person(&trust, id, person) }
        };
        let mut people: Vec<_> = trust.people.iter().map(describe).collect();
        people.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(ListPeopleResponse { people })
    }

    /// Revokes all sessions and personal tokens of a person.
    pub async fn revoke_person(
        &self,
        request: RevokePersonRequest,
        context: RequestContext,
    ) -> Result<RevokePersonResponse> {
        let wanted = request.person;
        context.caller.add_audit_detail(format!("person {wanted}"));
        self.barrier(&context).await?;
        let trust = self.node.trust().borrow().clone();
        let by_name = || trust.people.iter().find(|(_, person)| person.name == wanted);
        let (id, person) =
            trust.people.get_key_value(&wanted).or_else(by_name).ok_or_else(|| {
                Fault::new(
                    codes::NOT_FOUND_PERSON,
                    format!("no person named {wanted:?} has a session or a personal token"),
                )
                .hint("`tenon people list` lists everyone who has access")
            })?;
        self.change_people(PeopleChange::Revoke { id: id.clone() }, &context).await?;
        Ok(RevokePersonResponse { person: Some(describe_person(&trust, id, person)) })
    }

    /// Creates a token that belongs to the caller. At any time, the token permits only what both
    /// its own grants and the person's current grants permit.
    pub async fn create_personal_token(
        &self,
        request: CreateTokenRequest,
        context: RequestContext,
    ) -> Result<CreateTokenResponse> {
        let person = self.signed_in_person(&context.caller)?;
        let lifetime =
            personal_token_lifetime(request.seconds, &self.require_sign_in()?.lifetimes)?;
        let token = Token::random(TokenKind::Api, self.node.authority()?.fingerprint()?)?;
        let mut record = new_token_record(&request, &token, &context.caller)?;
        let trust = self.node.trust().borrow().clone();
        check_token_count(&trust, &person)?;
        record.expires = Some(record.created + lifetime);
        record.owner = Some(TokenOwner { person, is_personal: true });
        if trust.current_grants(&record, record.created).is_none() {
            let own = context.caller.grants().cloned().unwrap_or_default();
            let message = format!(
                "a personal token with the roles {} would permit nothing, because your roles are {own}",
                record.grants()
            );
            return Err(Fault::new(codes::DENIED_ROLE, message)
                .hint("request a role and namespaces that you have"));
        }
        context.caller.add_audit_detail(format!(
            "personal token {} for {} as {}",
            token.id,
            record.name,
            record.grants()
        ));
        let info = describe_token(&trust, &token.id, &record);
        self.change_trust(Change::AddToken(token.id.clone(), record), &context).await?;
        Ok(CreateTokenResponse { token: token.reveal(), info: Some(info) })
    }

    /// Lists the sessions and personal tokens of the caller.
    pub async fn list_personal_tokens(
        &self,
        request: ListTokensRequest,
        context: RequestContext,
    ) -> Result<ListTokensResponse> {
        let person = self.signed_in_person(&context.caller)?;
        self.barrier(&context).await?;
        let mut list = self.list_tokens(request, context).await?;
        let trust = self.node.trust().borrow().clone();
        list.tokens.retain(|info| {
            trust.tokens.get(&info.id).is_some_and(|token| token.belongs_to(&person))
        });
        Ok(list)
    }

    /// Revokes a session or a personal token of the caller.
    pub async fn revoke_personal_token(
        &self,
        request: RevokeTokenRequest,
        context: RequestContext,
    ) -> Result<RevokeTokenResponse> {
        let person = self.signed_in_person(&context.caller)?;
        context.caller.add_audit_detail(format!("token {}", request.id));
        self.barrier(&context).await?;
        let is_own = self
            .node
            .trust()
            .borrow()
            .tokens
            .get(&request.id)
            .is_some_and(|token| token.belongs_to(&person));
        if !is_own {
            return Err(Fault::new(
                codes::NOT_FOUND_TOKEN,
                format!("you have no token with the ID {:?}", request.id),
            )
            .hint("`tenon tokens list --personal` lists your tokens"));
        }
        self.change_trust(Change::RemoveToken(request.id), &context).await?;
        Ok(RevokeTokenResponse {})
    }
}

/// Returns the lifetime of a new personal token. 0 seconds selects the default.
fn personal_token_lifetime(seconds: u64, lifetimes: &Lifetimes) -> Result<Millis> {
    match Millis::try_from(seconds).unwrap_or(Millis::MAX).saturating_mul(1000) {
        0 => Ok(lifetimes.personal_token),
        lifetime if lifetime <= lifetimes.max_personal_token => Ok(lifetime),
        _ => {
            let hours = lifetimes.max_personal_token / 3_600_000;
            Err(Fault::new(
                codes::INVALID_SECONDS,
                format!("a personal token can be valid for at most {hours} hours"),
            )
            .field("seconds"))
        }
    }
}

fn check_token_count(trust: &Trust, person: &str) -> Result<()> {
    if trust.tokens_of(person).filter(|(_, token)| token.is_personal()).count()
        < MAX_PERSONAL_TOKENS
    {
        return Ok(());
    }
    Err(Fault::new(
        codes::CONFLICT_TOO_MANY_TOKENS,
        format!("you already have {MAX_PERSONAL_TOKENS} personal tokens"),
    )
    .hint("revoke unused tokens with `tenon tokens revoke --personal ID`"))
}

fn describe_person(trust: &Trust, id: &str, person: &Person) -> wire::Person {
    let count = |is_kind: fn(&ApiToken) -> bool| {
        let tokens =
            trust.tokens_of(id).filter(|(_, token)| is_kind(token) && !token.is_expired(now()));
        u32::try_from(tokens.count()).unwrap_or(u32::MAX)
    };
    wire::Person {
        id: id.to_owned(),
        name: person.name.clone(),
        issuer: person.issuer.clone(),
        groups: person.groups.clone(),
        grants: if person.is_active(now()) { describe_grants(&person.grants) } else { Vec::new() },
        refreshed_at: Time(person.refreshed).to_string(),
        sessions: count(ApiToken::is_sign_in_session),
        personal_tokens: count(ApiToken::is_personal),
        last_seen_at: None,
    }
}
