//! Keeps short host names working on a network that has Docker's own DNS server.
//!
//! Docker sets the resolver option `ndots:0` there. Programs built with musl, as in Alpine, then
//! ignore the search domains. With another value, Docker's server no longer forwards names without
//! a dot, so the option is only changed if there are search domains.

use tenon_task::resolv_conf::setting;
use tenon_tekton::pod::Dns;

/// Returns the resolver options for a Pod, given the `resolv.conf` of the daemon's machine. An empty
/// list selects the daemon's defaults.
pub fn select_options(of_pod: &Dns, resolv_conf: &str) -> Vec<String> {
    let read = |keyword: &str| -> Vec<String> {
        setting(resolv_conf, keyword).filter(|value| *value != ".").map(str::to_owned).collect()
    };
    let mut options = of_pod.options.clone();
    if of_pod.searches.is_empty() && read("search").is_empty() && read("domain").is_empty() {
        return options;
    }
    if options.is_empty() {
        options = read("options");
        // Tenon itself can run on such a network.
        options.retain(|option| option != "ndots:0");
    }
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:1".to_owned());
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_apply_to_names_without_a_dot() {
        let machine = |resolv_conf| select_options(&Dns::default(), resolv_conf);
        assert_eq!(machine("search corp.test\noptions rotate"), ["rotate", "ndots:1"]);
        assert_eq!(machine("search corp.test\noptions ndots:5"), ["ndots:5"]);
        assert!(machine("search .\noptions rotate").is_empty());

        let searches = vec!["corp.test".to_owned()];
        let own = Dns { searches, options: vec!["edns0".to_owned()], ..Dns::default() };
        assert_eq!(select_options(&own, "options rotate"), ["edns0", "ndots:1"]);
    }
}
