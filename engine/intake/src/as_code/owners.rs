//! Parses the file `OWNERS`, which lists the users who can approve runs for pull requests of
//! others.

use std::collections::BTreeSet;

use serde_json::Value;
use tenon_tekton::load::parse_tree;

/// Returns the names of all users who can approve runs, in lower case. These are the approvers and
/// reviewers of the whole repository. Groups are replaced by their members from the file
/// `OWNERS_ALIASES`. Invalid files are treated as empty.
pub fn owners(owners: &str, aliases: &str) -> BTreeSet<String> {
    let (owners, aliases) =
        (parse_tree(owners).unwrap_or_default(), parse_tree(aliases).unwrap_or_default());
    let parts = [&owners, &owners["filters"][".*"]];
    let lists = parts.into_iter().flat_map(|part| [&part["approvers"], &part["reviewers"]]);
    // A group is expanded only once, however often it is listed.
    let listed: BTreeSet<String> = lists.flat_map(names).collect();
    let mut all = BTreeSet::new();
    for name in listed {
        let group = &aliases["aliases"][&name];
        if group.is_array() {
            all.extend(names(group));
        } else {
            all.insert(name);
        }
    }
    all.into_iter().map(|name| name.to_lowercase()).collect()
}

fn names(list: &Value) -> impl Iterator<Item = String> {
    list.as_array().into_iter().flatten().filter_map(|name| name.as_str().map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_replaced_by_their_members() {
        let found = owners(
            "approvers: [Ann, team]\nreviewers:\n- bob\nfilters: {'.*': {approvers: [cy]}, 'docs/.*': {approvers: [dee]}}\n",
            "aliases: {team: [eve, Fay]}\n",
        );
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["ann", "bob", "cy", "eve", "fay"]);
        assert!(owners("", "").is_empty() && owners("[", "x").is_empty());
    }
}
