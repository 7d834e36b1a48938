//! API operations for claims: PersistentVolumeClaims that outlive a run.

use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    Claim, CreateClaimRequest, GetClaimRequest, ListClaimsRequest, ListClaimsResponse,
    RemoveClaimRequest, RemoveClaimResponse,
};
use tenon_query::fields;
use tenon_replica::command::{ChangeClaim, ClaimChange};
use tenon_service::blocking;

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    /// Lists the persistent workspace volumes (claims) that the caller may see.
    pub async fn list_claims(
        &self,
        request: ListClaimsRequest,
        context: RequestContext,
    ) -> Result<ListClaimsResponse> {
        let wanted = request.namespace;
        if !wanted.is_empty() {
            fields::namespace(&wanted)?;
            context.caller.check_namespace(&wanted)?;
        }
        let mut claims = self.all_claims(&context).await?;
        let is_wanted = |namespace: &str| wanted.is_empty() || wanted == namespace;
        claims.retain(|it| is_wanted(&it.namespace) && context.caller.can_access(&it.namespace));
        Ok(ListClaimsResponse { claims })
    }

    pub async fn get_claim(
        &self,
        request: GetClaimRequest,
        context: RequestContext,
    ) -> Result<Claim> {
        let claim = claim_key(&request.namespace, &request.name, &context)?;
        self.find_claim(claim, &context).await
    }

    /// Creates a claim, or updates its settings if it exists. A claim is a workspace volume whose
    /// files outlive a run.
    pub async fn create_claim(
        &self,
        request: CreateClaimRequest,
        context: RequestContext,
    ) -> Result<Claim> {
        let claim = claim_key(&request.namespace, &request.name, &context)?;
        let saves = match &*request.snapshots {
            "" => None,
            "task-end" => Some(true),
            "never" => Some(false),
            other => {
                let message =
                    format!("unknown value {other:?} for snapshots; use task-end or never");
                return Err(Fault::new(codes::INVALID_SNAPSHOTS, message).field("snapshots"));
            }
        };
        self.change_claim(claim.clone(), ClaimChange::Make { saves }, &context).await?;
        self.find_claim(claim, &context).await
    }

    /// Deletes a claim, with all files that it contains.
    pub async fn remove_claim(
        &self,
        request: RemoveClaimRequest,
        context: RequestContext,
    ) -> Result<RemoveClaimResponse> {
        let claim = claim_key(&request.namespace, &request.name, &context)?;
        // The coordinator replaces this placeholder with the ID of the claim.
        let remove = ClaimChange::Remove { id: RunId::default() };
        self.change_claim(claim, remove, &context).await?;
        Ok(RemoveClaimResponse {})
    }

    async fn change_claim(
        &self,
        (namespace, name): (String, String),
        change: ClaimChange,
        context: &RequestContext,
    ) -> Result<()> {
        self.perform(ChangeClaim { time: Time(now()), namespace, name, change }, context).await
    }

    async fn all_claims(&self, context: &RequestContext) -> Result<Vec<Claim>> {
        self.barrier(context).await?;
        let node = self.node.clone();
        self.node.wait_for_file_check().await;
        self.before_deadline(context, blocking(move || node.claims())).await
    }

    async fn find_claim(
        &self,
        (namespace, name): (String, String),
        context: &RequestContext,
    ) -> Result<Claim> {
        let mut claims = self.all_claims(context).await?.into_iter();
        let found = claims.find(|claim| claim.namespace == namespace && claim.name == name);
        found.ok_or_else(|| Fault::no_such_claim(&namespace, &name))
    }
}

/// Returns the namespace and the name of the claim in a request. Fails if the name is invalid or
/// the caller has no access to the namespace.
fn claim_key(namespace: &str, name: &str, context: &RequestContext) -> Result<(String, String)> {
    let namespace = context.caller.resolve_namespace(namespace);
    let namespace = fields::namespace(&namespace)?;
    if !tenon_tekton::names::is_subdomain(name) {
        let message = format!("{name:?} is not a valid name for a claim");
        return Err(Fault::new(codes::INVALID_CLAIM, message)
            .hint(
                "use at most 253 lower-case letters, digits, dashes and dots; the first and last \
                 character must be a letter or digit",
            )
            .field("name"));
    }
    context.caller.add_audit_detail(format!("claim {namespace}/{name}"));
    context.caller.check_namespace(namespace)?;
    Ok((namespace.to_owned(), name.to_owned()))
}
