//! Reads and writes Git's configuration files. Never reads the files that they include.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// Further settings of a file are ignored.
const MAX_SETTINGS: usize = 50_000;
/// The maximum length of a section's header in bytes. Each key repeats it.
const MAX_SECTION_BYTES: usize = 1024;

/// Keys such as `remote.origin.url` with their values. Only subsections have upper-case letters.
#[derive(Default)]
pub struct GitConfig(pub Vec<(String, String)>);

impl GitConfig {
    pub fn parse(bytes: &[u8]) -> GitConfig {
        let text = String::from_utf8_lossy(bytes);
        let mut chars = text.chars().peekable();
        let mut section = String::new();
        let mut settings = Vec::new();
        while let Some(first) = chars.next().filter(|first| *first != '\0') {
            if settings.len() == MAX_SETTINGS || section.len() > MAX_SECTION_BYTES {
                break;
            }
            match first {
                '#' | ';' => _ = chars.find(|next| *next == '\n'),
                '[' => section = parse_section(&mut chars),
                'a'..='z' | 'A'..='Z' => {
                    let mut name = first.to_string();
                    let is_name = |next: &char| next.is_ascii_alphanumeric() || *next == '-';
                    name.extend(std::iter::from_fn(|| chars.next_if(is_name)));
                    let rest = parse_rest_of_line(&mut chars);
                    let value = rest.strip_prefix('=').map_or("true", str::trim);
                    settings.push((format!("{section}.{}", name.to_lowercase()), value.to_owned()));
                }
                _ => {}
            }
        }
        GitConfig(settings)
    }

    /// Returns the last value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Removes all settings except those with these keys, in which `*` stands for any subsection.
    pub fn retain(&mut self, keys: &[&str]) {
        self.0.retain(|(key, _)| {
            keys.iter().any(|kept| match kept.split_once('*') {
                Some((section, name)) => key.starts_with(section) && key.ends_with(name),
                None => key == kept,
            })
        });
    }
}

/// Formats the settings as the file `config` of a repository.
impl fmt::Display for GitConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escape =
            |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let version = u8::from(self.0.iter().any(|(key, _)| key.starts_with("extensions.")));
        writeln!(f, "[core]\n\trepositoryformatversion = {version}")?;
        let mut previous = "core";
        for (key, value) in &self.0 {
            let Some((section, name)) = key.rsplit_once('.') else { continue };
            match section.split_once('.') {
                _ if section == previous => {}
                Some((outer, inner)) => writeln!(f, "[{outer} \"{}\"]", escape(inner))?,
                None => writeln!(f, "[{section}]")?,
            }
            previous = section;
            // Some tools read this file as an INI file, and would keep the quotes.
            let quote = if value.contains(['#', ';', '\t', '\r']) { "\"" } else { "" };
            writeln!(f, "\t{name} = {quote}{}{quote}", escape(value))?;
        }
        Ok(())
    }
}

/// Parses a header such as `[remote "origin"]` after its first bracket.
fn parse_section(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut section = String::new();
    let mut is_quoted = false;
    while let Some(next) = chars.next() {
        match next {
            '\n' => break,
            '"' => {
                is_quoted = !is_quoted;
                section.extend(is_quoted.then_some('.'));
            }
            '\\' if is_quoted => section.extend(chars.next()),
            _ if is_quoted => section.push(next),
            ']' => break,
            ' ' | '\t' => {}
            _ => section.push(next.to_ascii_lowercase()),
        }
    }
    // Git would end a key at this character, and so read another key.
    section.replace('\0', "")
}

/// Returns the rest of a line without quotes, escapes, surrounding spaces and its comment.
fn parse_rest_of_line(chars: &mut Peekable<Chars<'_>>) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    while let Some(next) = chars.next_if(|next| is_quoted || !matches!(next, '#' | ';')) {
        match next {
            '\n' => break,
            '"' => is_quoted = !is_quoted,
            '\\' => match chars.next() {
                Some('\n') | None => {}
                Some('n') => text.push('\n'),
                Some('t') => text.push('\t'),
                Some(escaped) => text.push(escaped),
            },
            _ => text.push(next),
        }
    }
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_survive_formatting() {
        for (text, key, value) in [
            ("[Core]\r\n fileMode = false ; why\r\n", "core.filemode", "false"),
            ("[core] bare\n# bare = false", "core.bare", "true"),
            ("[remote \"A.b]\\\"\"]\nurl = \"x#y\"\\\nz", "remote.A.b]\".url", "x#yz"),
            ("[user]\nname = a\nname = b\\n[c]", "user.name", "b\n[c]"),
        ] {
            let formatted = GitConfig::parse(text.as_bytes()).to_string();
            assert_eq!(GitConfig::parse(formatted.as_bytes()).get(key), Some(value), "{text}");
        }
    }
}
