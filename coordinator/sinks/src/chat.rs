//! Chat messages which say that a pipeline is broken or works again.
//!
//! The names and error messages in them come from users, so characters with a special meaning are
//! escaped for each chat.

use serde_json::{Value, json};
use tenon_engine::Event;
use tenon_engine::event::Status;
use tenon_engine::failed_start::display_message;
use tenon_excerpt::FailureCause;

use crate::message::Message;
use crate::sink::Format;

/// The maximum number of characters of a run's error message in a chat message.
const MAX_ERROR_CHARS: usize = 300;
/// The maximum number of characters of log lines in a chat message. Discord rejects messages with
/// more than 2000 characters.
const MAX_EXCERPT_CHARS: usize = 1000;

/// The content of a chat notification, independent of the chat service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChatNotice {
    /// The first line, which summarizes the message.
    pub head: String,
    /// Whether the message reports a success.
    pub is_good: bool,
    /// The name of the run and the URL of its page.
    pub link: Option<(String, String)>,
    /// Additional text after the link.
    pub rest: String,
    /// The lines of the log that contain the error.
    pub excerpt: String,
}

impl ChatNotice {
    /// Creates a notice for a finished run that broke or fixed its pipeline. `cause` is the cause
    /// of the failure, if known. `base` is the URL of Tenon's web UI.
    pub fn from_run_end(
        event: &Event,
        pipeline: &str,
        is_broken: bool,
        cause: Option<FailureCause>,
        base: &str,
    ) -> ChatNotice {
        let run = event.pipeline_run.as_ref().or(event.task_run.as_ref());
        let page = event.run_id.map(|id| format!("{}/runs/{id}", base.trim_end_matches('/')));
        let how = match event.status {
            Some(Status::Succeeded) => "succeeded",
            Some(Status::Timeout) => "timed out",
            Some(Status::InfraFailed) => "failed because of an infrastructure error",
            _ => "failed",
        };
        let FailureCause { title, excerpt } = cause.unwrap_or_else(|| FailureCause {
            title: event.message.clone().filter(|_| is_broken).unwrap_or_default(),
            excerpt: Vec::new(),
        });
        let first = display_message(&title).lines().next().unwrap_or_default();
        let mut rest = how.to_owned();
        if !first.is_empty() {
            rest.push_str(": ");
            rest.extend(first.chars().take(MAX_ERROR_CHARS));
        }
        ChatNotice {
            head: format!("{pipeline} {}", if is_broken { "is broken" } else { "works again" }),
            is_good: !is_broken,
            link: run.cloned().zip(page),
            rest,
            excerpt: excerpt.join("\n").chars().take(MAX_EXCERPT_CHARS).collect(),
        }
    }

    /// Renders the notice in the JSON format of a chat service.
    pub fn message(&self, format: Format, id: String) -> Message {
        let sign = if self.is_good { "✅" } else { "❌" };
        let body = match format {
            Format::Slack => json!({"text": self.text(sign, &TextStyle::SLACK)}),
            Format::Discord => json!({
                "content": self.text(sign, &TextStyle::MARKDOWN),
                "allowed_mentions": {"parse": []},
            }),
            Format::Teams => self.card(sign),
            Format::Matrix => json!({
                "msgtype": "m.notice",
                "body": self.text(sign, &TextStyle::PLAIN),
                "format": "org.matrix.custom.html",
                "formatted_body": self.text(sign, &TextStyle::HTML),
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
        let text = format!("{text} {}", (style.plain)(&self.rest)).trim_end().to_owned();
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
}

impl TextStyle {
    const PLAIN: TextStyle = TextStyle {
        plain: str::to_owned,
        bold: str::to_owned,
        link: |text, page| format!("{text} ({page})"),
        code: |lines| format!("\n{lines}"),
    };
    const HTML: TextStyle = TextStyle {
        plain: escape_html,
        bold: |text| format!("<strong>{text}</strong>"),
        link: |text, page| format!("<a href=\"{}\">{text}</a>", escape_html(page)),
        code: |lines| format!("<pre><code>{}</code></pre>", escape_html(lines)),
    };
    /// The text style for Slack. `*` and `_` are left as they are: Slack cannot escape them, and
    /// they only affect formatting.
    const SLACK: TextStyle = TextStyle {
        plain: escape_slack,
        bold: |text| format!("*{text}*"),
        link: |text, page| format!("<{page}|{text}>"),
        code: |lines| code_block(&escape_slack(lines)),
    };
    const MARKDOWN: TextStyle = TextStyle {
        plain: escape_markdown,
        bold: |text| format!("**{text}**"),
        link: |text, page| format!("[{text}]({page})"),
        code: code_block,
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
    fn no_number_of_backticks_closes_a_code_block() {
        for count in 1..12 {
            assert_eq!(code_block(&"`".repeat(count)).matches("```").count(), 2, "{count}");
        }
    }
}
