//! Asks the cluster for a verdict, and compares its commit with `HEAD` of the clone.

use serde::Serialize;
use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{
    GetBranchVerdictRequest, GetCommitVerdictRequest, GetPullRequestVerdictRequest, Repository,
    Verdict, VerdictSource,
};

use crate::args::CheckStatusArgs;
use crate::codes;
use crate::current_clone::CurrentClone;

/// The minimum length of an abbreviated commit ID. Shorter numbers mean pull requests.
const MIN_COMMIT_DIGITS: usize = 7;

/// The output of `tenon status`.
#[derive(Default, Serialize)]
pub struct Report {
    /// If the cluster has checked another commit than `HEAD`, this describes `HEAD`, without checks.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// Only set if the report is about the current branch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Checkout>,
    /// Whether the cluster has not noticed a commit that was pushed.
    #[serde(skip)]
    pub is_unseen: bool,
    /// Whether the user has named the current branch or its pull request, but `HEAD` is another commit.
    #[serde(skip)]
    pub differs_from_head: bool,
}

/// The state of the clone.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Checkout {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    pub head: HeadState,
    /// The latest commit of the branch according to the cluster. `None` if it is `HEAD` or unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_commit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_uncommitted_changes: Option<bool>,
}

/// The relation between `HEAD` and the commit that the cluster knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum HeadState {
    Current,
    NotPushed,
    /// `HEAD` was pushed, but no event has reported this.
    NotSeen,
    /// The branch has moved on.
    Outdated,
}

impl Report {
    pub fn exit(&self) -> Exit {
        let is_running =
            || self.verdict.checks.iter().any(|check| check.is_needed && check.state == "running");
        match &*self.verdict.state {
            "passed" => Exit::Success,
            "failed" => Exit::TaskFailed,
            "cancelled" => Exit::Cancelled,
            "running" => Exit::StillRunning,
            _ if self.is_unseen || is_running() => Exit::StillRunning,
            _ => Exit::Unchecked,
        }
    }
}

/// The pull request, branch or commit that the user asks about.
enum Subject {
    /// The current branch, with the ID of `HEAD`.
    Head(String),
    PullRequest(u64),
    Commit(String),
    /// An empty name means the main branch.
    Branch(String),
}

impl Subject {
    fn parse(text: &str, clone: Option<&CurrentClone>) -> Subject {
        let is_long = text.len() >= MIN_COMMIT_DIGITS;
        let digits = text.strip_prefix('#').or((!is_long).then_some(text));
        if let Some(number) = digits.and_then(|digits| digits.parse().ok()) {
            return Subject::PullRequest(number);
        }
        if clone.is_some_and(|clone| clone.has_branch(text)) {
            return Subject::Branch(text.to_owned());
        }
        let is_id = is_long && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match clone.and_then(|clone| clone.resolve(text)) {
            Some(commit) => Subject::Commit(commit),
            None if is_id => Subject::Commit(text.to_owned()),
            None => Subject::Branch(text.to_owned()),
        }
    }
}

/// A question about one subject, which can be repeated.
pub struct Lookup<'a> {
    client: &'a Client,
    repository: &'a Repository,
    clone: Option<&'a CurrentClone>,
    subject: Subject,
    /// Whether a commit that the cluster does not know can still arrive.
    waits: bool,
}

impl<'a> Lookup<'a> {
    pub fn new(
        client: &'a Client,
        repository: &'a Repository,
        clone: Option<&'a CurrentClone>,
        args: &CheckStatusArgs,
    ) -> Result<Lookup<'a>, Failure> {
        let subject = match (&args.subject, clone) {
            (Some(text), _) => Subject::parse(text, clone),
            (None, Some(clone)) => return Lookup::for_head(client, repository, clone),
            (None, None) => Subject::Branch(String::new()),
        };
        Ok(Lookup { client, repository, clone, subject, waits: args.wait })
    }

    pub fn for_head(
        client: &'a Client,
        repository: &'a Repository,
        clone: &'a CurrentClone,
    ) -> Result<Lookup<'a>, Failure> {
        let head = clone.resolve("HEAD").ok_or_else(|| {
            Failure::new(Exit::Usage, "the current branch has no commits")
                .code(codes::CLONE_UNREADABLE)
                .hint("commit and push your files, or name a pull request, commit or branch")
        })?;
        let subject = Subject::Head(head);
        Ok(Lookup { client, repository, clone: Some(clone), subject, waits: false })
    }

    pub async fn read(&self) -> Result<Report, Failure> {
        if let (Subject::Head(head), Some(clone)) = (&self.subject, self.clone) {
            return self.compare_with_head(clone, head).await;
        }
        match (self.request().await, &self.subject) {
            (Err(error), Subject::Commit(commit)) if self.waits && is_unknown(&error) => {
                let verdict =
                    self.describe_unchecked(commit, "The cluster has not seen this commit");
                Ok(Report { verdict, is_unseen: true, ..Report::default() })
            }
            (verdict, _) => self.check_for_unseen_push(verdict?).await,
        }
    }

    /// Replaces the verdict of a named pull request or branch, if this clone has pushed a newer commit.
    async fn check_for_unseen_push(&self, verdict: Verdict) -> Result<Report, Failure> {
        if let Some(clone) = self.clone.filter(|_| self.is_current_branch(&verdict))
            && let Some(head) = clone.resolve("HEAD").filter(|head| *head != verdict.commit)
        {
            let report = self.compare_with_head(clone, &head).await?;
            if report.is_unseen {
                return Ok(report);
            }
        }
        Ok(Report { verdict, ..Report::default() })
    }

    /// Returns whether the user has named the current branch, or its open pull request.
    fn is_current_branch(&self, verdict: &Verdict) -> bool {
        let request = verdict.pull_request.as_ref().filter(|request| request.is_open);
        let branch = match &self.subject {
            Subject::PullRequest(_) => request.map(|request| &request.source_branch),
            Subject::Branch(name) => Some(name),
            Subject::Head(_) | Subject::Commit(_) => None,
        };
        branch.is_some() && branch == self.clone.and_then(|clone| clone.branch.as_ref())
    }

    /// Returns the verdict that the cluster has for the subject, even if it is for another commit than
    /// `HEAD`. `None` if it has none.
    pub async fn read_latest(&self) -> Result<Option<Verdict>, Failure> {
        Ok(if_known(self.request().await)?)
    }

    /// Adds the remarks about the clone that do not affect the result.
    pub fn add_local_state(&self, report: &mut Report) {
        let Some(clone) = self.clone else { return };
        let commit = &report.verdict.commit;
        if let Some(checkout) = &mut report.checkout {
            checkout.has_uncommitted_changes = clone.has_changes_since(commit);
        }
        report.differs_from_head = self.is_current_branch(&report.verdict)
            && clone.resolve("HEAD").as_ref() != Some(commit);
    }

    async fn request(&self) -> tenon_client::Result<Verdict> {
        match &self.subject {
            &Subject::PullRequest(number) => {
                let name = self.repository.name.clone();
                self.client
                    .get_pull_request_verdict(GetPullRequestVerdictRequest { name, number })
                    .await
            }
            Subject::Commit(commit) => self.request_commit(commit).await,
            Subject::Branch(branch) => self.request_branch(branch).await,
            Subject::Head(head) => {
                if let Some(branch) = self.clone.and_then(|clone| clone.branch.as_ref())
                    && let Some(verdict) = if_known(self.request_branch(branch).await)?
                {
                    return Ok(verdict);
                }
                // The branch can have another name on the server.
                self.request_commit(head).await
            }
        }
    }

    async fn request_commit(&self, commit: &str) -> tenon_client::Result<Verdict> {
        let (name, commit) = (self.repository.name.clone(), commit.to_owned());
        self.client.get_commit_verdict(GetCommitVerdictRequest { name, commit }).await
    }

    /// Prefers a pull request from a fork among the remotes to a branch of the repository itself.
    async fn request_branch(&self, branch: &str) -> tenon_client::Result<Verdict> {
        let request = |fork: String| {
            let (name, branch) = (self.repository.name.clone(), branch.to_owned());
            self.client.get_branch_verdict(GetBranchVerdictRequest { name, branch, fork })
        };
        for fork in self.clone.map(|clone| clone.list_forks(self.repository)).unwrap_or_default() {
            if let Some(verdict) = if_known(request(fork).await)? {
                return Ok(verdict);
            }
        }
        request(String::new()).await
    }

    async fn compare_with_head(&self, clone: &CurrentClone, head: &str) -> Result<Report, Failure> {
        let checkout = |state, cluster_commit| Checkout {
            branch: clone.branch.clone(),
            head: state,
            cluster_commit,
            has_uncommitted_changes: None,
        };
        let latest = match self.read_latest().await? {
            Some(verdict) if verdict.commit == head => {
                let checkout = Some(checkout(HeadState::Current, None));
                return Ok(Report { verdict, checkout, ..Report::default() });
            }
            latest => latest,
        };
        if let Some(verdict) = self.read_upstream(clone, head).await? {
            let checkout = Some(checkout(HeadState::Current, None));
            return Ok(Report { verdict, checkout, ..Report::default() });
        }
        let (state, text) = match &latest {
            Some(latest) if self.has_replaced(clone, latest, head).await? => (
                HeadState::Outdated,
                "HEAD is no longer the latest commit of the branch; run git pull",
            ),
            _ if clone.is_pushed(head, latest.as_ref().and(clone.branch.as_deref()))
                || clone.has_untracked_upstream() =>
            {
                (HeadState::NotSeen, "The cluster has not seen the push of this commit yet")
            }
            _ => (HeadState::NotPushed, "This commit is not pushed; run git push"),
        };
        let (cluster_commit, pull_request) =
            latest.map(|latest| (latest.commit, latest.pull_request)).unzip();
        let pull_request = pull_request.flatten();
        Ok(Report {
            verdict: Verdict { pull_request, ..self.describe_unchecked(head, text) },
            checkout: Some(checkout(state, cluster_commit)),
            is_unseen: state == HeadState::NotSeen,
            differs_from_head: false,
        })
    }

    /// Returns the verdict of `head` if the current branch was pushed only under another name.
    async fn read_upstream(
        &self,
        clone: &CurrentClone,
        head: &str,
    ) -> Result<Option<Verdict>, Failure> {
        let upstream = clone.upstream().filter(|name| Some(name) != clone.branch.as_ref());
        let Some(upstream) = upstream.filter(|_| !clone.is_pushed(head, clone.branch.as_deref()))
        else {
            return Ok(None);
        };
        Ok(if_known(self.request_branch(&upstream).await)?.filter(|verdict| verdict.commit == head))
    }

    /// Returns whether the commit of a verdict was pushed to the current branch after `head`.
    async fn has_replaced(
        &self,
        clone: &CurrentClone,
        latest: &Verdict,
        head: &str,
    ) -> Result<bool, Failure> {
        if clone.is_ancestor(head, &latest.commit) {
            return Ok(true);
        }
        let earlier = if_known(self.request_commit(head).await)?.unwrap_or_default();
        let had_head = |source: &VerdictSource| {
            !source.is_current && Some(&source.name) == clone.branch.as_ref()
        };
        Ok(earlier.sources.iter().any(had_head))
    }

    fn describe_unchecked(&self, commit: &str, description: &str) -> Verdict {
        Verdict {
            repository: self.repository.name.clone(),
            commit: commit.to_owned(),
            state: "unchecked".to_owned(),
            description: description.to_owned(),
            ..Verdict::default()
        }
    }
}

fn is_unknown(error: &tenon_client::Error) -> bool {
    [codes::NOT_FOUND_BRANCH, codes::NOT_FOUND_COMMIT].contains(&error.code())
}

/// Turns the error for an unknown branch or commit into `None`.
fn if_known(result: tenon_client::Result<Verdict>) -> tenon_client::Result<Option<Verdict>> {
    match result {
        Err(error) if is_unknown(&error) => Ok(None),
        result => result.map(Some),
    }
}
