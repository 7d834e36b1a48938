//! Generates `docs/reference/commands.md` from the help of all commands.

use std::process::Command;

use regex_lite::Regex;
use tenon_tests::binary;

use super::assert_page_is_current;

const INTRODUCTION: &str = "# Commands

This page lists all commands of `tenon` with their options. `tenon COMMAND --help` prints the same information. You can
also set each option with its environment variable or in a [config file](../start/configuration.md).
";

/// The output of `--help` for one command.
#[derive(Default)]
struct Help {
    /// The paragraphs before the usage.
    description: Vec<String>,
    usage: String,
    sections: Vec<Section>,
}

/// A heading in the help, such as `Options`, with the indented lines below it.
struct Section {
    heading: String,
    lines: Vec<String>,
}

impl Help {
    /// Runs `tenon COMMAND --help` without the variables and config files of this machine.
    fn read(command: &[&str]) -> Help {
        let mut tenon = Command::new(binary());
        tenon.args(command).arg("--help").env_clear().env("TENON_CONFIG", "/dev/null");
        // With this width, each paragraph is a single line.
        let output = tenon.env("COLUMNS", "10000").output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (description, rest) = text.split_once("\n\nUsage: ").unwrap();
        let (usage, rest) = rest.split_once("\n\n").unwrap();
        let mut help = Help {
            description: description.split("\n\n").map(str::to_owned).collect(),
            usage: usage.lines().map(str::trim).collect::<Vec<_>>().join("\n"),
            ..Help::default()
        };
        for line in rest.lines().filter(|line| !line.trim().is_empty()) {
            if line.starts_with("  ") {
                help.sections.last_mut().unwrap().lines.push(line.to_owned());
            } else if let Some(heading) = line.strip_suffix(':') {
                help.sections.push(Section { heading: heading.to_owned(), lines: Vec::new() });
            } else {
                help.description.push(line.to_owned());
            }
        }
        help
    }
}

impl Section {
    /// Returns the name and the paragraphs of each option, argument or command in the section.
    fn entries(&self) -> Vec<(&str, Vec<&str>)> {
        let mut entries: Vec<(&str, Vec<&str>)> = Vec::new();
        for line in &self.lines {
            // Descriptions have a deeper indentation than all names.
            if line.starts_with("        ") {
                entries.last_mut().unwrap().1.push(line.trim());
            } else if let Some((name, text)) = line.trim().split_once("  ") {
                entries.push((name, vec![text.trim()]));
            } else {
                entries.push((line.trim(), Vec::new()));
            }
        }
        entries
    }

    fn command_names(&self) -> Vec<&str> {
        self.entries().into_iter().map(|(name, _)| name).filter(|name| *name != "help").collect()
    }

    /// Returns whether the section lists options or arguments, as opposed to commands or examples.
    fn has_options(&self) -> bool {
        self.lines[0].trim_start().starts_with(['-', '<', '['])
    }
}

/// Escapes the characters that have a meaning in Markdown, except in code spans.
fn escape(text: &str) -> String {
    let special = Regex::new(r"`[^`]*`|[<*~\\]").unwrap();
    let escaped = special.replace_all(text, |found: &regex_lite::Captures| match found[0].len() {
        1 => format!("\\{}", &found[0]),
        _ => found[0].to_owned(),
    });
    escaped.into_owned()
}

fn end_sentence(text: &str) -> String {
    if text.ends_with(['.', ':']) { text.to_owned() } else { format!("{text}.") }
}

/// Formats a section as a table with the description, default and variable of each option.
fn format_options(section: &Section) -> String {
    let note = Regex::new(r" ?\[(default|env|possible values): ([^\]]*)\]").unwrap();
    let mut table = format!("\n| {} | description |\n|---|---|\n", section.heading.to_lowercase());
    for (name, paragraphs) in section.entries() {
        let (mut lines, mut notes) = (Vec::new(), Vec::new());
        for paragraph in paragraphs {
            notes.extend(note.captures_iter(paragraph).map(|found| match &found[1] {
                "default" => format!("Default: {}.", &found[2]),
                "env" => match found[2].split_once(',') {
                    Some((variable, remark)) => format!("Variable: `{variable}`,{remark}."),
                    None => format!("Variable: `{}`.", &found[2]),
                },
                _ => format!("Possible values: {}.", &found[2]),
            }));
            let text = note.replace_all(paragraph, "");
            if let Some((value, text)) =
                text.strip_prefix("- ").and_then(|item| item.split_once(':'))
            {
                lines.push(end_sentence(&format!("`{value}`: {}", text.trim())));
            } else if !text.is_empty() {
                lines.push(end_sentence(&text));
            }
        }
        notes.sort();
        lines.extend((!notes.is_empty()).then(|| notes.join(" ")));
        let description: Vec<String> = lines.iter().map(|line| escape(line)).collect();
        let cells = [format!("`{name}`"), description.join("<br>")];
        table += &format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    }
    table
}

fn format_links(parent: &[&str], names: &[&str]) -> String {
    let links = names
        .iter()
        .map(|name| format!("[`{name}`](#tenon-{})", [parent, &[*name]].concat().join("-")));
    links.collect::<Vec<_>>().join(", ")
}

/// Formats a command and its subcommands.
fn format_command(command: &[&str]) -> String {
    let help = Help::read(command);
    let mut text = format!("\n## tenon {}\n", command.join(" "));
    for paragraph in &help.description {
        text += &format!("\n{}\n", escape(&end_sentence(paragraph)));
    }
    text += &format!("\n```text\n{}\n```\n", help.usage);
    let mut subcommands = Vec::new();
    for section in help.sections.iter().filter(|section| section.heading != "Global options") {
        if section.heading == "Commands" {
            subcommands = section.command_names();
            text += &format!("\nCommands: {}\n", format_links(command, &subcommands));
        } else if section.has_options() {
            text += &format_options(section);
        } else {
            let lines: Vec<&str> = section.lines.iter().map(|line| &line[2..]).collect();
            text += &format!("\n{}:\n\n```shell\n{}\n```\n", section.heading, lines.join("\n"));
        }
    }
    text.extend(subcommands.iter().map(|name| format_command(&[command, &[*name]].concat())));
    text
}

#[test]
fn the_page_of_commands_is_current() {
    let help = Help::read(&[]);
    let options = help.sections.iter().position(Section::has_options).unwrap();
    let groups = &help.sections[..options];
    let mut page = format!("{INTRODUCTION}\n| purpose | commands |\n|---|---|\n");
    for group in groups {
        page += &format!("| {} | {} |\n", group.heading, format_links(&[], &group.command_names()));
    }
    page += "\n## Global options\n\nAll commands have these options, except that `--version` must be used without a command.\n";
    page += &format_options(&help.sections[options]);
    let commands = groups.iter().flat_map(Section::command_names);
    page.extend(commands.map(|name| format_command(&[name])));
    assert_page_is_current("commands.md", &page);
}
