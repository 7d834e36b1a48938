//! Tests of the decision whether an event may start runs.

use super::*;

const FIRST: &str = "aaaaaaa111111111111111111111111111111111";
const SECOND: &str = "bbbbbbb222222222222222222222222222222222";
/// A commit with the same abbreviation as [`FIRST`].
const LOOKALIKE: &str = "aaaaaaa333333333333333333333333333333333";

/// A pull request from a fork, which receives events in order.
#[derive(Default)]
struct Fork {
    history: PullRequestHistory,
    now_ms: i64,
}

impl Fork {
    fn receive(&mut self, event: &Event, users: UserTrust) -> Admission {
        self.now_ms += 1;
        if event.kind == EventKind::Request {
            self.history.add_event(event, self.now_ms);
        }
        let admission = decide_admission(event, self.now_ms, users, &self.history);
        if matches!(admission, Admission::Start(_)) {
            self.history.set_admitted(&event.commit, true, self.now_ms);
        }
        admission
    }

    fn starts(&mut self, event: &Event, users: UserTrust) -> bool {
        matches!(self.receive(event, users), Admission::Start(_))
    }

    /// Returns whether the comment of a maintainer starts runs.
    fn comment(&mut self, commit: &str, text: &str) -> bool {
        let event = Event { kind: EventKind::Comment, comment: text.to_owned(), ..push(commit) };
        self.starts(&event, UserTrust::Trusted)
    }

    fn of_stranger(commits: &[&str]) -> Fork {
        let mut fork = Fork::default();
        for commit in commits {
            assert!(matches!(fork.receive(&push(commit), stranger()), Admission::Hold(_)));
        }
        fork
    }
}

fn push(commit: &str) -> Event {
    let (kind, commit) = (EventKind::Request, commit.to_owned());
    Event { kind, commit, number: Some(7), ..Event::default() }
}

fn label(commit: &str) -> Event {
    Event { event_type: "pull_request_labeled".to_owned(), ..push(commit) }
}

fn stranger() -> UserTrust {
    UserTrust::Untrusted("eve has no write permission".to_owned())
}

#[test]
fn only_the_approving_command_starts_an_unapproved_commit() {
    let mut fork = Fork::of_stranger(&[FIRST]);
    let others = ["We will not run it.", "/test", "/retest", "/test unit", "```\n/ok-to-test\n```"];
    for text in others {
        assert!(!fork.comment(FIRST, text), "{text}");
    }
    assert!(!fork.starts(&label(FIRST), stranger()));
    assert!(fork.comment(FIRST, "/ok-to-test\nThank you."));
    for text in others {
        assert!(fork.comment(FIRST, text), "{text}");
        assert!(!fork.comment(SECOND, text), "{text}");
    }
    assert!(fork.starts(&label(FIRST), stranger()));
    assert!(!fork.starts(&Event { anew: true, ..push(FIRST) }, stranger()));
}

#[test]
fn quoted_text_cannot_approve_a_commit_or_set_params() {
    let mut fork = Fork::of_stranger(&[FIRST]);
    for quoted in ["    /ok-to-test", "<!--\n/ok-to-test\n-->", "```\n~~~^~\n/ok-to-test\n```"] {
        assert!(!fork.comment(FIRST, &format!("We will not run this:\n\n{quoted}")), "{quoted}");
    }
    assert!(!fork.comment(FIRST, "    /ok-to-test\n\nWe will not run this."));
    assert!(fork.comment(FIRST, "/ok-to-test"));
    assert!(fork.comment(FIRST, "```\nflaky\n```\n/retest"));
    assert!(!fork.comment(FIRST, "The log says:\n/test unit level=3"));
}

#[test]
fn an_approval_names_the_commit_unless_the_pull_request_has_never_changed() {
    for (commits, head) in [
        (&[FIRST, SECOND][..], SECOND),
        (&[FIRST, SECOND, FIRST], FIRST),
        // The webhook for the latest commit has not arrived yet.
        (&[FIRST], SECOND),
        (&[], FIRST),
    ] {
        let mut fork = Fork::of_stranger(commits);
        assert!(!fork.comment(head, "/ok-to-test"), "{commits:?}");
        assert!(!fork.comment(head, "/ok-to-test always"), "{commits:?}");
        assert!(!fork.comment(head, &format!("/ok-to-test {head:.6}")), "{commits:?}");
        assert!(fork.comment(head, &format!("/ok-to-test {head:.7}")), "{commits:?}");
    }
    // The webhook for the first commit was lost, but the second one names it.
    let mut fork = Fork::default();
    fork.receive(&Event { before: FIRST.to_owned(), ..push(SECOND) }, stranger());
    assert!(!fork.comment(SECOND, "/ok-to-test"));
}

#[test]
fn an_abbreviation_must_match_only_one_commit() {
    let mut fork = Fork::of_stranger(&[FIRST, LOOKALIKE]);
    assert!(!fork.comment(LOOKALIKE, "/ok-to-test aaaaaaa"));
    assert!(fork.comment(LOOKALIKE, "/ok-to-test aaaaaaa3"));

    // The author cannot make the first commit unknown by pushing many others.
    let others: Vec<String> = (1..=100).map(|number| format!("{number:040}")).collect();
    let others = others.iter().map(String::as_str);
    let all: Vec<&str> = [FIRST].into_iter().chain(others).chain([LOOKALIKE]).collect();
    let mut fork = Fork::of_stranger(&all);
    assert!(!fork.comment(LOOKALIKE, "/ok-to-test aaaaaaa"));
    assert!(fork.comment(LOOKALIKE, &format!("/ok-to-test {LOOKALIKE}")));
}

#[test]
fn a_trusted_author_does_not_approve_the_commit_of_a_stranger_by_accident() {
    let mut fork = Fork::default();
    assert!(fork.starts(&push(FIRST), UserTrust::Trusted));
    assert!(!fork.starts(&Event { pusher: "eve".to_owned(), ..push(SECOND) }, stranger()));
    for commit in [SECOND, LOOKALIKE] {
        let reopened = Event { anew: true, ..push(commit) };
        let ready = Event { is_edit: true, ..push(commit) };
        for event in [label(commit), reopened, ready] {
            assert!(!fork.starts(&event, UserTrust::Trusted), "{event:?}");
        }
    }
    // Bitbucket reports an edit of the title in the same way as a push.
    assert!(!fork.starts(&push(SECOND), UserTrust::Trusted));
    assert!(fork.starts(&Event { anew: true, ..push(FIRST) }, UserTrust::Trusted));
}

#[test]
fn opening_a_pull_request_from_the_fork_of_somebody_else_is_no_approval() {
    let opening = |fork: &str| {
        let mut body = github_request("opened", fork, "MEMBER");
        body["sender"]["login"] = "author".into();
        body["pull_request"]["head"]["sha"] = FIRST.into();
        event(("x-github-event", "pull_request"), &body)
    };
    assert!(Fork::default().starts(&opening("Author/r"), UserTrust::Trusted));
    for path in ["eve/r", "eve/author", "eve/author/r"] {
        let mut fork = Fork::default();
        assert!(!fork.starts(&opening(path), UserTrust::Trusted), "{path}");
        // Bitbucket reports an edit of the title in the same way as a push.
        assert!(!fork.starts(&push(FIRST), UserTrust::Trusted), "{path}");
        assert!(fork.comment(FIRST, "/ok-to-test"), "{path}");
        assert!(fork.starts(&push(SECOND), UserTrust::Trusted), "the author has pushed: {path}");
    }
}

#[test]
fn a_bitbucket_workspace_or_project_with_the_name_of_the_author_proves_nothing() {
    for (server, owner, starts) in [
        ("https://bitbucket.org", "ann", false),
        ("https://git.test/scm", "ann", false),
        ("https://git.test/scm", "~ann", true),
    ] {
        let opening = Event {
            is_opening: true,
            author_name: "ann".to_owned(),
            source_url: format!("{server}/{owner}/app"),
            target_url: format!("{server}/acme/app"),
            ..push(FIRST)
        };
        assert_eq!(Fork::default().starts(&opening, UserTrust::Trusted), starts, "{opening:?}");
    }
}

#[test]
fn a_gitlab_subgroup_with_the_name_of_the_author_proves_nothing() {
    for (owner, starts) in [("acme/ann", false), ("ann", true)] {
        let opening = Event {
            is_opening: true,
            author_name: "ann".to_owned(),
            source_project: "7".to_owned(),
            source_url: format!("https://git.test/{owner}/app"),
            target_url: "https://git.test/acme/app".to_owned(),
            ..push(FIRST)
        };
        assert_eq!(Fork::default().starts(&opening, UserTrust::Trusted), starts, "{owner}");
    }
}

#[test]
fn a_review_applies_to_its_own_commit() {
    let review = Review { approved: true, commit: FIRST.to_owned(), ..Review::default() };
    let reviewed = |commit| Event { review: Some(review.clone()), ..push(commit) };
    assert!(Fork::default().starts(&reviewed(FIRST), stranger()));
    assert!(!Fork::default().starts(&reviewed(LOOKALIKE), stranger()));
}

#[test]
fn a_check_is_only_repeated_for_a_commit_of_the_repository() {
    let own = |name: &str| Event {
        commit: FIRST.to_owned(),
        source_branch: name.to_owned(),
        target_branch: name.to_owned(),
        ..Event::default()
    };
    let repeated_ref = |heads: &[(&str, &str)], earlier: Event| {
        let mut event = Event { is_rerun: true, ..own("main") };
        let deliveries = [Delivery { events: vec![earlier], ..Delivery::default() }];
        event.verify_rerun(&headers(heads), &deliveries);
        Fork::default().starts(&event, UserTrust::Trusted).then(|| event.full_ref())
    };
    let from_fork = || Event { source_branch: "main".to_owned(), ..push(FIRST) };
    let moved = [("main", SECOND)];
    assert_eq!(repeated_ref(&moved, from_fork()), None);
    assert_eq!(repeated_ref(&moved, Event { comment: "/test".to_owned(), ..own("main") }), None);
    assert_eq!(repeated_ref(&moved, own("main")).unwrap(), "refs/heads/main");
    assert_eq!(repeated_ref(&moved, own("refs/tags/main")).unwrap(), "refs/tags/main");
    assert_eq!(repeated_ref(&[("main", FIRST)], from_fork()).unwrap(), "refs/heads/main");
}
