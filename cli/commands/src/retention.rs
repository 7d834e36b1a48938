//! The command `tenon retention`: shows, changes and tests the rules for how long a cluster keeps
//! runs.

use std::path::Path;

use serde::{Deserialize, Serialize};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{
    GetRetentionRequest, RetentionPolicy, RetentionRule, SetRetentionRequest, SkippedTime,
    TestRetentionRequest, TestRetentionResponse,
};
use tenon_reporter::pretty::format_size;
use tenon_tekton::load::parse_tree;

use crate::args::{Output, RetentionCommand, Size};
use crate::output::print_output;
use crate::{age, remote};

/// The content of a file with retention rules, which define how long a cluster keeps completed
/// runs.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    rules: Vec<Rule>,
}

/// A rule that defines which completed runs a cluster keeps, as it is written in the rules file.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Rule {
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    namespaces: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pipelines: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    labels: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    status: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    per: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_bytes: Option<ByteSize>,
}

/// A number of bytes. In the rules file, this is a number or a text such as `20GB`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum ByteSize {
    Bytes(u64),
    Text(String),
}

pub fn retention(command: &RetentionCommand, server: Option<&str>) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| remote::needs_cluster("retention"))?;
    remote::with_cluster(server, async |remote| {
        let client = &remote.client;
        match command {
            RetentionCommand::Show(args) => {
                let policy = client.get_retention(GetRetentionRequest {}).await?;
                print_policy(args.output, &policy)?;
            }
            RetentionCommand::Set(args) => {
                let rules = read_rules(&args.file)?;
                let policy = client
                    .set_retention(SetRetentionRequest { rules, confirm_time: false })
                    .await?;
                print_policy(args.output, &policy)?;
            }
            RetentionCommand::ConfirmTime(args) => {
                let request = SetRetentionRequest { rules: Vec::new(), confirm_time: true };
                print_policy(args.output, &client.set_retention(request).await?)?;
            }
            RetentionCommand::Test(args) => {
                let rules = args.file.as_deref().map(read_rules).transpose()?;
                let current = rules.is_none();
                let rules = rules.unwrap_or_default();
                let request = TestRetentionRequest { rules, current, ..Default::default() };
                let past = client.test_retention(request).await?;
                print_output(args.output, &past, || format_removable_runs(&past))?;
            }
        }
        Ok(Exit::Success)
    })
}

fn print_policy(output: Output, policy: &RetentionPolicy) -> Result<(), Failure> {
    if output == Output::Yaml {
        let file = RulesFile { rules: policy.rules.iter().map(Rule::from_policy).collect() };
        return print_output(output, &file, String::new);
    }
    print_output(output, policy, || {
        let mut text = String::new();
        for (number, rule) in (1..).zip(&policy.rules) {
            text.push_str(&format!("{number}. {}\n", describe_rule(rule)));
        }
        let usual = RetentionRule {
            keep: Some(policy.keep_runs),
            keep_seconds: policy.keep_seconds,
            ..RetentionRule::default()
        };
        let others = if policy.rules.is_empty() { "all runs" } else { "other runs" };
        text.push_str(&format!("{others}: {}\n", describe_limits(&usual)));
        for pinned in &policy.pinned {
            let by = if pinned.by.is_empty() { "" } else { " by " };
            let message = pinned.message.lines().next().unwrap_or_default();
            let line = format!("pinned: {}{by}{}  {message}", pinned.run, pinned.by);
            text.push_str(line.trim_end());
            text.push('\n');
        }
        for SkippedTime { from, to } in &policy.skipped {
            text.push_str(&format!(
                "not counted: {from} to {to}, because the clock has jumped forward\n"
            ));
        }
        if !policy.skipped.is_empty() {
            text.push_str(
                "if the clock is correct, confirm this with `tenon retention confirm-time`\n",
            );
        }
        text
    })
}

/// Describes in words which runs a retention rule applies to, and how long the cluster keeps them.
fn describe_rule(rule: &RetentionRule) -> String {
    let mut about = Vec::new();
    if !rule.name.is_empty() {
        about.push(rule.name.clone());
    }
    for (what, values) in
        [("namespace", &rule.namespaces), ("pipeline", &rule.pipelines), ("status", &rule.status)]
    {
        if !values.is_empty() {
            about.push(format!("{what} {}", values.join(", ")));
        }
    }
    if !rule.labels.is_empty() {
        about.push(rule.labels.clone());
    }
    let about = if about.is_empty() { "all".to_owned() } else { about.join("; ") };
    format!("{about}: {}", describe_limits(rule))
}

fn describe_limits(rule: &RetentionRule) -> String {
    let mut limits = Vec::new();
    if let Some(keep) = rule.keep {
        let per = if rule.per.is_empty() {
            String::new()
        } else {
            format!(" per {}", rule.per.join(", "))
        };
        limits.push(format!("the newest {keep}{per}"));
    }
    limits.extend(rule.keep_seconds.map(|seconds| format!("for {}", format_duration(seconds))));
    limits.extend(rule.keep_bytes.map(|most| format!("up to {}", format_size(most))));
    if limits.is_empty() { "for ever".to_owned() } else { limits.join(", ") }
}

/// Formats a duration as it is written in the field `keepFor` of a retention rule.
fn format_duration(seconds: u64) -> String {
    match seconds {
        0 => "0s".to_owned(),
        _ if seconds.is_multiple_of(24 * 3600) => format!("{}d", seconds / (24 * 3600)),
        _ if seconds.is_multiple_of(3600) => format!("{}h", seconds / 3600),
        _ => format!("{seconds}s"),
    }
}

fn format_removable_runs(past: &TestRetentionResponse) -> String {
    let mut text = String::new();
    for it in &past.past {
        let run = it.run.clone().unwrap_or_default();
        text.push_str(&format!("{}  {}/{}  {}\n", run.id, run.namespace, run.name, it.why));
    }
    text + &format!("{} runs would be deleted\n", past.count)
}

fn read_rules(path: &Path) -> Result<Vec<RetentionRule>, Failure> {
    let text = tenon_input::read_text(path).map_err(|error| {
        Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
    })?;
    parse_rules(&text).map_err(|why| {
        Failure::new(Exit::Usage, format!("{}: {why}", path.display()))
            .hint("docs/operate/retention.md describes the format of rules")
    })
}

fn parse_rules(text: &str) -> Result<Vec<RetentionRule>, String> {
    let file: RulesFile =
        serde_json::from_value(parse_tree(text)?).map_err(|error| error.to_string())?;
    file.rules.into_iter().map(Rule::into_request).collect()
}

impl Rule {
    fn from_policy(rule: &RetentionRule) -> Rule {
        let RetentionRule { name, namespaces, pipelines, labels, status, keep, per, .. } =
            rule.clone();
        let keep_for = rule.keep_seconds.map(format_duration);
        let keep_bytes = rule.keep_bytes.map(ByteSize::Bytes);
        Rule { name, namespaces, pipelines, labels, status, keep, per, keep_for, keep_bytes }
    }

    fn into_request(self) -> Result<RetentionRule, String> {
        let Rule { name, namespaces, pipelines, labels, status, keep, per, keep_for, keep_bytes } =
            self;
        let keep_seconds = keep_for
            .map(|text| match age::parse_age(&text) {
                Ok(milliseconds) => Ok(u64::try_from(milliseconds / 1000).unwrap_or_default()),
                Err(why) => Err(format!("keepFor: {text}: {why}")),
            })
            .transpose()?;
        let keep_bytes = keep_bytes
            .map(|amount| match amount {
                ByteSize::Bytes(bytes) => Ok(bytes),
                ByteSize::Text(text) => match text.parse::<Size>() {
                    Ok(size) => Ok(size.0),
                    Err(why) => Err(format!("keepBytes: {text}: {why}")),
                },
            })
            .transpose()?;
        Ok(RetentionRule {
            name,
            namespaces,
            pipelines,
            labels,
            status,
            keep,
            per,
            keep_seconds,
            keep_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_parsed_and_written_in_the_same_format() {
        let text = "rules:\n- name: main\n  pipelines: [api]\n  labels: team=web\n  keep: 50\n  \
            keepFor: 90d\n  keepBytes: 20GB\n- status: [failed]\n  keepFor: 36h\n- {}\n";
        let rules = parse_rules(text).unwrap();
        let sentences: Vec<String> = rules.iter().map(describe_rule).collect();
        assert_eq!(
            sentences,
            [
                "main; pipeline api; team=web: the newest 50, for 90d, up to 20.0 GB",
                "status failed: for 36h",
                "all: for ever",
            ]
        );
        let again = RulesFile { rules: rules.iter().map(Rule::from_policy).collect() };
        let again = serde_json::to_string(&again).unwrap();
        assert_eq!(parse_rules(&again).unwrap(), rules);
        for (text, why) in [
            ("rules: [{keepFr: 1d}]", "unknown field `keepFr`"),
            ("rules: [{keepFor: soon}]", "keepFor: soon"),
            ("rules: [{keepBytes: much}]", "keepBytes: much"),
            ("rules: 7", "invalid type"),
            ("[", ""),
        ] {
            let told = parse_rules(text).unwrap_err();
            assert!(told.contains(why), "{told}");
        }
    }
}
