//! Quotes text for a POSIX shell, and finds commands and variables in scripts.

use crate::render::{has_placeholder, has_tekton_variable};

/// Quotes `text` so that a shell reads it as a single literal word.
pub fn quote(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-=:,+@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    // `shlex` chooses between single and double quotes, so the parts are quoted separately. A null
    // byte marks their ends, because no word of a shell can contain one.
    let separated = hide_from_tekton(text.to_owned(), "\0");
    let quote_part = |part| shlex::try_quote(part).expect("only a null byte is an error");
    separated.split('\0').map(quote_part).collect()
}

/// Inserts a separator, such as an empty pair of quotes, into the variables and placeholders in a
/// text. This prevents their replacement, without changing the text for the shell.
fn hide_from_tekton(mut text: String, separator: &str) -> String {
    if has_tekton_variable(&text) {
        text = text.replace("$(", &format!("${separator}("));
    }
    if has_placeholder(&text) {
        text = separate_braces(&text, separator);
    }
    text
}

/// Inserts a separator between all adjacent opening braces.
pub fn separate_braces(text: &str, separator: &str) -> String {
    let separated = ["{", separator, "{"].concat();
    text.replace("{{", &separated).replace("{{", &separated)
}

/// Escapes a text for use between double quotes.
pub fn escape(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    let escaped = escaped.replace('`', "\\`").replace('$', "\\$");
    hide_from_tekton(escaped, "\"\"")
}

/// Turns shell code for use between double quotes into a word. Omits the quotes if possible.
pub fn to_word(quoted: &str) -> String {
    if quote(quoted) == quoted { quoted.to_owned() } else { format!("\"{quoted}\"") }
}

/// Turns each line of a text into a shell comment.
pub fn comment(text: &str) -> String {
    let lines: Vec<String> =
        text.lines().map(|it| format!("# {it}").trim_end().to_owned()).collect();
    lines.join("\n")
}

pub fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns whether a shell accepts this name for a variable.
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_name_character)
}

/// Replaces the characters that a shell does not accept in the name of a variable.
pub fn to_variable_name(text: &str) -> String {
    text.replace(|c| !is_name_character(c), "_")
}

/// Returns the names of the variables that a script reads as `$NAME` or `${NAME}`.
pub fn variables(script: &str) -> impl Iterator<Item = &str> {
    let names = script.split('$').skip(1).filter_map(|rest| {
        rest.strip_prefix('{').unwrap_or(rest).split(|c| !is_name_character(c)).next()
    });
    names.filter(|name| is_variable_name(name))
}

/// Splits a script into commands, each as a list of words that starts with the program. The result
/// is approximate, because quotes and here-documents are not parsed.
pub fn commands(script: &str) -> Vec<Vec<String>> {
    const PREFIXES: [&str; 12] =
        ["sudo", "env", "time", "exec", "if", "then", "else", "do", "while", "until", "!", "{"];
    let script = script.replace("\\\n", " ");
    let lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
    let commands =
        lines.flat_map(|line| line.split([';', '|', '&', '(', ')', '`'])).map(|command| {
            let words = command.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
            let is_prefix =
                |it: &&str| PREFIXES.contains(it) || it.contains('=') || it.starts_with('-');
            words.skip_while(is_prefix).map(str::to_owned).collect::<Vec<_>>()
        });
    commands.filter(|words| !words.is_empty()).collect()
}

/// Returns whether a command certainly leaves the variables, options and directory of its shell
/// unchanged.
pub fn is_self_contained(command: &str) -> bool {
    const SHELL_WORDS: &str = ". alias builtin case cd command declare eval exec exit export for \
        function hash if let mapfile popd printf pushd read readarray readonly return set shopt \
        source time trap typeset ulimit umask unset until wait while";
    command.split(" && ").all(|part| {
        let program = part.split_whitespace().next().unwrap_or_default();
        !part.contains(['\n', ';', '&', '|', '\\', '<', '(', '{', '`'])
            && ['"', '\''].iter().all(|mark| part.matches(*mark).count() % 2 == 0)
            && quote(program) == program
            && !program.contains('=')
            && SHELL_WORDS.split_whitespace().all(|word| word != program)
    })
}

/// Returns whether a script starts one of these programs.
pub fn runs(script: &str, programs: &[&str]) -> bool {
    programs.iter().any(|program| script.contains(program))
        && commands(script).iter().any(|words| programs.contains(&words[0].as_str()))
}
