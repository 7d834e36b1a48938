//! Commands in comments on pull requests and commits, such as `/retest`, and the replies to them.

use serde_json::json;

use crate::api::{ApiCall, RepositoryApi};
use crate::forge::Forge;
use crate::refs::{from_branch, from_tag};
use crate::status::truncate_text;

/// The beginning of each reply, by which Tenon recognises its own comments.
const REPLY_PREFIX: &str = "Tenon did not execute this command: ";
/// The maximum number of characters of the reason in a reply.
const MAX_REPLY_CHARS: usize = 1_000;
const COMMANDS: [&str; 4] = ["/test", "/retest", "/cancel", "/ok-to-test"];
/// The command and the argument that approve the author of a pull request as a contributor.
const ALWAYS: (&str, &str) = ("/ok-to-test", "always");

/// A slash command in a comment, such as `/test`. The optional argument names one of the
/// PipelineRuns defined in the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommentCommand {
    /// `/test`: starts all PipelineRuns that match the pull request. With a name, starts this
    /// PipelineRun even if it does not match.
    Test(Option<String>),
    /// `/retest`: like `/test`, but skips PipelineRuns that have already succeeded for this commit.
    Retest(Option<String>),
    /// `/cancel`: cancels the runs of the pull request.
    Cancel(Option<String>),
    /// `/ok-to-test`: permits the runs of a pull request whose author has no write permission.
    OkToTest(Option<String>),
}

impl CommentCommand {
    /// Returns the first command in a comment. A command must be at the beginning of a line.
    pub fn parse(comment: &str) -> Option<CommentCommand> {
        let (command, mut words) = find_command(comment)?;
        let is_option = |word: &str| word.contains([':', '=']) || (command, word) == ALWAYS;
        let name = words.find(|word| !is_option(word)).map(str::to_owned);
        Some(match command {
            "/test" => CommentCommand::Test(name),
            "/retest" => CommentCommand::Retest(name),
            "/cancel" => CommentCommand::Cancel(name),
            _ => CommentCommand::OkToTest(name),
        })
    }

    /// Returns whether a comment is a reply of Tenon. A reply must not match `on-comment`.
    pub fn is_reply(comment: &str) -> bool {
        comment.starts_with(REPLY_PREFIX)
    }

    /// Returns whether a comment has an approval or params anywhere but at its start. They may then
    /// be part of a quotation, such as a log that a stranger has supplied.
    pub fn may_be_quoted(comment: &str) -> bool {
        // An indented line is a code block.
        let first_word = comment.trim_start_matches(['\r', '\n']).split(char::is_whitespace).next();
        let is_first = first_word.is_some_and(|word| COMMANDS.contains(&word));
        let approves = matches!(CommentCommand::parse(comment), Some(CommentCommand::OkToTest(_)));
        !is_first && (approves || !CommentCommand::parse_params(comment).is_empty())
    }

    /// Returns whether a comment contains `/ok-to-test always`, which also approves all later pull
    /// requests of the same author. The only other word in the line can be a commit, because `always`
    /// could otherwise be part of a sentence.
    pub fn approves_contributor(comment: &str) -> bool {
        let Some((command, words)) = find_command(comment) else { return false };
        let (always, others): (Vec<&str>, Vec<&str>) =
            words.partition(|word| (command, *word) == ALWAYS);
        let is_commit = |word: &&str| word.bytes().all(|byte| byte.is_ascii_hexdigit());
        !always.is_empty() && others.len() <= 1 && others.iter().all(is_commit)
    }

    /// Parses the template variable assignments in a comment command, such as `level=3` in `/test
    /// unit level=3`.
    pub fn parse_params(comment: &str) -> Vec<(String, String)> {
        let words = find_command(comment).into_iter().flat_map(|(_, words)| words);
        let pairs = words.filter_map(|word| word.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Returns whether a comment contains more than a command, the name of a PipelineRun to start,
    /// and a branch or tag.
    pub fn has_free_text(comment: &str) -> bool {
        let command_words = match CommentCommand::parse(comment) {
            Some(CommentCommand::Test(Some(_)) | CommentCommand::Retest(Some(_))) => 2,
            Some(_) => 1,
            None => 0,
        };
        let branch_words = usize::from(CommentCommand::parse_branch(comment).is_some());
        comment.split_whitespace().count() > command_words + branch_words
    }

    /// Parses the branch or tag from a command such as `/test branch:next` or `/test tag:v1`. Tags
    /// are returned as `refs/tags/…`. Returns `None` if the command names neither.
    pub fn parse_branch(comment: &str) -> Option<String> {
        let (_, mut words) = find_command(comment)?;
        words.find_map(|word| match word.split_once(':')? {
            ("branch", name) => Some(from_branch(name)),
            ("tag", name) => Some(from_tag(name)),
            _ => None,
        })
    }
}

impl RepositoryApi<'_> {
    /// Builds the request that says in a pull request why a command had no effect. Returns `None` if
    /// there is no token.
    pub fn build_reply_call(&self, number: u64, why: &str) -> Option<ApiCall> {
        // A second line could begin with a command, and `@` would notify users.
        let why = truncate_text(why, MAX_REPLY_CHARS).replace(char::is_control, " ");
        let text = format!("{REPLY_PREFIX}{}", why.replace('@', "@\u{200b}"));
        let (requests, comments, body) = match self.forge {
            Forge::GitHub | Forge::Gitea => ("issues", "comments", json!({"body": text})),
            Forge::GitLab => ("merge_requests", "notes", json!({"body": text})),
            Forge::Bitbucket => ("pullrequests", "comments", json!({"content": {"raw": text}})),
            Forge::BitbucketServer => ("pull-requests", "comments", json!({"text": text})),
            Forge::Git => return None,
        };
        let url = format!("{}/{requests}/{number}/{comments}", self.repository_url);
        self.has_token().then(|| self.build_call("POST", url, Some(body)))
    }
}

/// Returns the first command in a comment, and the other words of its line. Code blocks are skipped,
/// because they quote commands or the output of programs.
fn find_command(comment: &str) -> Option<(&str, impl Iterator<Item = &str>)> {
    let mut is_code = false;
    comment.lines().find_map(|line| {
        is_code ^= ["```", "~~~"].iter().any(|fence| line.trim_start().starts_with(fence));
        let mut words = line.split_whitespace();
        let command = words.next()?;
        (COMMANDS.contains(&command) && !is_code).then_some((command, words))
    })
}
