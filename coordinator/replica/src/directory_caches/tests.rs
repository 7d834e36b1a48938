//! Tests of the table of cached directories.

use tenon_engine::declared_paths::BuildCaches;
use tenon_engine::directory_cache::SavedDirectoryCache;
use tenon_engine::{AttemptId, RunId, Time, VerifiedOrigin};

use super::limits::MAX_NAMESPACE_DIRECTORIES;
use super::table::{MAX_EXPECTED_SAVES, MAX_VARIANTS, SAVE_TIMEOUT_MS};
use super::*;

const DAY_MS: i64 = 24 * 3_600_000;

/// Returns the task `build` of a branch, a pull request (`pr`) or a fork (`fork`).
fn task(source: &str) -> CachingTask {
    let origin = VerifiedOrigin {
        namespace: "team".into(),
        repository: "app".into(),
        git_ref: format!("refs/heads/{source}"),
        pull_request: ["pr", "fork"].contains(&source).then_some(7),
        from_fork: source == "fork",
        ..VerifiedOrigin::default()
    };
    CachingTask {
        origin,
        scope: Some(source.into()),
        main_scope: Some("main".into()),
        project: String::new(),
        pipeline: "ci".into(),
        task: "build".into(),
        images: "rust".into(),
        has_matrix: false,
        working_directories: String::new(),
        paths: vec!["target".into()],
        build: None,
        secrets: SecretUse::None,
        may_restore: true,
        may_save: true,
    }
}

fn named(name: &str, source: &str) -> CachingTask {
    CachingTask { task: name.into(), ..task(source) }
}

/// A table with a clock, and an agent `a` that runs all attempts.
#[derive(Default)]
struct Story {
    table: CacheTable,
    now: i64,
    quota: Option<u64>,
}

impl Story {
    fn with_namespace_limit(bytes: u64) -> Story {
        let mut story = Story::default();
        let changes = CacheLimitChanges { max_namespace_bytes: Some(bytes), ..Default::default() };
        story.table.change_limits(changes);
        story
    }

    fn begin(&mut self, task: &CachingTask) -> AttemptId {
        self.now += 1;
        let (run, task_run) = (RunId::default(), self.now.to_string());
        let attempt = AttemptId { run, task_run, attempt: 1, placement: 1 };
        self.table.begin(Time(self.now), &attempt, "a", task);
        attempt
    }

    fn succeed(&mut self, task: &CachingTask) -> AttemptId {
        let attempt = self.begin(task);
        self.table.end(Time(self.now), &attempt, true);
        attempt
    }

    fn save(&mut self, attempt: &AttemptId, task: &CachingTask, snapshot: &str, bytes: u64) {
        let saved = [saved(task, snapshot, bytes)];
        self.table.save(Time(self.now), (attempt, "a"), &saved, self.quota);
    }

    fn run(&mut self, task: &CachingTask, snapshot: &str, bytes: u64) {
        let attempt = self.succeed(task);
        self.save(&attempt, task, snapshot, bytes);
    }

    /// Returns the snapshot from which a failing attempt starts, with its description.
    fn source(&mut self, task: &CachingTask) -> String {
        let attempt = self.begin(task);
        let GrantedDirectory { source, notice, .. } =
            self.table.grant(&attempt).unwrap().directories[0].clone();
        self.table.end(Time(self.now), &attempt, false);
        let source = source.map(|it| format!("{} from {}", it.snapshot, it.description));
        let source = source.unwrap_or_else(|| "empty".into());
        [source].into_iter().chain(notice).collect::<Vec<_>>().join(": ")
    }

    fn snapshots(&self) -> Vec<&str> {
        let mut all: Vec<&str> =
            self.table.records().filter_map(|it| it.snapshot.as_deref()).collect();
        all.sort_unstable();
        all
    }
}

fn saved(task: &CachingTask, snapshot: &str, bytes: u64) -> SavedDirectoryCache {
    let (key, snapshot) = (task.identity("target").key, Some(snapshot.to_owned()));
    SavedDirectoryCache { key, snapshot, bytes, ..SavedDirectoryCache::default() }
}

#[test]
fn the_duration_of_a_cold_start_is_passed_on_to_the_same_task_only() {
    let mut story = Story::default();
    let cold = story.succeed(&task("main"));
    story.table.record_cold_start(&cold, 9_000);
    story.save(&cold, &task("main"), "cold", 1);
    story.run(&task("main"), "warm", 1);
    for (task, expected) in [(task("topic"), Some(9_000)), (named("lint", "main"), None)] {
        let attempt = story.begin(&task);
        let directory = &story.table.grant(&attempt).unwrap().directories[0];
        assert_eq!((directory.source.is_some(), directory.cold_task_ms), (true, expected));
    }
}

#[test]
fn an_attempt_starts_from_the_closest_cache_that_it_may_trust() {
    let mut story = Story::default();
    story.run(&task("fork"), "f", 1);
    assert_eq!([story.source(&task("main")), story.source(&task("topic"))], ["empty"; 2]);
    story.run(&named("lint", "main"), "ml", 1);
    assert_eq!(story.source(&task("topic")), "ml from task lint of the main branch");
    story.run(&named("lint", "topic"), "tl", 1);
    assert_eq!(story.source(&task("topic")), "tl from task lint of topic");
    let other_image = CachingTask { images: "maven".into(), ..task("topic") };
    assert_eq!(story.source(&other_image), "empty");
    story.run(&task("main"), "m", 1);
    assert_eq!(story.source(&task("topic")), "m from the main branch");
    story.run(&task("topic"), "t", 1);
    assert_eq!(story.source(&task("topic")), "t from topic");
    assert_eq!(story.source(&task("fork")), "f from pull request 7");
    assert_eq!(story.source(&task("main")), "m from the main branch");
    assert_eq!(story.source(&CachingTask { may_restore: false, ..task("main") }), "empty");
}

#[test]
fn namespaces_repositories_projects_and_forks_have_their_own_pools() {
    let changed = |change: fn(&mut CachingTask)| {
        let mut changed = task("main");
        change(&mut changed);
        changed
    };
    let manual = changed(|it| it.origin.repository.clear());
    let strangers = [
        task("main"),
        changed(|it| it.origin.namespace = "other".into()),
        changed(|it| it.origin.repository = "other".into()),
        changed(|it| it.origin.path = "host/other".into()),
        CachingTask { project: "/other".into(), ..manual.clone() },
        CachingTask { pipeline: "other".into(), ..manual.clone() },
        manual,
    ];
    let (mut story, mut pools) = (Story::default(), std::collections::BTreeSet::new());
    for stranger in &strangers {
        assert_eq!(story.source(stranger), "empty", "{stranger:?}");
        story.run(stranger, "s", 1);
        assert!(pools.insert(stranger.identity("target").pool), "{stranger:?}");
    }
    assert!(pools.insert(task("fork").identity("target").pool));
    assert!(pools.insert(task("main").identity("other").pool));
    assert!(pools.contains(&named("lint", "pr").identity("target").pool));
    assert_eq!(story.table.agents_for_task(&task("pr")), ["a"]);
    assert!(story.table.agents_for_task(&task("fork")).is_empty());
}

#[test]
fn only_the_agent_of_a_successful_attempt_saves_its_own_keys_once() {
    let (mut story, request) = (Story::default(), task("pr"));
    let attempt = story.begin(&request);
    story.save(&attempt, &request, "still running", 1);
    story.table.end(Time(story.now), &attempt, false);
    story.save(&attempt, &request, "failed", 1);
    let attempt = story.succeed(&request);
    story.table.save(Time(story.now), (&attempt, "b"), &[saved(&request, "other agent", 1)], None);
    story.save(&attempt, &task("main"), "other key", 1);
    story.save(&attempt, &request, "second report", 1);
    story.run(&CachingTask { may_save: false, ..task("pr") }, "cache off", 1);
    let attempt = story.succeed(&request);
    story.now += SAVE_TIMEOUT_MS + 1;
    story.save(&attempt, &request, "overdue", 1);
    assert_eq!((story.snapshots().len(), story.table.grants().count()), (0, 0));
}

#[test]
fn a_late_save_does_not_replace_that_of_a_newer_attempt() {
    let (mut story, main) = (Story::default(), task("main"));
    let older = story.succeed(&main);
    story.run(&main, "new", 1);
    story.table.end_run(older.run);
    assert!(story.table.grant(&older).is_some(), "a save can follow the end of its run");
    story.save(&older, &main, "old", 1);
    assert_eq!(story.snapshots(), ["new"]);
}

#[test]
fn a_cleared_cache_does_not_return_through_attempts_that_have_started() {
    let mut story = Story::default();
    let (main, request, lint) = (task("main"), task("pr"), named("lint", "main"));
    let first_save = story.succeed(&lint);
    story.run(&main, "bad", 1);
    let (saving, running) = (story.succeed(&main), story.begin(&request));
    story.table.clear(&CacheFilter { branch: "main".into(), ..CacheFilter::default() });
    assert!(story.table.snapshots().any(|(_, id)| id == "bad"), "an agent may be restoring it");
    assert!(!story.table.end(Time(story.now), &running, true));
    for (attempt, task) in [(first_save, &lint), (saving, &main), (running, &request)] {
        story.save(&attempt, task, "still bad", 1);
    }
    assert_eq!(story.table.snapshots().count(), 0);
    story.run(&main, "good", 1);
    assert_eq!(story.snapshots(), ["good"]);
}

#[test]
fn saves_evict_the_least_recently_used_caches_but_never_those_of_a_higher_rank() {
    let mut story = Story::with_namespace_limit(100);
    story.run(&task("main"), "main", 50);
    story.run(&task("old"), "old", 20);
    story.run(&task("idle"), "idle", 20);
    story.source(&task("old"));
    story.run(&task("fork"), "large fork", 11);
    story.run(&task("pr"), "large request", 51);
    assert_eq!(story.snapshots(), ["idle", "main", "old"]);
    assert_eq!(story.table.available(&task("pr").identity("target"), None).0, 50);
    story.run(&task("fork"), "fork", 10);
    story.run(&task("pr"), "request", 30);
    assert_eq!(story.snapshots(), ["main", "old", "request"]);
    story.run(&named("lint", "main"), "lint", 50);
    assert_eq!((story.snapshots(), story.table.totals()), (vec!["lint", "main"], (2, 100)));
}

#[test]
fn caches_respect_the_quota_the_total_size_and_the_number_of_directories() {
    let mut story = Story { quota: Some(100), ..Story::default() };
    story.run(&task("main"), "more than half", 51);
    story.run(&task("topic"), "half", 50);
    assert_eq!(story.snapshots(), ["half"]);
    story
        .table
        .change_limits(CacheLimitChanges { max_total_bytes: Some(60), ..Default::default() });
    let mut neighbour = task("topic");
    neighbour.origin.namespace = "other".into();
    story.run(&neighbour, "neighbour", 20);
    assert_eq!(story.snapshots(), ["neighbour"]);

    let record = story.table.records().find(|it| it.snapshot.is_some()).unwrap().clone();
    let copy = |number: usize| {
        let identity = CacheIdentity { key: number.to_string(), ..record.identity.clone() };
        CacheRecord { identity, bytes: 0, ..record.clone() }
    };
    let records = (0..MAX_NAMESPACE_DIRECTORIES).map(copy).collect();
    story.table = CacheTable::new(CacheLimits::default(), records, Vec::new());
    story.run(&neighbour, "newest", 1);
    assert_eq!(story.table.totals(), (MAX_NAMESPACE_DIRECTORIES as u64, 1));
}

#[test]
fn files_that_a_secret_has_touched_never_reach_a_fork_or_the_params_of_a_submitter() {
    let mut story = Story::default();
    let with_secret = CachingTask { secrets: SecretUse::Ordinary, ..task("main") };
    story.run(&with_secret, "private", 1);
    assert_eq!(story.source(&task("pr")), "private from the main branch");
    story.run(&task("main"), "inherited", 1);
    story.run(&named("lint", "main"), "seeded", 1);
    let withheld = "empty: forks and runs with a submitter's params cannot use a cache that comes \
                    from a task with Secrets";
    assert_eq!(story.source(&task("fork")), withheld);
    let mut with_params = task("topic with params");
    with_params.origin.has_params_of_submitter = true;
    assert_eq!(story.source(&with_params), withheld);
    assert_ne!(with_params.identity("target").pool, with_secret.identity("target").pool);
    let refresh = CachingTask { may_restore: false, ..task("main") };
    story.run(&refresh, "clean", 1);
    assert_eq!(story.source(&task("fork")), "clean from the main branch");

    // The agent can give the files of the unsaved attempt to the next one.
    story.succeed(&with_secret);
    story.run(&task("main"), "continued", 1);
    assert_eq!(story.source(&task("fork")), withheld);
}

#[test]
fn files_that_a_limited_secret_has_touched_stay_with_their_task() {
    let limited = |task: CachingTask| CachingTask { secrets: SecretUse::Limited, ..task };
    let (mut story, deploy) = (Story::default(), limited(task("main")));
    story.run(&deploy, "keys", 1);
    assert_eq!(story.source(&deploy), "keys from the main branch");
    for other in [task("main"), limited(task("topic")), limited(named("lint", "main"))] {
        assert!(story.source(&other).starts_with("empty: the existing cache"), "{other:?}");
        assert_ne!(other.identity("target").pool, deploy.identity("target").pool);
    }
}

#[test]
fn the_next_attempt_learns_why_a_save_has_failed() {
    let (mut story, main) = (Story::with_namespace_limit(10), task("main"));
    story.run(&main, "large", 11);
    let too_large = "empty: the previous save failed: its files have 11 B, but the limit or";
    assert!(story.source(&main).starts_with(too_large), "{}", story.source(&main));
    story.run(&main, "small", 1);
    assert_eq!(story.source(&main), "small from the main branch");
    let attempt = story.succeed(&main);
    let problem = Some("disk full".to_owned());
    let failed = SavedDirectoryCache { snapshot: None, problem, ..saved(&main, "", 0) };
    let warnings = story.table.save(Time(story.now), (&attempt, "a"), &[failed], None);
    assert_eq!(warnings, ["the cache target of task build was not saved: disk full"]);
    assert_eq!(
        story.source(&main),
        "small from the main branch: the previous save failed: disk full"
    );
}

#[test]
fn unused_caches_expire() {
    let mut story = Story::default();
    story.run(&task("main"), "main", 1);
    story.run(&task("topic"), "topic", 1);
    story.now += 10 * DAY_MS;
    story.succeed(&task("pr"));
    let later = Time(story.now + 10 * DAY_MS);
    assert!(!story.table.has_expired(Time(story.now)) && story.table.has_expired(later));
    story.table.expire(later);
    assert_eq!((story.snapshots(), story.table.grants().count()), (vec!["main"], 0));
}

#[test]
fn concurrent_processes_keep_all_their_saves() {
    let state_dir = tempfile::tempdir().unwrap();
    let caches = LocalCaches::new(state_dir.path());
    let run = |name: String| {
        let task = named(&name, "main");
        let attempt = AttemptId { run: RunId::default(), task_run: name, attempt: 1, placement: 1 };
        caches.change(|table| table.begin(Time(1), &attempt, "a", &task)).unwrap();
        assert!(caches.change(|table| table.end(Time(2), &attempt, true)).unwrap());
        let saved = [saved(&task, "s", 1)];
        caches.change(|table| table.save(Time(3), (&attempt, "a"), &saved, None)).unwrap();
    };
    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || run(number.to_string()));
        }
    });
    assert_eq!(caches.read().unwrap().table().totals(), (8, 8));
    std::fs::write(state_dir.path().join("caches/directories.json"), "{damaged").unwrap();
    run("after damage".to_owned());
    assert_eq!(caches.read().unwrap().table().totals(), (1, 1));
}

#[test]
fn the_output_of_another_task_or_working_directory_is_never_taken_for_the_own() {
    let mut story = Story::default();
    let attempt = story.succeed(&task("main"));
    story.save(&attempt, &task("main"), "built", 1);
    let mut is_other_task = |task: CachingTask| {
        let attempt = story.begin(&task);
        let source = &story.table.grant(&attempt).unwrap().directories[0].source;
        source.as_ref().map(|source| source.is_other_task)
    };
    assert_eq!(is_other_task(task("topic")), Some(false));
    assert_eq!(is_other_task(named("lint", "main")), Some(true));
    let working_directories = "/workspace/source/b".into();
    assert_eq!(is_other_task(CachingTask { working_directories, ..task("main") }), None);
}

#[test]
fn a_matrix_combination_never_starts_from_the_cache_of_another_one() {
    let combination = |name| CachingTask { has_matrix: true, ..named(name, "main") };
    let (mut story, debug) = (Story::default(), combination("build (mode=debug)"));
    let attempt = story.succeed(&debug);
    story.save(&attempt, &debug, "built", 1);
    let attempt = story.begin(&combination("build (mode=release)"));
    assert_eq!(story.table.grant(&attempt).unwrap().directories[0].source, None);
}

#[test]
fn the_next_attempt_is_sent_to_a_save_in_progress_and_may_continue_with_its_files() {
    let (mut story, main) = (Story::default(), task("main"));
    let pending_saves = |story: &mut Story, task: &CachingTask| {
        let attempt = story.begin(task);
        story.table.grant(&attempt).unwrap().directories[0].pending_saves.clone()
    };
    let first = story.succeed(&main);
    assert_eq!(story.table.agents_for_task(&main), ["a"], "the cache has no record yet");
    story.save(&first, &main, "first", 1);

    let second = AttemptId { task_run: "second".into(), ..first };
    story.table.begin(Time(story.now), &second, "b", &main);
    assert!(pending_saves(&mut story, &main).is_empty(), "the attempt can still fail");
    story.table.end(Time(story.now), &second, true);
    assert_eq!(story.table.agents_for_task(&task("pr")), ["b", "a"]);
    assert_eq!(story.table.agents_for_pipeline(&main.family(), "ci"), ["b", "a"]);
    assert_eq!(pending_saves(&mut story, &main), [format!("{}/second", second.run)]);
    for other in [task("pr"), CachingTask { may_restore: false, ..task("main") }] {
        assert!(pending_saves(&mut story, &other).is_empty(), "{other:?}");
    }
    story.table.clear(&CacheFilter { branch: "main".into(), ..CacheFilter::default() });
    assert!(pending_saves(&mut story, &main).is_empty());
}

#[test]
fn a_new_task_starts_from_the_newest_of_many_similar_caches() {
    let mut story = Story::default();
    for number in (0..40).chain([7]) {
        story.run(&named(&format!("t{number}"), "main"), &number.to_string(), 1);
    }
    assert_eq!(story.source(&task("main")), "7 from task t7 of the main branch");
    assert_eq!(story.source(&named("t0", "main")), "0 from the main branch");
    story.table.remove_records(|record| record.identity.task == "t7");
    assert_eq!(story.source(&task("main")), "39 from task t39 of the main branch");
}

#[test]
fn the_directories_that_agents_never_save_are_limited() {
    let mut story = Story::default();
    let first = story.succeed(&task("main"));
    let mut large = story.table.grant(&first).unwrap().clone();
    large.directories = vec![large.directories[0].clone(); MAX_EXPECTED_SAVES - 1];
    story.table = CacheTable::new(CacheLimits::default(), Vec::new(), vec![large]);
    story.succeed(&named("second", "main"));
    assert!(story.table.grant(&first).is_some());
    story.succeed(&named("third", "main"));
    assert_eq!((story.table.grant(&first), story.table.grants().count()), (None, 2));
}

#[test]
fn long_names_of_combinations_stay_different() {
    let [a, b] = ["a", "b"].map(|end| abridge("x".repeat(100_000) + end));
    assert!(a != b && a.len() < 1_000);
}

#[test]
fn a_build_cache_is_kept_for_a_few_keys_and_only_serves_its_own() {
    let keyed = |key: usize, task: CachingTask| CachingTask {
        build: Some(BuildCaches { key: key.to_string(), paths: task.paths.clone() }),
        ..task
    };
    let mut story = Story::default();
    story.run(&task("main"), "plain", 1);
    assert_eq!(story.source(&keyed(0, task("main"))), "empty");
    for key in 0..=MAX_VARIANTS {
        story.run(&keyed(key, task("main")), &key.to_string(), 1);
    }
    assert_eq!(story.snapshots(), ["1", "2", "3", "4", "plain"]);
    assert!(story.source(&keyed(1, task("pr"))).starts_with("1 from"));
    assert!(story.source(&keyed(0, task("pr"))).starts_with("empty: the task's images"));
    assert_eq!(story.source(&keyed(0, named("test", "main"))), "empty");
}
