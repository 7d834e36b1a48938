//! Reads and writes the file `resolv.conf`.

use tenon_tekton::pod::Dns;

/// Returns the values of all lines that start with a keyword.
pub fn setting<'a>(resolv_conf: &'a str, keyword: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = resolv_conf.lines().map(str::split_whitespace);
    lines.filter_map(move |mut words| (words.next()? == keyword).then_some(words)).flatten()
}

/// Returns a file with these DNS servers. The Pod's search domains and options replace those in the
/// machine's file.
pub fn compose(servers: &[String], of_pod: &Dns, of_machine: &str) -> String {
    let mut text: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    for (keyword, own) in [("search", &of_pod.searches), ("options", &of_pod.options)] {
        let mut values: Vec<&str> = own.iter().map(String::as_str).collect();
        if values.is_empty() {
            values.extend(setting(of_machine, keyword));
        }
        if !values.is_empty() {
            text += &format!("{keyword} {}\n", values.join(" "));
        }
    }
    text
}
