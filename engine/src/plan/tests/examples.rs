//! Tests of the scheduler with small examples.

use serde_json::json;

use super::*;

fn with_cpu(mut agent: Agent, all: u64, used: u64) -> Agent {
    agent.cpu_millis = all;
    agent.used.cpu_millis = used;
    agent
}

fn labelled(mut agent: Agent, labels: &[(&str, &str)]) -> Agent {
    agent.labels = labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    agent
}

fn needs_label(key: &str, value: &str) -> Requirements {
    let node_selector = [(key.to_owned(), value.to_owned())].into();
    Requirements { node_selector, ..needs() }
}

#[test]
fn the_packing_option_selects_the_least_or_most_loaded_agent() {
    let agents = vec![agent("a", 2, 1), agent("b", 4, 0), agent("c", 8, 1)];
    let three: Vec<WaitingAttempt> = (1..=3).map(|run| waiting(run, needs())).collect();
    let mut input = snapshot(agents, three);
    assert_eq!(placed(&plan(&input)), [(1, "b"), (2, "c"), (3, "b")]);
    input.packing = Packing::Pack;
    assert_eq!(placed(&plan(&input)), [(1, "a"), (2, "c"), (3, "c")]);
}

#[test]
fn agents_with_the_images_are_preferred_to_idle_ones() {
    let mut has = agent("z", 4, 3);
    has.images.insert("busybox".to_owned());
    let busybox = Requirements { images: ["busybox".to_owned()].into(), ..needs() };
    let two = vec![waiting(1, busybox.clone()), waiting(2, busybox)];
    let agents = vec![agent("a", 4, 0), has];
    assert_eq!(placed(&plan(&snapshot(agents, two))), [(1, "z"), (2, "a")]);
}

fn tainted(mut agent: Agent, taint: &str) -> Agent {
    agent.taints.push(taint.parse().unwrap());
    agent
}

#[test]
fn attempts_avoid_agents_with_untolerated_taints() {
    let tolerates = Requirements {
        tolerations: tolerations(&json!([{"key": "gpu", "operator": "Exists"}])),
        ..needs()
    };
    let agents = vec![tainted(agent("gpu", 4, 0), "gpu=true"), agent("z", 4, 2)];
    let two = vec![waiting(1, needs()), waiting(2, tolerates)];
    assert_eq!(placed(&plan(&snapshot(agents.clone(), two))), [(1, "z"), (2, "gpu")]);
    let full = vec![agents[0].clone(), agent("b", 1, 1), agent("c", 1, 1)];
    assert_eq!(
        why(full, needs()),
        "3 agents: 1 has the taint gpu=true that the task does not tolerate, 2 are full: \
         no free slot"
    );
    // Adding and removing a taint takes effect immediately.
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(agent("gpu", 9, 0));
    for (run, taint, placed) in [(1, false, 1), (2, true, 0), (3, false, 2)] {
        let gpu = agent("gpu", 9, 0);
        board.set_agent(if taint { tainted(gpu, "gpu") } else { gpu });
        board.wait(waiting(run, needs()));
        assert_eq!(board.schedule(Time(0), 9).len(), placed, "run {run}");
    }
}

#[test]
fn preferred_affinity_is_more_important_than_images_and_load() {
    let zone =
        |name: &str, zone: &str, attempts| labelled(agent(name, 9, attempts), &[("zone", zone)]);
    let prefers = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
        {"weight": 60, "preference": {"matchExpressions": [
            {"key": "zone", "operator": "In", "values": ["b"]},
        ]}},
        {"weight": 50, "preference": {"matchExpressions": [
            {"key": "zone", "operator": "In", "values": ["a"]},
        ]}},
    ]}});
    let mut has_image = zone("a", "a", 0);
    has_image.images.insert("busybox".to_owned());
    let mut agents = vec![has_image, zone("b", "b", 5), zone("c", "c", 0)];
    let wants = Requirements {
        images: ["busybox".to_owned()].into(),
        preferences: preferences(&prefers),
        ..needs()
    };
    let one = vec![waiting(1, wants)];
    assert_eq!(placed(&plan(&snapshot(agents.clone(), one.clone()))), [(1, "b")]);
    agents[1] = tainted(agents[1].clone(), "slow:PreferNoSchedule");
    assert_eq!(placed(&plan(&snapshot(agents.clone(), one.clone()))), [(1, "a")]);
    agents.truncate(2);
    agents.remove(0);
    assert_eq!(placed(&plan(&snapshot(agents, one))), [(1, "b")], "it is no constraint");
}

#[test]
fn tasks_with_the_same_claim_use_the_same_agent() {
    let claim = Requirements { claims: ["pvc".to_owned()].into(), ..needs() };
    let mut second = waiting(1, claim.clone());
    second.attempt.task_run = "u".to_owned();
    let other_run = waiting(2, claim.clone());
    let attempts = vec![waiting(1, claim.clone()), second, other_run];
    let agents = vec![agent("a", 1, 0), agent("b", 4, 0)];
    let plan = plan(&snapshot(agents.clone(), attempts));
    assert_eq!(
        placed(&plan),
        [(1, "a"), (2, "b")],
        "the same name in another run is another claim"
    );
    let message = &plan.explanations[0].message;
    assert_eq!(
        message,
        "2 agents: 1 does not have the run's volume, 1 is full: no free slot; with the annotation \
         tenon.dev/separate-workspaces, it could run on any agent"
    );
    let at = |home: &str| Requirements { home: Some(home.to_owned()), ..claim.clone() };
    assert_eq!(
        why(agents, at("gone")),
        "2 agents: 2 do not have the run's volume; \
         the run's volume is on gone, which is disconnected"
    );
    let only_there = Requirements { unsaved: true, ..at("gone") };
    assert_eq!(
        why(vec![agent("a", 1, 0)], only_there),
        "1 agent: 1 does not have the run's volume; the run's volume is on gone, which is \
         disconnected, and there is no snapshot of it: start that agent again, or cancel the run"
    );
    let apart = Requirements { apart: Some("b".to_owned()), ..at("a") };
    assert_eq!(
        why(vec![agent("a", 1, 0)], apart),
        "1 agent: 1 does not have all of the run's volumes; it needs the volumes on a and on b, which \
         cannot move now"
    );
}

#[test]
fn an_attempt_waits_a_limited_time_for_the_agent_with_its_files() {
    let near = Requirements {
        claims: ["pvc".to_owned()].into(),
        near: Some("home".to_owned()),
        ..needs()
    };
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(agent("home", 1, 1));
    board.set_agent(agent("other", 4, 0));
    board.wait(waiting(1, near.clone()));
    assert_eq!(board.schedule(Time(FILE_AFFINITY_MS - 1), 9), []);
    assert_eq!(board.next_round(), Some(Time(FILE_AFFINITY_MS)));
    let explained = board.explain(&[waiting(1, near.clone()).attempt]);
    assert_eq!(
        explained[0].message,
        "2 agents: 1 is full: no free slot, 1 can run it when it is its turn; it waits a few seconds \
         for home, which has its files"
    );
    let mut patient = board.clone();
    patient.set_used("home", Usage::default());
    assert_eq!(patient.schedule(Time(FILE_AFFINITY_MS - 1), 9)[0].agent, "home");
    // Another attempt of the run with the same claim must use the same agent.
    let mut sibling = waiting(1, near.clone());
    (sibling.attempt.task_run, sibling.since) = ("u".to_owned(), Time(5_000));
    board.wait(sibling);
    let moved = board.schedule(Time(FILE_AFFINITY_MS), 9);
    assert_eq!(moved.iter().map(|it| it.agent.as_str()).collect::<Vec<_>>(), ["other", "other"]);
    assert_eq!(board.next_round(), None);
    // Attempts do not wait for an agent that is drained or cordoned, or that does not meet the
    // requirements.
    for closed in [UnavailableReason::Draining, UnavailableReason::Cordoned] {
        let home = Agent { closed: Some(closed), ..agent("home", 1, 0) };
        let agents = vec![home, agent("other", 1, 0)];
        let plan = plan(&snapshot(agents, vec![waiting(1, near.clone())]));
        assert_eq!(placed(&plan), [(1, "other")]);
    }
    let selective = Requirements { near: near.near, ..needs_label("gpu", "true") };
    let agents = vec![agent("home", 1, 0), labelled(agent("gpu", 1, 0), &[("gpu", "true")])];
    assert_eq!(placed(&plan(&snapshot(agents, vec![waiting(1, selective)]))), [(1, "gpu")]);
}

#[test]
fn messages_explain_why_an_attempt_waits() {
    assert_eq!(why(vec![], needs()), "no agent is connected");
    assert_eq!(why(vec![agent("a", 1, 1)], needs()), "1 agent: 1 is full: no free slot");
    let needs_two = Requirements { cpu_millis: 2000, ..needs_label("gpu", "true") };
    let gpu = labelled(agent("g", 4, 1), &[("gpu", "true")]);
    let agents = vec![agent("a", 4, 0), agent("b", 4, 0), with_cpu(gpu.clone(), 4000, 3500)];
    assert_eq!(
        why(agents, needs_two.clone()),
        "3 agents: 2 lack label gpu=true, 1 is full: needs 2 CPU, 0.5 free"
    );
    let mut second = gpu.clone();
    second.name = "h".to_owned();
    let small = vec![with_cpu(gpu.clone(), 1000, 0), with_cpu(second.clone(), 1500, 0)];
    assert_eq!(
        why(small, needs_two.clone()),
        "2 agents: 2 are too small: needs 2 CPU, at most 1.5 available"
    );
    let mut drained = with_cpu(gpu, 8000, 0);
    drained.closed = Some(UnavailableReason::Draining);
    second.closed = Some(UnavailableReason::Cordoned);
    let message = why(vec![drained, second], needs_two);
    assert_eq!(message, "2 agents: 1 is cordoned, 1 is being drained");
    let mut full = agent("a", 4, 0);
    full.closed = Some(UnavailableReason::Disk { free: 3 << 30, floor: 5 << 30 });
    assert_eq!(
        why(vec![full], needs()),
        "1 agent: 1 has 3 GiB free on disk, less than the minimum of 5 GiB"
    );
    let mut choosy = agent("a", 4, 0);
    choosy.allowed_images = vec!["registry.example/*".to_owned()];
    choosy.memory_bytes = 1 << 30;
    let busybox = Requirements { images: ["busybox".to_owned()].into(), ..needs() };
    assert_eq!(why(vec![choosy.clone()], busybox), "1 agent: 1 does not allow image busybox");
    let demands = ["privileged".parse().unwrap(), "host-path=/a".parse().unwrap()].into();
    let rights = Requirements { demands, ..needs() };
    choosy.grants = vec!["host-path=/".parse().unwrap()];
    assert_eq!(
        why(vec![choosy.clone()], rights),
        "1 agent: 1 does not allow privileged (--allow-user-namespaces or --allow-privileged)"
    );
    choosy.used.memory_bytes = 768 << 20;
    let message = why(vec![choosy], Requirements { memory_bytes: 3 << 28, ..needs() });
    assert_eq!(message, "1 agent: 1 is full: needs 768 MiB of memory, 256 MiB free");
    let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [{"matchExpressions": [
            {"key": "zone", "operator": "In", "values": ["a", "b"]},
        ]}],
    }}});
    let zoned = Requirements { affinity: required_terms(&affinity), ..needs() };
    assert_eq!(
        why(vec![agent("a", 1, 0)], zoned),
        "1 agent: 1 does not match the node affinity (zone In [a, b])"
    );
}

#[test]
fn a_lost_attempt_prefers_another_agent() {
    let lost = Requirements { lost_on: ["a".to_owned()].into(), ..needs() };
    let two = vec![waiting(1, lost.clone()), waiting(2, lost.clone())];
    let agents = vec![agent("a", 4, 0), agent("b", 4, 3)];
    assert_eq!(placed(&plan(&snapshot(agents, two))), [(1, "b"), (2, "a")]);
    // After an infrastructure failure, another agent is preferred even if it does not have the
    // files.
    let near = Requirements { near: Some("a".to_owned()), ..lost };
    let agents = vec![agent("a", 4, 0), agent("b", 4, 3)];
    assert_eq!(placed(&plan(&snapshot(agents, vec![waiting(1, near)]))), [(1, "b")]);
}

#[test]
fn a_lost_attempt_waits_for_its_backoff() {
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(agent("a", 1, 0));
    let lost = WaitingAttempt { not_before: Time(5_000), ..waiting(1, needs()) };
    board.wait(lost.clone());
    assert_eq!(board.schedule(Time(4_999), 9), []);
    assert_eq!(board.next_round(), Some(Time(5_000)));
    assert_eq!(
        board.explain(std::slice::from_ref(&lost.attempt))[0].message,
        "1 agent: 1 can run it when it is its turn; after several infrastructure failures, it waits a \
         few seconds before the next attempt"
    );
    // The waiting attempt does not delay others, and can be removed.
    let mut other = board.clone();
    other.wait(waiting(2, needs()));
    assert_eq!(other.schedule(Time(4_999), 9)[0].attempt, waiting(2, needs()).attempt);
    other.forget(&lost.attempt);
    assert_eq!((other.next_round(), other.len()), (None, 0));
    assert_eq!(board.schedule(Time(5_000), 9)[0].attempt, lost.attempt);
}

#[test]
fn agents_without_a_docker_daemon_get_no_attempts() {
    let gone = Agent { closed: Some(UnavailableReason::NotReady), ..agent("a", 4, 0) };
    let agents = vec![gone.clone(), agent("b", 4, 3)];
    assert_eq!(placed(&plan(&snapshot(agents, vec![waiting(1, needs())]))), [(1, "b")]);
    assert_eq!(why(vec![gone], needs()), "1 agent: 1 is not ready (`tenon agents list` shows why)");
}

#[test]
fn agents_without_containers_only_get_attempts_that_request_them() {
    let host = labelled(agent("host", 4, 0), &[("tenon.dev/backend-host", "true")]);
    let docker = labelled(agent("docker", 4, 3), &[("tenon.dev/backend-docker", "true")]);
    let any = waiting(1, needs());
    let alone = snapshot(vec![host.clone()], vec![any.clone()]);
    assert_eq!(placed(&plan(&alone)), [(1, "host")]);
    let asks = waiting(2, needs_label("tenon.dev/backend-host", "true"));
    let both = snapshot(vec![host.clone(), docker.clone()], vec![any, asks]);
    assert_eq!(placed(&plan(&both)), [(1, "docker"), (2, "host")]);
    // This is also true while the only agent with containers is disconnected.
    let away = Agent { closed: Some(UnavailableReason::Down), ..docker.clone() };
    assert_eq!(
        why(vec![host.clone(), away], needs()),
        "2 agents: 1 runs steps without containers (only with nodeSelector tenon.dev/backend-host), \
         1 is disconnected"
    );
    // The restriction begins when the first agent with containers is added, and ends when the last
    // one is removed.
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(host.clone());
    for (run, there, expected) in [(1, false, "host"), (2, true, "docker"), (3, false, "host")] {
        match there {
            true => board.set_agent(docker.clone()),
            false => board.remove_agent("docker"),
        }
        board.set_agent(host.clone());
        board.wait(waiting(run, needs()));
        assert_eq!(board.schedule(Time(0), 9)[0].agent, expected, "run {run}");
    }
}

#[test]
fn priority_counts_like_additional_waiting_time() {
    let attempt = |run: u128, minute: i64, priority: u8| WaitingAttempt {
        since: Time(minute * 60_000),
        ..waiting(run, Requirements { priority, ..needs() })
    };
    // Run 3 arrives 49 minutes after run 1, but has 50 more points of priority. Run 4 arrives 51
    // minutes after run 1.
    let attempts =
        vec![attempt(1, 0, 50), attempt(2, 1, 50), attempt(3, 49, 100), attempt(4, 51, 100)];
    let input = snapshot(vec![agent("a", 8, 4)], attempts);
    let order: Vec<u128> = placed(&plan(&input)).into_iter().map(|(run, _)| run).collect();
    assert_eq!(order, [3, 1, 2, 4]);
}

#[test]
fn a_run_that_has_begun_keeps_its_place_for_a_limited_time() {
    let minute = |minute: i64| Time(minute * 60_000);
    let new = |run: u128, since: i64, priority: u8| WaitingAttempt {
        since: minute(since),
        ..waiting(run, Requirements { priority, ..needs() })
    };
    // Run 9 was the first of a backlog, and has got its first agent after an hour.
    let head_start = Some(HeadStart { since: minute(0), placed: minute(60) });
    for (since, expected) in [(61, [3, 9, 1, 2]), (65, [3, 9, 1, 2]), (67, [3, 1, 9, 2])] {
        let begun = WaitingAttempt { head_start, ..new(9, since, 0) };
        let attempts = vec![new(1, 1, 0), new(2, 5, 0), new(3, 30, 31), begun];
        let plan = plan(&snapshot(vec![agent("a", 4, 0)], attempts));
        assert!(placed(&plan).into_iter().map(|(run, _)| run).eq(expected), "{since}");
    }
}

#[test]
fn a_full_disk_with_the_only_copy_of_a_workspace_runs_one_of_its_tasks_at_a_time() {
    let closed = Some(UnavailableReason::Disk { free: 1, floor: 2 });
    for home in [None, Some("a".to_owned())] {
        let saved = Requirements { home, ..needs() };
        let unsaved = Requirements { unsaved_on: ["a".to_owned()].into(), ..saved.clone() };
        let attempts = vec![waiting(1, saved), waiting(2, unsaved.clone()), waiting(3, unsaved)];
        let plan = plan(&snapshot(vec![Agent { closed, ..agent("a", 4, 0) }], attempts));
        assert_eq!(placed(&plan), [(2, "a")]);
    }
}

#[test]
fn namespaces_take_turns_by_requested_cpu() {
    let attempt = |run: u128, namespace: &str, cpu_millis: u64| {
        let namespace = namespace.to_owned();
        waiting(run, Requirements { namespace, cpu_millis, ..needs() })
    };
    let mut attempts: Vec<WaitingAttempt> = (1..=6).map(|run| attempt(run, "many", 0)).collect();
    attempts.extend([attempt(7, "few", 0), attempt(8, "large", 3000), attempt(9, "large", 3000)]);
    let input = snapshot(vec![agent("a", 9, 0)], attempts);
    let order: Vec<u128> = placed(&plan(&input)).into_iter().map(|(run, _)| run).collect();
    assert_eq!(order, [7, 1, 2, 8, 3, 4, 5, 9, 6]);

    // `in_turns` computes the same order without a scheduler.
    let claimant = |it: &WaitingAttempt| {
        let Requirements { namespace, cpu_millis, priority, .. } = it.requirements.as_ref().clone();
        Claimant { namespace, turn: turn(priority, it.since), cpu_millis }
    };
    let claimants: Vec<Claimant> = input.waiting.iter().map(claimant).collect();
    let shown = in_turns(&claimants).into_iter();
    assert!(shown.map(|at| input.waiting[at].attempt.run.0.0).eq(order));
}

#[test]
fn each_scheduling_round_continues_with_the_next_namespace() {
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(agent("a", 100, 0));
    for run in 0..6 {
        let namespace = if run % 2 == 0 { "even" } else { "odd" };
        board.wait(waiting(run, Requirements { namespace: namespace.to_owned(), ..needs() }));
    }
    let mut order = Vec::new();
    for _ in 0..6 {
        let wave = board.schedule(Time(0), 1);
        order.extend(wave.iter().map(|placement| placement.attempt.run.0.0));
    }
    assert_eq!(order, [0, 1, 2, 3, 4, 5]);
}

#[test]
fn an_agent_is_reserved_after_a_long_waiting_time() {
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(with_cpu(agent("a", 8, 4), 4000, 4000));
    board.set_agent(with_cpu(agent("b", 8, 4), 4000, 4000));
    let large = waiting(1, Requirements { cpu_millis: 4000, ..needs() });
    board.wait(large.clone());
    let small = |run: u128| waiting(run, Requirements { cpu_millis: 1000, ..needs() });
    // From time to time, one CPU becomes free on each agent. Small attempts would always use it
    // immediately.
    let later = Time(RESERVATION_DELAY_MS);
    board.wait(small(2));
    board.set_used("a", Usage { attempts: 3, cpu_millis: 3000, memory_bytes: 0 });
    assert_eq!(board.schedule(later, 9), [], "a is kept free");
    let explained = board.explain(&[small(2).attempt]);
    assert_eq!(
        explained[0].message,
        "2 agents: 1 is full: needs 1 CPU, 0 free, 1 is reserved for a task that has waited longer"
    );
    assert_eq!(explained[0].position, QueuePosition { ahead: 1, waiting: 2 });
    board.set_used("b", Usage { attempts: 3, cpu_millis: 3000, memory_bytes: 0 });
    let wave = board.schedule(later, 9);
    assert_eq!(wave[0].agent, "b", "the rest of the fleet goes on");
    board.set_used("a", Usage::default());
    let wave = board.schedule(later, 9);
    assert_eq!((wave[0].attempt.run.0.0, wave[0].agent.as_str()), (1, "a"));
    board.wait(small(3));
    board.settle(&large.attempt);
    board.set_used("a", Usage::default());
    assert_eq!(board.schedule(later, 9)[0].agent, "a", "and then a is as the others again");
}

#[test]
fn pending_placements_use_capacity_until_they_are_settled() {
    let mut board = Scheduler::new(Packing::Spread);
    board.set_agent(agent("a", 1, 0));
    board.wait(waiting(1, needs()));
    board.wait(waiting(2, needs()));
    let first = board.schedule(Time(0), 9);
    assert_eq!(first.len(), 1);
    board.wait(waiting(1, needs()));
    assert_eq!((board.len(), board.schedule(Time(0), 9)), (1, vec![]));
    assert_eq!(board.under_way_of(RunId(ulid::Ulid(1))), [first[0].attempt.clone()]);
    // After the placement was rejected, the slot is free again.
    board.settle(&first[0].attempt);
    assert_eq!(board.schedule(Time(0), 9)[0].attempt.run.0.0, 2);
}

#[test]
fn attempts_prefer_an_agent_with_their_cached_directories_but_never_wait_for_it() {
    let mut scheduler = Scheduler::new(Packing::Spread);
    for name in ["a", "b", "c"] {
        scheduler.set_agent(agent(name, 2, 0));
    }
    for run in 1..=6 {
        let task = waiting(run, needs());
        scheduler.wait(task.clone());
        scheduler.set_warm_agents(&task.attempt, |_| ["c".to_owned()].into());
    }
    let placements = scheduler.schedule(Time(0), usize::MAX);
    let agents: Vec<&str> = placements.iter().map(|it| it.agent.as_str()).collect();
    assert_eq!(agents, ["c", "c", "a", "b", "a", "b"]);
}

#[test]
fn the_most_recent_copy_of_a_cache_counts_more_than_the_images_that_an_agent_has_listed() {
    let mut scheduler = Scheduler::new(Packing::Spread);
    let mut cold = agent("a", 2, 0);
    cold.images.insert("busybox".to_owned());
    for agent in [cold, agent("b", 2, 0), agent("c", 2, 0)] {
        scheduler.set_agent(agent);
    }
    for run in 1..=5 {
        let mut needs = needs();
        needs.images = ["busybox".to_owned()].into();
        let task = waiting(run, needs);
        scheduler.wait(task.clone());
        scheduler.set_warm_agents(&task.attempt, |_| vec!["c".to_owned(), "b".to_owned()]);
    }
    let placements = scheduler.schedule(Time(0), usize::MAX);
    let agents: Vec<&str> = placements.iter().map(|it| it.agent.as_str()).collect();
    assert_eq!(agents, ["c", "b", "c", "b", "a"]);
}

#[test]
fn an_agent_that_would_ignore_a_restriction_does_not_get_the_task() {
    let restricted = || Requirements { restricts_steps: true, ..needs() };
    let older = || Agent { cannot_restrict_steps: true, ..agent("a", 4, 0) };
    let input = snapshot(vec![older(), agent("b", 4, 3)], vec![waiting(1, restricted())]);
    assert_eq!(placed(&plan(&input)), [(1, "b")]);
    assert!(why(vec![older()], restricted()).contains("needs a newer release"));
}

#[test]
fn a_task_with_artifacts_avoids_an_agent_whose_docker_daemon_is_remote() {
    let with_artifacts = || Requirements { reads_files: true, ..needs() };
    let remote = || Agent { cannot_restore: true, ..agent("a", 4, 0) };
    let input = snapshot(vec![remote(), agent("b", 4, 3)], vec![waiting(1, with_artifacts())]);
    assert_eq!(placed(&plan(&input)), [(1, "b")]);
    assert!(why(vec![remote()], with_artifacts()).contains("needs a local Docker daemon"));
}
