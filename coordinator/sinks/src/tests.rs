//! Tests of the messages to sinks, and of the reactions to their responses.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_engine::event::Status;
use tenon_engine::{Event, Kind, RunId, Time};
use tenon_excerpt::FailureCause;

use crate::{Delivery, Format, Health, Progress, Request, RunLookup, Sink, SinkResponse, Step};

const KEY: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const OK: SinkResponse = SinkResponse::Status { status: 200, retry_after: None };

/// Access to a run that has one label and one object.
struct TestRuns;

impl RunLookup for TestRuns {
    fn labels(&mut self, _: RunId) -> BTreeMap<String, String> {
        [("team".to_owned(), "web".to_owned())].into()
    }

    fn origin(&mut self, _: RunId) -> Option<tenon_engine::VerifiedOrigin> {
        Some(tenon_engine::VerifiedOrigin { namespace: "web".to_owned(), ..Default::default() })
    }

    fn object(&mut self, _: RunId, name: &str) -> Option<Value> {
        (name == "build-1")
            .then(|| json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "spec": {}}))
    }
}

/// Access to runs that have failed because of an error in their log.
struct FailedRuns;

impl RunLookup for FailedRuns {
    fn labels(&mut self, _: RunId) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn origin(&mut self, _: RunId) -> Option<tenon_engine::VerifiedOrigin> {
        Some(tenon_engine::VerifiedOrigin { namespace: "web".to_owned(), ..Default::default() })
    }

    fn object(&mut self, _: RunId, _: &str) -> Option<Value> {
        None
    }

    fn failure_cause(&mut self, _: RunId) -> Option<FailureCause> {
        let excerpt = vec!["test a::b".to_owned(), "error: <b> ``` @all".to_owned()];
        Some(FailureCause { title: "unit : test: error: <b>".to_owned(), excerpt })
    }
}

fn sink(format: Format) -> Sink {
    Sink { format, url: "https://example.com/hook".to_owned(), ..Sink::default() }
}

fn event(kind: Kind, status: Option<Status>, seq: u64) -> Event {
    let mut event = Event::new(kind, Time(1_700_000_000_000));
    event.run_id = Some(RunId(ulid::Ulid(7)));
    event.namespace = Some("web".to_owned());
    event.pipeline = Some("build".to_owned());
    event.pipeline_run = Some(format!("build-{seq}"));
    event.status = status;
    event.seq = seq;
    event.run_seq = Some(seq);
    event
}

fn ends(statuses: &[Status]) -> Vec<(u64, Event)> {
    let end = |(at, status): (u64, &Status)| (at, event(Kind::RunEnd, Some(*status), at));
    (1..).zip(statuses).map(end).collect()
}

/// Returns all requests for these events, if the sink accepts every message.
fn deliver_all(sink: Sink, events: Vec<(u64, Event)>) -> Vec<Request> {
    let mut delivery = Delivery::new("uid", sink, Progress::from(1), "http://c1:7070");
    let next = events.last().map_or(1, |(index, _)| index + 1);
    delivery.fill(next, events, &mut TestRuns);
    let mut requests = Vec::new();
    while let Some(request) = delivery.request(Time(1_700_000_000_000)) {
        requests.push(request);
        delivery.handle_response(Time(0), &OK);
    }
    assert_eq!(delivery.progress_to_save(Time::LATEST).unwrap().next, next);
    requests
}

#[test]
fn the_progress_of_a_chat_is_saved_after_each_message() {
    let now = Time(1_000_000);
    let mut delivery = Delivery::new("uid", sink(Format::Slack), Progress::from(1), "");
    delivery.fill(3, ends(&[Status::Failed, Status::Succeeded]), &mut TestRuns);
    for next in [2, 3] {
        delivery.handle_response(now, &OK);
        assert_eq!(delivery.progress_to_save(now).unwrap().next, next);
    }
    delivery.fill(9, Vec::new(), &mut TestRuns);
    assert_eq!(delivery.progress_to_save(now), None, "other progress waits for the interval");
}

fn body(request: &Request) -> Value {
    serde_json::from_str(&request.body).unwrap()
}

fn header<'r>(request: &'r Request, name: &str) -> &'r str {
    request.headers.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value)
}

#[test]
fn batches_are_signed_according_to_standard_webhooks() {
    let signed = Sink { signing_key: KEY.to_owned(), ..sink(Format::Webhook) };
    let message = crate::Message {
        id: "msg_p5jXN8AQM9LWM0D4loKWxJek".to_owned(),
        body: r#"{"test": 2432232314}"#.to_owned(),
        headers: Vec::new(),
        content_type: "application/json",
    };
    let request = signed.request(&message, Time(1_614_265_330_999)).unwrap();
    // The test vector that the libraries of Standard Webhooks use.
    assert_eq!(
        header(&request, "webhook-signature"),
        "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
    );
    assert_eq!(header(&request, "webhook-timestamp"), "1614265330");

    let events: Vec<(u64, Event)> =
        (1..=150).map(|at| (at, event(Kind::TaskStart, None, at))).collect();
    let requests = deliver_all(signed, events);
    let counts: Vec<usize> =
        requests.iter().map(|it| body(it)["data"]["events"].as_array().unwrap().len()).collect();
    assert_eq!(counts, [100, 50]);
    assert_eq!(header(&requests[1], "webhook-id"), "msg_uid_101_150");
    assert_eq!(body(&requests[1])["data"]["events"][0]["seq"], 101);
}

#[test]
fn filters_select_events() {
    let events = || {
        let mut events = ends(&[Status::Failed, Status::Succeeded]);
        events.push((3, event(Kind::RunStart, None, 3)));
        events.push((4, event(Kind::StepLog, None, 4)));
        events
    };
    let seqs = |change: &dyn Fn(&mut Sink)| -> Vec<u64> {
        let mut sink = sink(Format::Webhook);
        change(&mut sink);
        let requests = deliver_all(sink, events());
        let events =
            requests.iter().flat_map(|it| body(it)["data"]["events"].as_array().unwrap().clone());
        events.map(|event| event["seq"].as_u64().unwrap()).collect()
    };
    assert_eq!(seqs(&|_| ()), [1, 2, 3]);
    assert_eq!(seqs(&|it| it.kinds = vec![Kind::RunStart]), [3]);
    assert_eq!(seqs(&|it| it.outcomes = vec![Status::Failed, Status::Timeout]), [1]);
    assert_eq!(seqs(&|it| it.namespaces = vec!["web".to_owned()]), [1, 2, 3]);
    assert!(seqs(&|it| it.namespaces = vec!["api".to_owned()]).is_empty());
    assert_eq!(seqs(&|it| it.labels = [("team".to_owned(), "web".to_owned())].into()), [1, 2, 3]);
    assert!(seqs(&|it| it.labels = [("team".to_owned(), "api".to_owned())].into()).is_empty());
}

#[test]
fn cloud_events_have_the_format_of_tekton() {
    let mut task = event(Kind::TaskEnd, Some(Status::Timeout), 3);
    task.task_run = Some("build-1-test".to_owned());
    let mut events = vec![(1, event(Kind::RunStart, None, 1))];
    events.push((3, task));
    let requests = deliver_all(sink(Format::CloudEvents), events.clone());
    let types: Vec<&str> = requests.iter().map(|it| header(it, "ce-type")).collect();
    assert_eq!(
        types,
        [
            "dev.tekton.event.pipelinerun.started.v1",
            "dev.tekton.event.pipelinerun.running.v1",
            "dev.tekton.event.taskrun.failed.v1",
        ]
    );
    assert_eq!(header(&requests[0], "ce-subject"), "build-1");
    assert_eq!(
        header(&requests[0], "ce-source"),
        "/apis/tekton.dev/v1/namespaces/web/pipelineruns/build-1"
    );
    assert!(body(&requests[0])["pipelineRun"]["spec"].is_object());
    assert_eq!(body(&requests[0])["pipelineRun"]["apiVersion"], "tekton.dev/v1beta1");
    // The object of this TaskRun was deleted, so the data only contains what the event says.
    assert_eq!(body(&requests[2])["taskRun"]["status"]["conditions"][0]["status"], "False");

    let structured = deliver_all(Sink { structured: true, ..sink(Format::CloudEvents) }, events);
    assert_eq!(header(&structured[0], "content-type"), "application/cloudevents+json");
    assert_eq!(body(&structured[0])["type"], types[0]);
    assert_eq!(body(&structured[0])["data"], body(&requests[0]));
}

#[test]
fn cloud_events_carry_the_trace_context_of_their_run() {
    let (trace, span) = ("ab".repeat(16), "cd".repeat(8));
    let parent = format!("00-{trace}-{span}-01");
    let mut end = event(Kind::RunEnd, Some(Status::Succeeded), 1);
    (end.trace_id, end.span_id) = (Some(trace), Some(span));
    end.trace_state = Some("a=1, b=2".to_owned());

    let binary = deliver_all(sink(Format::CloudEvents), vec![(1, end.clone())]);
    assert_eq!(header(&binary[0], "traceparent"), parent);
    assert_eq!(header(&binary[0], "ce-traceparent"), parent);
    assert_eq!(header(&binary[0], "tracestate"), "a=1, b=2");
    assert_eq!(header(&binary[0], "ce-tracestate"), "a=1,%20b=2");

    let structured = Sink { structured: true, ..sink(Format::CloudEvents) };
    let structured = deliver_all(structured, vec![(1, end)]);
    assert_eq!(header(&structured[0], "traceparent"), parent);
    assert_eq!(body(&structured[0])["traceparent"], parent);
}

#[test]
fn a_chat_gets_a_message_when_a_pipeline_breaks_or_works_again() {
    use Status::{Cancelled, Failed, InfraFailed, Succeeded};
    let runs = [Succeeded, Failed, InfraFailed, Cancelled, Succeeded, Succeeded, Failed];
    let requests = deliver_all(sink(Format::Slack), ends(&runs));
    let texts: Vec<String> =
        requests.iter().map(|it| body(it)["text"].as_str().unwrap().to_owned()).collect();
    let page = format!("http://c1:7070/runs/{}", RunId(ulid::Ulid(7)));
    assert_eq!(
        texts,
        [
            format!("❌ *web/build is broken*: <{page}|build-2> failed"),
            format!("✅ *web/build works again*: <{page}|build-5> succeeded"),
            format!("❌ *web/build is broken*: <{page}|build-7> failed"),
        ]
    );
}

#[test]
fn the_name_of_a_pipeline_is_derived_from_its_runs() {
    let name = |pipeline: Option<&str>, run: &str| {
        let mut event = event(Kind::RunEnd, None, 1);
        event.pipeline = pipeline.map(str::to_owned);
        event.pipeline_run = Some(run.to_owned());
        event.pipeline_name().unwrap().to_owned()
    };
    assert_eq!(name(Some("build"), "build-7t927"), "build");
    assert_eq!(name(Some("web-7t927"), "web-7t927"), "web");
    assert_eq!(name(None, "web-linux"), "web-linux");
}

#[test]
fn messages_have_the_format_of_each_chat_and_mention_nobody() {
    let mut events = ends(&[Status::Failed]);
    events[0].1.message = Some("<!channel> @all [x](http://y) *\nmore".to_owned());
    let send = |format, change: &dyn Fn(&mut Sink)| {
        let mut sink = Sink { link: "https://ci.example.com/".to_owned(), ..sink(format) };
        change(&mut sink);
        deliver_all(sink, events.clone()).remove(0)
    };
    let slack = body(&send(Format::Slack, &|_| ()));
    assert!(slack["text"].as_str().unwrap().contains("failed: &lt;!channel&gt; @all"), "{slack}");
    let text = body(&send(Format::Mattermost, &|_| ()))["text"].clone();
    let plain = "failed: \\<!channel\\> @\u{200b}all \\[x\\]\\(http://y\\) \\*";
    assert!(text.as_str().unwrap().ends_with(plain), "{text}");
    let discord = body(&send(Format::Discord, &|_| ()));
    assert_eq!(discord["allowed_mentions"], json!({"parse": []}));
    assert_eq!(discord["content"], text);
    let card = &body(&send(Format::Teams, &|_| ()))["attachments"][0]["content"];
    let url = card["actions"][0]["url"].as_str().unwrap();
    assert!(url.starts_with("https://ci.example.com/runs/"), "{url}");
    let matrix = send(Format::Matrix, &|it| {
        (it.room, it.token) = ("!a:example.com".to_owned(), "syt_x".to_owned());
    });
    assert_eq!(matrix.method, "PUT");
    assert_eq!(
        matrix.url.path(),
        "/hook/_matrix/client/v3/rooms/%21a%3Aexample%2Ecom/send/m.room.message/msg%5Fuid%5F1"
    );
    assert_eq!(header(&matrix, "authorization"), "Bearer syt_x");
    assert!(body(&matrix)["formatted_body"].as_str().unwrap().contains("&lt;!channel&gt;"));
}

#[test]
fn slack_messages_contain_unescaped_quotes() {
    let mut events = ends(&[Status::Failed]);
    events[0].1.message = Some("step \"lint\" & more".to_owned());
    let slack = body(&deliver_all(sink(Format::Slack), events).remove(0));
    let text = slack["text"].as_str().unwrap();
    assert!(text.ends_with("failed: step \"lint\" &amp; more"), "{text}");
}

#[test]
fn a_chat_shows_the_error_from_the_log_of_the_failed_step() {
    let send = |format| {
        let mut delivery = Delivery::new("uid", sink(format), Progress::from(1), "http://c1:7070");
        delivery.fill(3, ends(&[Status::Failed, Status::Succeeded]), &mut FailedRuns);
        let broken = body(&delivery.request(Time(1_700_000_000_000)).unwrap());
        delivery.handle_response(Time(0), &OK);
        let mended = body(&delivery.request(Time(1_700_000_000_000)).unwrap());
        assert!(!mended.to_string().contains("unit"), "{mended}");
        broken
    };
    let slack = send(Format::Slack)["text"].as_str().unwrap().to_owned();
    let (first, lines) = slack.split_once('\n').unwrap();
    assert!(first.ends_with("failed: unit : test: error: &lt;b&gt;"), "{first}");
    let backticks = "`\u{200b}`\u{200b}`";
    assert_eq!(lines, format!("```\ntest a::b\nerror: &lt;b&gt; {backticks} @\u{200b}all\n```"));
    let card = &send(Format::Teams)["attachments"][0]["content"]["body"];
    assert_eq!(card[3]["inlines"][0]["text"], "error: <b> ``` @all");
}

#[test]
fn responses_determine_the_next_step() {
    let start = Time(1_000_000);
    let mut delivery = Delivery::new("uid", sink(Format::Webhook), Progress::from(1), "");
    assert_eq!(delivery.step(start, 0), Some(Step::Idle));
    assert_eq!(delivery.step(start, 4), Some(Step::Read(1)));
    delivery.fill(5, ends(&[Status::Failed; 4]), &mut TestRuns);
    let status = |status, after: &str| SinkResponse::Status {
        status,
        retry_after: Some(after.to_owned()).filter(|it| !it.is_empty()),
    };
    // The backoff doubles. If the sink requests a longer pause, that pause is used.
    for (answer, wait) in [
        (status(500, ""), 1_000),
        (status(302, ""), 2_000),
        (SinkResponse::None("no answer".to_owned()), 4_000),
        (status(429, "60"), 60_000),
        (status(503, "Thu, 01 Jan 1970 00:18:10 GMT"), 90_000),
        (status(503, "tomorrow"), 32_000),
        (status(503, "9999999"), 3_600_000),
    ] {
        delivery.handle_response(start, &answer);
        assert_eq!(
            delivery.step(start, 9),
            Some(Step::Wait(start.plus_millis(wait))),
            "{answer:?}"
        );
    }
    let late = start.plus_millis(3_600_000);
    assert_eq!(delivery.step(late, 9), Some(Step::Send));
    // After the status code 413 (content too large), the batches are smaller.
    delivery.handle_response(late, &status(413, ""));
    assert_eq!(delivery.step(late, 9), Some(Step::Read(1)));
    delivery.fill(5, ends(&[Status::Failed; 4]), &mut TestRuns);
    assert_eq!(
        body(&delivery.request(late).unwrap())["data"]["events"].as_array().unwrap().len(),
        2
    );
    let before = delivery.progress_to_save(late).unwrap();
    assert!(matches!(before.health, Health::Failing { since, .. } if since == start), "{before:?}");
    delivery.handle_response(late, &OK);
    delivery.handle_response(late, &OK);
    assert_eq!(delivery.progress_to_save(late), None, "not so soon again");
    let after = delivery.progress_to_save(late.plus_millis(5_000)).unwrap();
    assert_eq!((after.next, after.health, after.sent), (5, Health::Working, Some(late)));

    // Deleted records are reported before the next events.
    delivery.set_first_record(9, late);
    let lost = body(&delivery.request(late).unwrap());
    assert_eq!((&lost["type"], &lost["data"]["records"]), (&json!("tenon.events.lost"), &json!(4)));
    delivery.handle_response(late, &OK);
    assert_eq!(delivery.step(late, 9), Some(Step::Read(9)));
    delivery.fill(10, ends(&[Status::Failed]), &mut TestRuns);
    delivery.handle_response(late, &status(410, ""));
    assert_eq!(delivery.step(late, 9), None);
    let off = delivery.progress_to_save(late.plus_millis(1)).unwrap();
    assert!(matches!(off.health, Health::Off { .. }) && off.next == 9 && off.lost == 4, "{off:?}");
}

#[test]
fn an_event_that_the_sink_always_rejects_does_not_block_the_others() {
    for (format, rejected_status) in [(Format::Webhook, 400), (Format::CloudEvents, 422)] {
        let events = || ends(&[Status::Failed; 40]);
        let sink = Sink { structured: format == Format::CloudEvents, ..sink(format) };
        let mut delivery = Delivery::new("uid", sink, Progress::from(1), "");
        let (mut now, mut accepted) = (Time(1_000_000), Vec::new());
        loop {
            match delivery.step(now, 40).unwrap() {
                Step::Read(from) => {
                    let rest = events().into_iter().filter(|(index, _)| *index >= from).collect();
                    delivery.fill(41, rest, &mut TestRuns);
                }
                Step::Wait(until) => now = until,
                Step::Idle => break,
                Step::Send => {
                    let text = delivery.request(now).unwrap().body;
                    let is_bad = text.contains("build-7\"") || text.contains("build-8\"");
                    if !is_bad {
                        let runs = (1..=40).filter(|run| text.contains(&format!("build-{run}\"")));
                        accepted.extend(runs);
                    }
                    let status = if is_bad { rejected_status } else { 200 };
                    delivery
                        .handle_response(now, &SinkResponse::Status { status, retry_after: None });
                }
            }
        }
        let expected: Vec<u64> = (1..=40).filter(|run| !matches!(run, 7 | 8)).collect();
        assert_eq!(accepted, expected, "{format:?}");
        // Each rejected event was repeated for three seconds.
        assert_eq!(now, Time(1_006_000));
        let saved = delivery.progress_to_save(Time::LATEST).unwrap();
        assert_eq!((saved.next, saved.rejected, saved.health), (41, 2, Health::Working));
    }
}

#[test]
fn a_restored_cluster_does_not_use_the_id_of_a_message_again() {
    for format in [Format::Webhook, Format::CloudEvents, Format::Slack] {
        let id_of = |seq: u64| {
            let event = Event { seq, ..event(Kind::RunEnd, Some(Status::Failed), 5) };
            let sink = Sink { signing_key: crate::new_signing_key([7; 32]), ..sink(format) };
            let mut delivery = Delivery::new("uid", sink, Progress::from(1), "");
            delivery.fill(6, vec![(5, event)], &mut TestRuns);
            header(&delivery.request(Time(0)).unwrap(), "webhook-id").to_owned()
        };
        let ids = [5, crate::MIN_RESTORED_SEQ + 5, 2 * crate::MIN_RESTORED_SEQ + 5].map(id_of);
        assert!(ids[0] != ids[1] && ids[1] != ids[2], "{ids:?}");
    }
}

#[test]
fn another_leader_repeats_the_report_of_lost_records_until_it_is_accepted() {
    let now = Time(1_000_000);
    let mut first_leader = Delivery::new("uid", sink(Format::Webhook), Progress::from(1), "");
    first_leader.set_first_record(9, now);
    // The leader is replaced after it has saved its progress, but before the sink has accepted the
    // message.
    let saved = first_leader.progress_to_save(now).unwrap_or(Progress::from(1));
    assert_eq!((saved.next, saved.lost), (1, 0));

    let mut next_leader = Delivery::new("uid", sink(Format::Webhook), saved, "");
    next_leader.set_first_record(9, now);
    assert_eq!(body(&next_leader.request(now).unwrap())["data"]["records"], 8);
    next_leader.handle_response(now, &OK);
    let saved = next_leader.progress_to_save(now).unwrap();
    assert_eq!((saved.next, saved.lost), (9, 8));
}

#[test]
fn errors_name_the_invalid_field_of_a_sink() {
    let field = |format, change: &dyn Fn(&mut Sink)| {
        let mut sink = sink(format);
        change(&mut sink);
        sink.check().map_or_else(|wrong| wrong.field, |()| "")
    };
    assert_eq!(field(Format::Webhook, &|it| it.signing_key = KEY.to_owned()), "");
    assert_eq!(
        field(Format::Webhook, &|it| it.signing_key = "whsec_YQ==".to_owned()),
        "signingKey"
    );
    assert_eq!(field(Format::Webhook, &|it| it.url = "file:///etc/passwd".to_owned()), "url");
    assert_eq!(field(Format::Webhook, &|it| it.kinds = vec![Kind::StepLog]), "kinds");
    assert_eq!(field(Format::Webhook, &|it| it.room = "!a:b".to_owned()), "room");
    assert_eq!(field(Format::Webhook, &|it| it.token = "a\nb".to_owned()), "token");
    assert_eq!(field(Format::Webhook, &|it| it.structured = true), "structured");
    assert_eq!(field(Format::Slack, &|it| it.outcomes = vec![Status::Failed]), "outcomes");
    assert_eq!(field(Format::Matrix, &|it| it.room = "!a:b".to_owned()), "token");
    assert_eq!(field(Format::Matrix, &|it| it.token = "t".to_owned()), "room");
    let secret = Sink { token: "hunter2".to_owned(), ..sink(Format::Webhook) };
    assert!(
        !format!("{secret:?}").contains("hunter2") && !format!("{secret:?}").contains("example")
    );
}
