//! Finds Bash syntax in a script that `sh` executes.
//!
//! The scanner reads the script word by word, like a shell. Quoted text, comments and
//! here-documents are therefore ignored.

/// A piece of Bash syntax in a script, which other shells may not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bashism {
    /// The byte offset of the syntax in the script.
    pub at: usize,
    /// The Bash syntax as it is shown to the user, such as "an array".
    pub syntax: &'static str,
}

/// Maximum nesting depth of command substitutions `$(…)`. The scanner stops if a script exceeds it.
const MAX_DEPTH: usize = 50;
/// Maximum number of bytes that are searched for the `))` of a command or the `://` of a word.
const MAX_SEARCH: usize = 256;
/// Shell keywords and commands that are followed by another command, such as `if`.
const COMMAND_PREFIXES: [&str; 11] =
    ["if", "then", "elif", "else", "while", "until", "do", "{", "!", "time", "exec"];
/// Commands that only exist in Bash and similar shells, and the text that describes them in
/// messages.
const BASH_COMMANDS: [(&str, &str); 12] = [
    ("[[", "`[[ … ]]`"),
    ("declare", "`declare`"),
    ("function", "`function`"),
    ("let", "`let`"),
    ("mapfile", "`mapfile`"),
    ("popd", "`popd`"),
    ("pushd", "`pushd`"),
    ("readarray", "`readarray`"),
    ("select", "`select`"),
    ("shopt", "`shopt`"),
    ("source", "`source`"),
    ("typeset", "`typeset`"),
];

/// Returns all Bash syntax in a script, in the order in which it occurs.
pub fn find(script: &str) -> Vec<Bashism> {
    let mut scanner = Scanner {
        script,
        at: 0,
        depth: 0,
        expansions: 0,
        here_documents: Vec::new(),
        found: Vec::new(),
    };
    scanner.read_commands();
    scanner.found
}

struct Scanner<'s> {
    script: &'s str,
    at: usize,
    depth: usize,
    /// The number of unfinished expansions, such as `${`, around the current position.
    expansions: usize,
    /// The pending here-documents (`<<END`) that start after the current line, as (delimiter,
    /// whether leading tabs are allowed).
    here_documents: Vec<(String, bool)>,
    found: Vec<Bashism>,
}

impl<'s> Scanner<'s> {
    fn starts_with(&self, text: &str) -> bool {
        self.script.as_bytes()[self.at..].starts_with(text.as_bytes())
    }

    fn peek(&self) -> Option<u8> {
        self.script.as_bytes().get(self.at).copied()
    }

    fn add(&mut self, at: usize, syntax: &'static str) {
        self.found.push(Bashism { at, syntax });
    }

    /// Continues after the next occurrence of `text`, or at the end of the script if there is none.
    fn skip_past(&mut self, text: &str) {
        let rest = &self.script.as_bytes()[self.at..];
        let place = rest.windows(text.len()).position(|window| window == text.as_bytes());
        self.at = place.map_or(self.script.len(), |place| self.at + place + text.len());
    }

    /// Reads commands until the end of the script, or until the `)` that ends a command
    /// substitution.
    fn read_commands(&mut self) {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            self.at = self.script.len();
        }
        // True if the next word is the name of a command, and not an argument.
        let mut is_command = true;
        let mut is_test = false;
        let mut subshells = 0;
        let mut cases = 0;
        while let Some(byte) = self.peek() {
            let start = self.at;
            match byte {
                b' ' | b'\t' | b'\r' => self.at += 1,
                b'\\' if self.starts_with("\\\n") => self.at += 2,
                b'#' => {
                    let rest = &self.script[start..];
                    self.at += rest.find('\n').unwrap_or(rest.len());
                }
                b'\n' => {
                    self.at += 1;
                    self.skip_here_documents();
                    (is_command, is_test) = (true, false);
                }
                b'&' if self.starts_with("&>") => {
                    self.add(start, "`&>`");
                    self.read_redirection();
                }
                b';' | b'&' | b'|' => {
                    if self.starts_with("|&") {
                        self.add(start, "`|&`");
                        self.at += 1;
                    }
                    self.at += 1;
                    (is_command, is_test) = (true, false);
                }
                b'<' | b'>' => self.read_redirection(),
                b'(' if is_command && self.is_arithmetic() => {
                    self.add(start, "`((…))`");
                    self.skip_past("))");
                    is_command = false;
                }
                b'(' => {
                    self.at += 1;
                    subshells += 1;
                    is_command = true;
                }
                b')' => {
                    self.at += 1;
                    if subshells > 0 {
                        subshells -= 1;
                    } else if cases == 0 && self.depth > 1 {
                        break;
                    }
                    is_command = true;
                }
                _ => {
                    let word = self.read_word();
                    if is_test && word == "==" {
                        self.add(start, "`==` in `[ … ]`");
                    }
                    if self.peek() == Some(b'(') && word.ends_with('=') {
                        self.add(start, "an array");
                        self.skip_parentheses();
                    } else if is_command {
                        (is_command, is_test) = self.check_command(start, word);
                        match word {
                            "case" => cases += 1,
                            "esac" if cases > 0 => cases -= 1,
                            _ => {}
                        }
                    }
                }
            }
        }
        self.depth -= 1;
    }

    /// Checks a command name for Bash-only syntax. Returns two flags: whether another command
    /// follows (as after `if`), and whether the command is `[` or `test`.
    fn check_command(&mut self, start: usize, word: &str) -> (bool, bool) {
        if let Some((_, syntax)) = BASH_COMMANDS.iter().find(|(name, _)| *name == word) {
            self.add(start, syntax);
            if word == "[[" {
                self.skip_test();
            }
            return (false, false);
        }
        if word == "for" {
            let blanks = self.script[self.at..].len() - self.script[self.at..].trim_start().len();
            if self.script[self.at + blanks..].starts_with("((") {
                self.add(start, "`for ((…))`");
                self.skip_past("))");
            }
            return (false, false);
        }
        let name =
            word.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(word.len());
        let after = &word[name..];
        let is_assignment = name > 0 && after.starts_with('=');
        if name > 0 && after.starts_with("+=") {
            self.add(start, "`+=`");
        } else if name > 0 && after.starts_with('[') && after.contains("]=") {
            self.add(start, "an array");
        }
        (is_assignment || COMMAND_PREFIXES.contains(&word), word == "[" || word == "test")
    }

    /// Reads the next word of a command, including quoted text and substitutions.
    fn read_word(&mut self) -> &'s str {
        let start = self.at;
        while let Some(byte) = self.peek() {
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'&' | b'|' | b'<' | b'>' | b'(' | b')' => {
                    break;
                }
                b'{' => self.read_brace(start),
                _ => self.read_character(false),
            }
        }
        // The range can only end inside a character if the script ends with a backslash before this
        // character.
        self.script.get(start..self.at).unwrap_or_default()
    }

    /// Reads the next character of a word. A quoted text or a substitution counts as one character.
    fn read_character(&mut self, is_quoted: bool) {
        match self.peek() {
            Some(b'\\') => self.at = (self.at + 2).min(self.script.len()),
            Some(b'\'') if !is_quoted => {
                self.at += 1;
                self.skip_past("'");
            }
            Some(b'"') if !is_quoted => {
                self.at += 1;
                while self.peek().is_some_and(|byte| byte != b'"') {
                    self.read_character(true);
                }
                self.at = (self.at + 1).min(self.script.len());
            }
            Some(b'`') => {
                self.at += 1;
                while self.peek().is_some_and(|byte| byte != b'`') {
                    self.at += if self.starts_with("\\") { 2 } else { 1 };
                }
                self.at = (self.at + 1).min(self.script.len());
            }
            Some(b'$') if self.expansions >= MAX_DEPTH => self.at = self.script.len(),
            Some(b'$') => {
                self.expansions += 1;
                self.read_expansion(is_quoted);
                self.expansions -= 1;
            }
            _ => self.at += 1,
        }
    }

    fn read_expansion(&mut self, is_quoted: bool) {
        let start = self.at;
        if self.starts_with("$((") {
            self.at += 1;
            self.skip_parentheses();
        } else if self.starts_with("$(") {
            self.at += 2;
            self.read_commands();
        } else if self.starts_with("${{") {
            self.skip_past("}}");
        } else if self.starts_with("${") {
            self.at += 2;
            if let Some(syntax) = find_parameter_syntax(&self.script[self.at..]) {
                self.add(start, syntax);
            }
            while self.peek().is_some_and(|byte| byte != b'}') {
                self.read_character(is_quoted);
            }
            self.at = (self.at + 1).min(self.script.len());
        } else if self.starts_with("$'") && !is_quoted {
            self.add(start, "`$'…'`");
            self.at += 2;
            while self.peek().is_some_and(|byte| byte != b'\'') {
                self.at += if self.starts_with("\\") { 2 } else { 1 };
            }
            self.at = (self.at + 1).min(self.script.len());
        } else {
            self.at += 1;
        }
    }

    /// Checks whether a `{` starts a brace expansion, such as `{a,b}`. `word` is the offset at
    /// which the word starts.
    fn read_brace(&mut self, word: usize) {
        let start = self.at;
        self.at += 1;
        let rest = &self.script[self.at..];
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-+./*,".contains(c);
        let inside = &rest[..rest.find(|c| !is_plain(c)).unwrap_or(rest.len())];
        let is_list = inside.contains(',') || inside.contains("..");
        // Programs such as curl expand braces in URLs themselves.
        let before = &self.script[word..start];
        let is_address = before[..before.floor_char_boundary(MAX_SEARCH)].contains("://");
        if is_list && rest[inside.len()..].starts_with('}') && !is_address {
            let is_range = !inside.contains(',');
            self.add(start, if is_range { "`{1..3}`" } else { "`{a,b}`" });
        }
    }

    /// Reads a redirection such as `> file`, including the file name.
    fn read_redirection(&mut self) {
        let start = self.at;
        if self.starts_with("<<<") {
            self.add(start, "`<<<`");
            self.at += 3;
        } else if self.starts_with("<<") {
            self.at += 2;
            let has_tabs = self.starts_with("-");
            self.at += usize::from(has_tabs);
            self.skip_blanks();
            let end = self.read_word().replace(['\'', '"', '\\'], "");
            self.here_documents.push((end, has_tabs));
            return;
        } else if self.starts_with("<(") || self.starts_with(">(") {
            self.add(start, if self.starts_with("<") { "`<(…)`" } else { "`>(…)`" });
            self.at += 2;
            self.read_commands();
            return;
        } else {
            while self.peek().is_some_and(|byte| b"<>&|".contains(&byte)) {
                self.at += 1;
                if self.starts_with("<(") || self.starts_with(">(") {
                    break;
                }
            }
        }
        self.skip_blanks();
        if self.peek().is_some_and(|byte| !b"<>()&|;\n#".contains(&byte)) {
            self.read_word();
        }
    }

    fn skip_blanks(&mut self) {
        while self.peek().is_some_and(|byte| byte == b' ' || byte == b'\t') {
            self.at += 1;
        }
    }

    /// Skips here-documents (`<<END`), because their text does not consist of shell commands.
    fn skip_here_documents(&mut self) {
        for (end, has_tabs) in std::mem::take(&mut self.here_documents) {
            while self.at < self.script.len() {
                let rest = &self.script[self.at..];
                let line = rest.split('\n').next().unwrap_or_default();
                self.at = (self.at + line.len() + 1).min(self.script.len());
                let line = if has_tabs { line.trim_start_matches('\t') } else { line };
                if line.trim_end_matches('\r') == end {
                    break;
                }
            }
        }
    }

    /// Returns true if `((` starts an arithmetic command, and not two nested subshells.
    fn is_arithmetic(&self) -> bool {
        let rest = &self.script[self.at..];
        let line = rest[..rest.floor_char_boundary(MAX_SEARCH)].lines().next().unwrap_or_default();
        line.starts_with("((") && line.find("))").is_some_and(|end| !line[..end].contains(';'))
    }

    /// Skips the text in parentheses, which can contain other parentheses. The current position
    /// must be at the `(`.
    fn skip_parentheses(&mut self) {
        let known = self.found.len();
        let mut open = 0_u32;
        while let Some(byte) = self.peek() {
            match byte {
                b'(' => open += 1,
                b')' => open -= 1,
                _ => {
                    self.read_character(false);
                    continue;
                }
            }
            self.at += 1;
            if open == 0 {
                break;
            }
        }
        self.found.truncate(known);
    }

    /// Skips the rest of a Bash test `[[ … ]]`, in which characters such as `<` and `(` have
    /// another meaning.
    fn skip_test(&mut self) {
        let known = self.found.len();
        while self.peek().is_some() && !self.starts_with("]]") {
            self.read_character(false);
        }
        self.at = (self.at + 2).min(self.script.len());
        self.found.truncate(known);
    }
}

/// Returns the Bash syntax in a parameter expansion such as `${x^^}`, or `None` if all shells
/// support it. `text` starts after `${`.
fn find_parameter_syntax(text: &str) -> Option<&'static str> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if text.strip_prefix('!').is_some_and(|name| name.starts_with(is_name)) {
        return Some("`${!x}`");
    }
    let text = text.strip_prefix('#').filter(|rest| rest.starts_with(is_name)).unwrap_or(text);
    let rest = match text.trim_start_matches(is_name) {
        same if same.len() == text.len() => {
            text.get(1..).filter(|_| text.starts_with(['@', '*']))?
        }
        rest => rest,
    };
    let mut rest = rest.chars();
    match (rest.next()?, rest.next()) {
        ('[', _) => Some("an array"),
        (',', _) => Some("`${x,,}`"),
        ('^', _) => Some("`${x^^}`"),
        ('/', _) => Some("`${x/a/b}`"),
        ('@', Some(letter)) if letter.is_ascii_alphabetic() => Some("`${x@Q}`"),
        (':', Some(next)) if !"-=?+".contains(next) => Some("`${x:1:2}`"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(script: &str) -> Vec<&'static str> {
        find(script).into_iter().map(|found| found.syntax).collect()
    }

    #[test]
    fn bash_syntax_is_found() {
        for (script, syntax) in [
            ("if [[ $a == b* && -n $(x) ]]; then echo a; fi", "`[[ … ]]`"),
            ("true && [[ a ]]", "`[[ … ]]`"),
            ("echo \"$([[ a ]] && echo b)\"", "`[[ … ]]`"),
            ("a=(1 2 \"3 (\")\necho", "an array"),
            ("local names=()", "an array"),
            ("echo ${a[0]}", "an array"),
            ("echo \"${a[@]}\"", "an array"),
            ("a[1]=x", "an array"),
            ("function build { make; }", "`function`"),
            ("build() {\n  source env.sh\n}", "`source`"),
            ("A=1 source env.sh", "`source`"),
            ("cat <<< \"$a\"", "`<<<`"),
            ("diff <(ls a) <(ls b)", "`<(…)`"),
            ("tee >(cat) < x", "`>(…)`"),
            ("while read -r a; do :; done < <(ls)", "`<(…)`"),
            ("IFS=$'\\n\\''", "`$'…'`"),
            ("echo ${a,,}", "`${x,,}`"),
            ("echo \"${a^}\"", "`${x^^}`"),
            ("echo ${a//b/c}", "`${x/a/b}`"),
            ("echo ${a:0:7}", "`${x:1:2}`"),
            ("echo ${!a}", "`${!x}`"),
            ("for i in {1..3}; do :; done", "`{1..3}`"),
            ("mkdir -p src/{main,test}", "`{a,b}`"),
            ("for ((i = 0; i < 3; i++)); do :; done", "`for ((…))`"),
            ("((a++))", "`((…))`"),
            ("[ \"$a\" == b ]", "`==` in `[ … ]`"),
            ("if ! test a == b; then :; fi", "`==` in `[ … ]`"),
            ("make &> log", "`&>`"),
            ("make |& tee log", "`|&`"),
            ("let a=1", "`let`"),
            ("declare -A a", "`declare`"),
            ("a+=b", "`+=`"),
            ("case $a in\n  (b) let x=1 ;;\nesac", "`let`"),
        ] {
            let found = found(script);
            assert_eq!(found.first(), Some(&syntax), "{script}");
            assert!(found.iter().all(|it| *it == syntax), "{script}: {found:?}");
        }
        assert_eq!(find("echo a\n  [[ b ]]\n")[0].at, 9);
    }

    #[test]
    fn posix_syntax_is_not_reported() {
        for script in [
            "# [[ a ]] in a comment; let it be\necho a # source",
            "echo '[[ a ]]' \"[[ b == c ]]\" \\[[ let source",
            "cat > run.sh <<'EOF'\n#!/bin/bash\n[[ a ]]\nEOF\necho done",
            "python3 - <<-END\n\ta = [[1], [2]]\n\tEND\n",
            "bash -c 'declare -A a; [[ b ]]'",
            "awk '{print $1, $2}' file | sed \"s/[[:space:]]//g\"",
            "case \"$a\" in\n  [[:alpha:]]*) echo letter ;;\n  *.tar|*.gz) tar x ;;\nesac",
            "echo \"$(case a in a) echo b;; esac)\" \"${a:-b}\" ${a%.*} ${a##*/} ${#a} ${a:+c} $!",
            "[ \"$a\" = b ] && [ -z \"${a}\" ] || exit $((1 + (2 * 3)))",
            "make > log 2>&1 < /dev/null &\nwait",
            "find . -name '*.rs' -exec rm {} \\; -o -print",
            "echo $(params.name) $(params.list[*]) $(params[\"a.b\"]) ${{ matrix.a }} {{ revision }}",
            "set -euo pipefail\n. ./env.sh\nexport A=1 B=\"c d\"",
            "(cd a && make) | (cat; echo)",
            "run() { echo \"$@\"; }\nrun source let",
            "echo a==b `echo '[['` ==",
            "curl -fsS https://example.com/{a,b}",
            "echo {\"a\":1,\"b\":2}",
            "printf '%s\\n' it\\'s fine",
            "if true; then { echo a; } fi",
            "echo \"unclosed",
            "echo $",
            "${",
            "\\",
        ] {
            assert_eq!(found(script), [""; 0], "{script}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_script_can_be_scanned(script in "[\\[\\](){}$'\"`\\\\<>&|;# \na=é]{0,40}") {
            let places = find(&script);
            proptest::prop_assert!(places.iter().all(|it| script.is_char_boundary(it.at)));
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        for start in ["${", "$((", "\"${a:-", "("] {
            assert!(find(&start.repeat(50_000)).is_empty(), "{start}");
        }
    }
}
