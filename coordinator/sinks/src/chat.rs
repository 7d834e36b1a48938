//! Chat messages about broken pipelines, failed releases and waiting approvals.
//!
//! The names and error messages in them come from users, so characters with a special meaning are
//! escaped for each chat.

use serde_json::{Value, json};
use tenon_engine::event::Status;
use tenon_engine::wording::describe;
use tenon_engine::{Event, PipelineKey, RunId, Time, VerifiedOrigin};
use tenon_excerpt::FailureCause;

use crate::message::Message;
use crate::sink::Format;

/// The maximum number of characters of a run's error message in a chat message.
const MAX_ERROR_CHARS: usize = 300;
/// The maximum number of characters of log lines in a chat message. Discord rejects messages with
/// more than 2000 characters.
const MAX_EXCERPT_CHARS: usize = 1000;
/// The maximum number of characters of a commit's title, of its author, or of a list of approvers.
const MAX_LINE_CHARS: usize = 100;
/// The maximum number of characters of a message to Discord.
const MAX_DISCORD_CHARS: usize = 2000;
/// The number of characters of a commit ID in a message.
const SHORT_COMMIT_CHARS: usize = 7;

/// The name of a run, and the details of its commit. Unknown values are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunDetails {
    /// The name under which people know the run, such as `shop/ci #4`.
    pub name: String,
    /// The argument that selects the run in a command, such as `shop/ci#4`.
    pub argument: String,
    /// The first line of the commit message.
    pub commit_title: String,
    /// The name of the commit's author.
    pub author: String,
}

/// The question, approvers and deadline of a waiting Approval task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApprovalQuestion {
    /// The question that the approvers see. Empty if the task has none.
    pub question: String,
    /// The people and roles that can answer. `None` if any submitter can.
    pub approvers: Option<String>,
    /// The time at which the task fails without an answer.
    pub expires: Option<Time>,
}

/// The run that a notice is about.
pub struct ReportedRun {
    name: String,
    argument: String,
    page: String,
    /// The line about the commit. `None` if the run has none.
    commit: Option<String>,
}

impl ReportedRun {
    /// `event` is any event of the run, and `base` is the URL of Tenon's web page.
    pub fn new(
        id: RunId,
        event: &Event,
        origin: &VerifiedOrigin,
        details: Option<RunDetails>,
        base: &str,
    ) -> ReportedRun {
        let details = details.unwrap_or_else(|| RunDetails {
            name: event.pipeline_run.clone().or(event.task_run.clone()).unwrap_or_default(),
            argument: id.to_string(),
            ..RunDetails::default()
        });
        ReportedRun {
            commit: describe_commit(origin, &details),
            name: details.name,
            argument: details.argument,
            page: format!("{}/runs/{id}", base.trim_end_matches('/')),
        }
    }
}

/// Returns a line such as `Commit 3f2a1bc on main by Ann Lee: Round prices`.
fn describe_commit(origin: &VerifiedOrigin, details: &RunDetails) -> Option<String> {
    if origin.commit.is_empty() {
        return None;
    }
    let mut text = format!("Commit {}", inert_line(&origin.commit, SHORT_COMMIT_CHARS));
    let branch = PipelineKey::new(origin, "").describe_branch();
    let parts = [(" on ", &branch), (" by ", &details.author), (": ", &details.commit_title)];
    for (separator, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        text.push_str(separator);
        text.push_str(&inert_line(value, MAX_LINE_CHARS));
    }
    Some(text)
}

/// Returns the beginning of a user's text as one line in which no chat finds a link or a mention.
///
/// Escaping is not enough, because chats turn plain URLs, host names and `@name` into links. A
/// zero-width space breaks them up.
fn inert_line(text: &str, max_chars: usize) -> String {
    let is_direction_mark =
        |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_hidden = |c: char| c.is_control() || c.is_whitespace() || is_direction_mark(c);
    let characters = text.trim().chars().take(max_chars);
    let mut characters = characters.map(|c| if is_hidden(c) { ' ' } else { c }).peekable();
    let mut line = String::new();
    while let Some(character) = characters.next() {
        line.push(character);
        let is_joined = characters.peek().is_some_and(|next| match character {
            // Version numbers stay as they are.
            '.' => next.is_alphabetic(),
            '@' | ':' | '#' | '~' | '`' => *next != ' ',
            _ => false,
        });
        if is_joined {
            line.push('\u{200b}');
        }
    }
    line
}

/// The kind of news in a notice, which determines its symbol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tone {
    Good,
    #[default]
    Bad,
    Waiting,
}

/// The content of a chat notification, independent of the chat service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChatNotice {
    /// The first line, which summarizes the message.
    pub head: String,
    pub tone: Tone,
    /// The name of the run and the URL of its page.
    pub link: Option<(String, String)>,
    /// Additional text after the link.
    pub rest: String,
    /// The lines below the headline, such as the commit's title and author.
    pub lines: Vec<String>,
    /// The lines of the log that contain the error, or a suggested command.
    pub excerpt: String,
}

impl ChatNotice {
    /// Creates a notice for a run that has succeeded or failed. `cause` is the cause of the failure,
    /// if known.
    pub fn from_run_end(
        event: &Event,
        head: String,
        cause: Option<FailureCause>,
        run: ReportedRun,
    ) -> ChatNotice {
        let (tone, how) = match event.status {
            Some(Status::Succeeded) => (Tone::Good, "succeeded"),
            Some(Status::Timeout) => (Tone::Bad, "timed out"),
            Some(Status::InfraFailed) => (Tone::Bad, "failed because of an infrastructure error"),
            _ => (Tone::Bad, "failed"),
        };
        let FailureCause { title, excerpt } = cause.unwrap_or_else(|| FailureCause {
            title: describe(
                "",
                event.message.as_deref().filter(|_| tone == Tone::Bad).unwrap_or_default(),
            ),
            excerpt: Vec::new(),
        });
        let first = title.lines().next().unwrap_or_default();
        let mut rest = how.to_owned();
        if !first.is_empty() {
            rest.push_str(": ");
            rest.extend(first.chars().take(MAX_ERROR_CHARS));
        }
        ChatNotice {
            head,
            tone,
            link: Some((run.name, run.page)),
            rest,
            lines: run.commit.into_iter().collect(),
            excerpt: excerpt.join("\n").chars().take(MAX_EXCERPT_CHARS).collect(),
        }
    }

    /// Creates a notice for the Approval task `task`, which waits for an answer.
    pub fn from_approval(task: &str, approval: &ApprovalQuestion, run: ReportedRun) -> ChatNotice {
        let approvers = approval.approvers.as_deref().unwrap_or("any submitter");
        let mut rest = format!("waits for {}", inert_line(approvers, MAX_LINE_CHARS));
        if let Some(expires) = approval.expires {
            rest = format!("{rest} until {}", expires.to_seconds_string());
        }
        if !approval.question.is_empty() {
            rest = format!("{rest}: {}", inert_line(&approval.question, MAX_ERROR_CHARS));
        }
        ChatNotice {
            head: format!("{task} needs approval"),
            tone: Tone::Waiting,
            link: Some((run.name, run.page)),
            rest,
            lines: run.commit.into_iter().collect(),
            excerpt: format!("tenon runs approve {} --task {task}", run.argument),
        }
    }

    /// Renders the notice in the JSON format of a chat service.
    pub fn message(&self, format: Format, id: String) -> Message {
        let sign = match self.tone {
            Tone::Good => "✅",
            Tone::Bad => "❌",
            Tone::Waiting => "⏳",
        };
        let body = match format {
            Format::Slack => json!({"text": self.text(sign, &TextStyle::SLACK)}),
            Format::Discord => {
                let mut content = self.text(sign, &TextStyle::MARKDOWN);
                if content.chars().count() > MAX_DISCORD_CHARS {
                    let short = ChatNotice { excerpt: String::new(), ..self.clone() };
                    content = short.text(sign, &TextStyle::MARKDOWN);
                }
                json!({"content": content, "allowed_mentions": {"parse": []}})
            }
            Format::Teams => self.card(sign),
            Format::Matrix => json!({
                "msgtype": "m.notice",
                "body": self.text(sign, &TextStyle::PLAIN),
                "format": "org.matrix.custom.html",
                "formatted_body": self.text(sign, &TextStyle::HTML),
                // Without this key, the name of an author in the text counts as a mention.
                "m.mentions": {},
            }),
            _ => json!({"text": self.text(sign, &TextStyle::MARKDOWN)}),
        };
        Message::json(id, &body)
    }

    fn text(&self, sign: &str, style: &TextStyle) -> String {
        let mut text = format!("{sign} {}", (style.bold)(&(style.plain)(&self.head)));
        if let Some((name, page)) = &self.link {
            text = format!("{text}: {}", (style.link)(&(style.plain)(name), page));
        }
        let mut text = format!("{text} {}", (style.plain)(&self.rest)).trim_end().to_owned();
        for line in &self.lines {
            text.push_str(style.line_break);
            text.push_str(&(style.plain)(line));
        }
        if self.excerpt.is_empty() { text } else { text + &(style.code)(&self.excerpt) }
    }

    /// Returns an Adaptive Card, which is the format of Microsoft Teams workflows.
    fn card(&self, sign: &str) -> Value {
        let run = self.link.as_ref().map_or(String::new(), |(name, _)| format!("{name} "));
        let text = |text: String, weight: &str| {
            let run = json!({"type": "TextRun", "text": text, "weight": weight});
            json!({"type": "RichTextBlock", "inlines": [run]})
        };
        let open = |(name, page): &(String, String)| json!({"type": "Action.OpenUrl", "title": name, "url": page});
        let mut body = vec![
            text(format!("{sign} {}", self.head), "Bolder"),
            text(format!("{run}{}", self.rest), "Default"),
        ];
        body.extend(self.lines.iter().map(|line| text(line.clone(), "Default")));
        body.extend(self.excerpt.lines().map(|line| text(line.to_owned(), "Lighter")));
        json!({
            "type": "message",
            "attachments": [{
                "contentType": "application/vnd.microsoft.card.adaptive",
                "contentUrl": null,
                "content": {
                    "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                    "type": "AdaptiveCard",
                    "version": "1.2",
                    "body": body,
                    "actions": self.link.iter().map(open).collect::<Vec<_>>(),
                },
            }],
        })
    }
}

/// The functions that format text for a chat.
struct TextStyle {
    /// Escapes all characters with a special meaning.
    plain: fn(&str) -> String,
    bold: fn(&str) -> String,
    /// Creates a link from its text and URL.
    link: fn(&str, &str) -> String,
    /// Formats lines as a code block.
    code: fn(&str) -> String,
    line_break: &'static str,
}

impl TextStyle {
    const PLAIN: TextStyle = TextStyle {
        plain: str::to_owned,
        bold: str::to_owned,
        link: |text, page| format!("{text} ({page})"),
        code: |lines| format!("\n{lines}"),
        line_break: "\n",
    };
    const HTML: TextStyle = TextStyle {
        plain: escape_html,
        bold: |text| format!("<strong>{text}</strong>"),
        link: |text, page| format!("<a href=\"{}\">{text}</a>", escape_html(page)),
        code: |lines| format!("<pre><code>{}</code></pre>", escape_html(lines)),
        line_break: "<br>",
    };
    /// The text style for Slack. `*` and `_` are left as they are: Slack cannot escape them, and
    /// they only affect formatting.
    const SLACK: TextStyle = TextStyle {
        plain: escape_slack,
        bold: |text| format!("*{text}*"),
        link: |text, page| format!("<{page}|{text}>"),
        code: |lines| code_block(&escape_slack(lines)),
        line_break: "\n",
    };
    const MARKDOWN: TextStyle = TextStyle {
        plain: escape_markdown,
        bold: |text| format!("**{text}**"),
        link: |text, page| format!("[{text}]({page})"),
        code: code_block,
        line_break: "\n",
    };
}

/// Wraps lines in a backtick code block. Zero-width spaces are inserted so that the content cannot
/// close the block or mention users.
fn code_block(lines: &str) -> String {
    let mut lines = lines.replace('@', "@\u{200b}");
    // One replacement leaves three of five consecutive backticks together.
    while lines.contains("```") {
        lines = lines.replace("```", "`\u{200b}`\u{200b}`");
    }
    format!("\n```\n{lines}\n```")
}

/// Escapes only the characters that Slack requires to be escaped, because Slack displays any other
/// HTML entity literally.
fn escape_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn escape_html(text: &str) -> String {
    escape_slack(text).replace('"', "&quot;")
}

fn escape_markdown(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        if "\\`*_~[]()<>#|".contains(character) {
            plain.push('\\');
        }
        plain.push(character);
        if character == '@' {
            // The zero-width space prevents the name after `@` from notifying a user.
            plain.push('\u{200b}');
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_user_becomes_one_line_without_links() {
        let line = inert_line(" see https://a.example\n@all #ops v1.2 ", 100);
        assert_eq!(line.replace('\u{200b}', "|"), "see https:|//a.|example @|all #|ops v1.2");
        assert_eq!(inert_line("äöü", 2), "äö");
    }

    #[test]
    fn no_number_of_backticks_closes_a_code_block() {
        for count in 1..12 {
            assert_eq!(code_block(&"`".repeat(count)).matches("```").count(), 2, "{count}");
        }
    }
}
