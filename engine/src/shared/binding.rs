//! Decides which claim a name refers to in a run with the current rules. The decision holds for the rest of
//! the run.
//!
//! | the name is that of | the run gets |
//! |---|---|
//! | one of its templates, or a claim that its parent has lent | that claim |
//! | a claim of the machine, in a local run | its directory |
//! | a shared claim to which its origin may write | that claim |
//! | another shared claim | a copy, to which only a pull request may write |
//! | a PersistentVolumeClaim in its files | a new shared claim; a pull request, an empty directory |

use tenon_tekton::names::is_subdomain;

use super::{MAX_CLAIMS, SharedClaims};
use crate::claims::{RunClaims, claim_key};
use crate::origin::ClaimAccess;
use crate::run::{ClaimProblem, Run};

impl SharedClaims {
    /// Lets a run use the claim with this name. `of_parent` contains the claims of the run that has
    /// started it.
    pub(crate) fn bind(
        &mut self,
        run: &mut Run,
        name: &str,
        writes: bool,
        of_parent: Option<&RunClaims>,
    ) -> Result<(), ClaimProblem> {
        let namespace = run.header.namespace.clone();
        let key = claim_key(&namespace, name);
        if run.awaited_claims.contains(name) {
            return Err(ClaimProblem::OfParent);
        }
        if let Some(repository) = run.read_only_copies.get(name).filter(|_| writes) {
            return Err(ClaimProblem::Reserved(repository.clone()));
        }
        if run.claims.contains(&key) || self.held(run.id(), &namespace, name).is_some() {
            return Ok(());
        }
        if run.header.has_local_claim(name) {
            run.claims.add_unused(key);
            return Ok(());
        }
        if !self.contains(&key) {
            if run.header.is_local() || !run.header.defines_claim(name) || !is_subdomain(name) {
                return Err(ClaimProblem::Missing);
            }
            if run.is_proposal() {
                run.claims.add_unused(key);
                return Ok(());
            }
            if self.count_in(&namespace) >= MAX_CLAIMS {
                return Err(ClaimProblem::NamespaceFull);
            }
            self.create(run.latest(), key.clone(), None);
        }
        let claim = self.claims.get(&key).ok_or(ClaimProblem::Missing)?;
        let origin = run.materials.origin.as_deref();
        let access = origin.map(|origin| origin.claim_access(claim.reserved_by.is_some()));
        if access != Some(ClaimAccess::PrivateCopy) {
            self.hold(run, key);
            return Ok(());
        }
        let reserved_by = claim.reserved_by.clone().filter(|_| !run.is_proposal());
        if let Some(repository) = reserved_by.as_ref().filter(|_| writes) {
            return Err(ClaimProblem::Reserved(repository.clone()));
        }
        // A nested run continues with the files of its parent's copy.
        let parent_copy = of_parent.and_then(|claims| claims.get(&namespace, name));
        if parent_copy.is_none() && claim.lost.is_some() {
            return Err(ClaimProblem::Lost(claim.home_of_lost_files().map(str::to_owned)));
        }
        let original = parent_copy.or(claim.place.as_ref());
        if original.is_some_and(|original| original.private_copy().is_none()) {
            return Err(ClaimProblem::NotCopyable);
        }
        run.claims.add_copy(key, original);
        run.read_only_copies.extend(reserved_by.map(|repository| (name.to_owned(), repository)));
        Ok(())
    }

    fn count_in(&self, namespace: &str) -> usize {
        let prefix = claim_key(namespace, "");
        let from_prefix = self.claims.range(prefix.clone()..);
        from_prefix.take_while(|(key, _)| key.starts_with(&prefix)).count()
    }
}
