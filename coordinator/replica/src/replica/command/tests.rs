//! Tests of the stored form and the generation of the commands.

use tenon_engine::{RunId, Time};

use super::Command;
use crate::replica::forget_tests::submit;

/// On each line: the generation of a command, its name, and its JSON fields after `time`.
const COMMANDS: &str = r#"
0 Abandon ,"run":RUN,"message":"m"
0 Agent ,"agent":"a","incarnation":"i","running":[ATTEMPT],"offer":OFFER,"lease_ms":1,"term":2
0 Cancel ,"run":RUN,"mode":"Cancelled","message":"m","now":true
2 Cancel ,"run":RUN,"mode":"StoppedRunFinally","message":"m","now":false,"forget":true
9 CancelTask ,"run":RUN,"task_run":"t","message":"m"
0 ChangeAgent ,"agent":"a","change":{"Drain":{"deadline":TIME}}
10 ChangeArtifacts ,"change":{"Remove":[1]}
1 ChangeClaim ,"namespace":"n","name":"c","change":{"Remove":{"id":RUN}}
15 ChangeDirectoryCaches ,"change":"Expire"
9 ChangeMetadata ,"run":RUN,"kind":"k","name":"n","change":{"labels":{"a":null},"annotations":{"b":"c"},"finalizers":["f"],"deleted":TIME}
2 ChangeObject ,"key":{"kind":"Task","namespace":"n","name":"o"},"expected":1,"change":"Remove"
5 ChangeObject ,"key":{"kind":"Sink","namespace":"","name":"o"},"expected":1,"change":"Remove"
10 ChangeObject ,"key":{"kind":"IdTokenIssuer","namespace":"","name":"o"},"expected":1,"change":"Remove"
10 ChangeObject ,"key":{"kind":"ResourceQuota","namespace":"n","name":"o"},"expected":1,"change":"Clear"
4 ClearCache ,"namespaces":["n"],"unused_since":TIME
3 Custom ,"attempt":ATTEMPT,"news":{"Waits":{"reason":"r","message":"m"}}
3 Decide ,"run":RUN,"task":"t","decision":{"by":"b","roles":["r"],"time":TIME,"approved":true,"message":"m"}
0 Defer ,"attempt":ATTEMPT,"reason":"r","message":"m"
5 Deliver ,"sink":"s","version":1,"progress":PROGRESS
1 Forget ,"runs":[RUN],"keep_from":1
0 Lead ,"node":1,"name":"c","term":2
6 Logged ,"next":1
0 Lost ,"agent":"a","incarnation":"i","silent_ms":1,"stopped":true,"term":2
14 MarkFiles ,"lost":["a"],"found":["b"],"missing_directories":[{"name":"c","owner":RUN,"moves":1}]
0 Move ,"node":1,"url":"u"
0 NewNode
0 Place ,"attempt":ATTEMPT,"agent":"a"
0 Place ,"attempt":ATTEMPT,"agent":"a","secrets":"limited"
0 Probe
10 Reject ,"attempt":ATTEMPT,"message":"m"
0 Release ,"run":RUN
0 Report ,"agent":"a","incarnation":"i","number":1,"attempt":ATTEMPT,"report":{"Output":{"time":TIME,"container":"c","sidecar":false,"lines":1}}
8 ReportDisk ,"node":1,"is_nearly_full":true
5 Retain ,"change":{"Shelved":{"name":"f","until":1}}
10 SaveClaims ,"agent":"a","incarnation":"i","snapshots":[[{"name":"c","owner":RUN,"moves":1},"s"]]
0 Skip ,"agent":"a","incarnation":"i","number":1
0 Tick
0 Traced ,"next":1
0 Trust ,"change":{"Found":{"certificate":"c","sealed_key":"k"}}
10 Trust ,"change":{"Pool":{"RemoveAgents":["a"]}}
7 Unresolved ,"run":RUN,"message":"m"
"#;

#[test]
fn commands_keep_their_json_and_their_generation() {
    let offer = serde_json::to_string(&crate::replica::Offer::default()).unwrap();
    let progress = serde_json::to_string(&tenon_sinks::Progress::default()).unwrap();
    for line in COMMANDS.trim().lines() {
        let (generation, rest) = line.split_once(' ').unwrap();
        let (name, fields) = rest.split_once(' ').unwrap_or((rest, ""));
        let json = format!(r#"{{"{name}":{{"time":TIME{fields}}}}}"#)
            .replace("OFFER", &offer)
            .replace("PROGRESS", &progress)
            .replace("ATTEMPT", r#"{"run":RUN,"task_run":"t","attempt":1,"placement":2}"#)
            .replace("RUN", r#""01MARJSXWZ63ZEQJB6JJJGASQQ""#)
            .replace("TIME", r#""1970-01-01T00:00:01.001Z""#);
        let command: Command =
            serde_json::from_str(&json).unwrap_or_else(|error| panic!("{json}: {error}"));
        assert_eq!(serde_json::to_string(&command).unwrap(), json);
        assert_eq!(command.time(), Time(1001), "{line}");
        assert_eq!(command.generation().to_string(), generation, "{line}");
    }
}

#[test]
fn a_submission_needs_the_generation_of_its_features() {
    let Command::Submit(mut run) = submit(RunId::default(), 1, None) else { panic!("no run") };
    run.submission.origin = None;
    assert_eq!(Command::from(run.clone()).generation(), 0);
    run.only = true;
    assert_eq!(Command::from(run.clone()).generation(), 2);
    run.submission.to_resolve = true;
    assert_eq!(Command::from(run.clone()).generation(), 5);
    let origin = tenon_engine::VerifiedOrigin::estimate_from_labels("n", &[].into(), None);
    run.submission.origin = Some(Box::new(origin));
    assert_eq!(Command::from(run.clone()).generation(), 11);

    let resolve = super::Resolve { time: run.time, submission: run.submission, sealed: run.sealed };
    assert_eq!(Command::from(resolve).generation(), 5);
}
