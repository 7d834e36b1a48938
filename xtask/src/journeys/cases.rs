//! The combinations in which the example projects run, and their selection by name.

/// A project in `examples/`.
#[derive(Debug, PartialEq, Eq)]
pub struct Example {
    pub name: &'static str,
    /// Text that only appears in the output if the project's work was really done.
    pub evidence: &'static [&'static str],
    /// A file with a test, and an expected value in it. Changing the value breaks the test.
    pub test: (&'static str, &'static str),
    pub builds_image: bool,
    /// The stages of the Dockerfile that the pipeline needs.
    pub images: &'static [&'static str],
}

const EXAMPLES: [Example; 4] = [
    Example {
        name: "python",
        images: &["python", "postgres"],
        evidence: &["Ran 2 tests"],
        test: ("tests/test_inventory.py", "{\"chisel"),
        builds_image: false,
    },
    Example {
        name: "node",
        images: &["node"],
        evidence: &["pass 2"],
        test: ("tests/slug.test.js", "\"mortise-tenon"),
        builds_image: false,
    },
    Example {
        name: "rust",
        images: &["rust"],
        evidence: &["2 passed"],
        test: ("tests/latest.rs", "Some(\"v1.10.0"),
        builds_image: false,
    },
    Example {
        name: "image",
        images: &["python-slim", "buildah"],
        evidence: &["Ran 2 tests", "user: app, owner of the packages: app, result: 1.5 MB"],
        test: ("tests/test_size.py", "\"2.5 kB"),
        builds_image: true,
    },
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Docker,
    Containers,
}

impl Backend {
    pub const ALL: [Backend; 2] = [Backend::Docker, Backend::Containers];

    pub fn name(self) -> &'static str {
        match self {
            Backend::Docker => "docker",
            Backend::Containers => "containers",
        }
    }
}

/// The user who runs Tenon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    Root,
    User,
}

impl Account {
    pub const ALL: [Account; 2] = [Account::Root, Account::User];

    pub fn name(self) -> &'static str {
        match self {
            Account::Root => "root",
            Account::User => "user",
        }
    }
}

/// The way in which Tenon is used. Cases with the same setup share a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    pub backend: Backend,
    pub account: Account,
    pub uses_cluster: bool,
}

/// The setups in which each example also runs with a broken test. They differ in every respect.
const BROKEN_SETUPS: [Setup; 2] = [
    Setup { backend: Backend::Docker, account: Account::Root, uses_cluster: false },
    Setup { backend: Backend::Containers, account: Account::User, uses_cluster: true },
];

impl Setup {
    pub fn name(self) -> String {
        let mode = if self.uses_cluster { "cluster" } else { "local" };
        format!("{}/{}/{mode}", self.backend.name(), self.account.name())
    }
}

/// The correct result of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    Success,
    /// A test is broken on purpose, and the run fails because of it.
    BrokenTest,
    /// The backend cannot give the task its rights, and Tenon names the alternatives.
    Refusal,
}

/// One run of an example.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub example: &'static Example,
    pub setup: Setup,
    pub expectation: Expectation,
}

impl Case {
    /// Returns a name such as `node/containers/user/cluster/intact`.
    pub fn name(&self) -> String {
        let variant = match self.expectation {
            Expectation::Success => "intact",
            Expectation::BrokenTest => "broken",
            Expectation::Refusal => "refused",
        };
        format!("{}/{}/{variant}", self.example.name, self.setup.name())
    }
}

/// Returns all cases. Those with the same setup are adjacent.
pub fn list_cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for backend in Backend::ALL {
        for account in Account::ALL {
            for uses_cluster in [false, true] {
                add_cases(Setup { backend, account, uses_cluster }, &mut cases);
            }
        }
    }
    cases
}

fn add_cases(setup: Setup, cases: &mut Vec<Case>) {
    for example in &EXAMPLES {
        let mut add = |expectation| cases.push(Case { example, setup, expectation });
        if example.builds_image && setup.backend == Backend::Docker {
            add(Expectation::Refusal);
            continue;
        }
        add(Expectation::Success);
        if BROKEN_SETUPS.contains(&setup) {
            add(Expectation::BrokenTest);
        }
    }
}

/// Returns whether a name contains all parts of a filter such as `node/user`, in any order.
pub fn matches_filter(name: &str, filter: &str) -> bool {
    filter.split('/').all(|wanted| name.split('/').any(|part| part == wanted))
}

#[cfg(test)]
mod tests {
    use super::{Case, EXAMPLES, list_cases, matches_filter};
    use crate::command::repository;

    #[test]
    fn a_filter_selects_cases_by_whole_parts_of_their_names() {
        let select = |filter: &str| -> Vec<String> {
            let cases = list_cases();
            cases.iter().map(Case::name).filter(|name| matches_filter(name, filter)).collect()
        };
        assert_eq!(select("node/containers/root/cluster"), ["node/containers/root/cluster/intact"]);
        assert_eq!(select("broken/image"), ["image/containers/user/cluster/broken"]);
        assert_eq!(select("image/docker"), select("refused"));
        assert_eq!(select("python/intact").len(), 8);
        assert!(select("pyth").is_empty());
    }

    #[test]
    fn each_example_has_the_test_that_the_journeys_break() {
        for example in &EXAMPLES {
            let (file, value) = example.test;
            let path = repository().join("examples").join(example.name).join(file);
            assert_eq!(std::fs::read_to_string(path).unwrap().matches(value).count(), 1, "{file}");
        }
    }
}
