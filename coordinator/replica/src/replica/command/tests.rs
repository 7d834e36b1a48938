//! Tests of the stored form of the commands.

use tenon_engine::Time;

use super::Command;

/// On each line: the name of a command, and its JSON fields after `time`.
const COMMANDS: &str = r#"
Abandon ,"run":RUN,"message":"m"
Agent ,"agent":"a","incarnation":"i","running":[ATTEMPT],"offer":OFFER,"lease_ms":1,"term":2
Cancel ,"run":RUN,"mode":"Cancelled","message":"m","now":true
Cancel ,"run":RUN,"mode":"StoppedRunFinally","message":"m","now":false,"forget":true
CancelTask ,"run":RUN,"task_run":"t","message":"m"
ChangeAgent ,"agent":"a","change":{"Drain":{"deadline":TIME}}
ChangeArtifacts ,"change":{"Remove":[1]}
ChangeClaim ,"namespace":"n","name":"c","change":{"Remove":{"id":RUN}}
ChangeDirectoryCaches ,"change":"Expire"
ChangeMetadata ,"run":RUN,"kind":"k","name":"n","change":{"labels":{"a":null},"annotations":{"b":"c"},"finalizers":["f"],"deleted":TIME}
ChangeObject ,"key":{"kind":"Task","namespace":"n","name":"o"},"expected":1,"change":"Remove"
ChangeObject ,"key":{"kind":"Sink","namespace":"","name":"o"},"expected":1,"change":"Remove"
ChangeObject ,"key":{"kind":"IdTokenIssuer","namespace":"","name":"o"},"expected":1,"change":"Remove"
ChangeObject ,"key":{"kind":"ResourceQuota","namespace":"n","name":"o"},"expected":1,"change":"Clear"
ClearCache ,"namespaces":["n"],"unused_since":TIME
Custom ,"attempt":ATTEMPT,"news":{"Waits":{"reason":"r","message":"m"}}
Decide ,"run":RUN,"task":"t","decision":{"by":"b","roles":["r"],"time":TIME,"approved":true,"message":"m"}
Defer ,"attempt":ATTEMPT,"reason":"r","message":"m"
Deliver ,"sink":"s","version":1,"progress":PROGRESS
Forget ,"runs":[RUN],"keep_from":1
Lead ,"node":1,"name":"c","term":2
Logged ,"next":1
Lost ,"agent":"a","incarnation":"i","silent_ms":1,"stopped":true,"term":2
MarkFiles ,"lost":["a"],"found":["b"],"missing_directories":[{"name":"c","owner":RUN,"moves":1}]
Move ,"node":1,"url":"u"
NewNode
Place ,"attempt":ATTEMPT,"agent":"a"
Place ,"attempt":ATTEMPT,"agent":"a","secrets":"limited"
Probe
Reject ,"attempt":ATTEMPT,"message":"m"
Release ,"run":RUN
Report ,"agent":"a","incarnation":"i","number":1,"attempt":ATTEMPT,"report":{"Output":{"time":TIME,"container":"c","sidecar":false,"lines":1}}
ReportDisk ,"node":1,"is_nearly_full":true
Retain ,"change":{"Shelved":{"name":"f","until":1}}
SaveClaims ,"agent":"a","incarnation":"i","snapshots":[[{"name":"c","owner":RUN,"moves":1},"s"]]
Skip ,"agent":"a","incarnation":"i","number":1
Tick
Traced ,"next":1
Trust ,"change":{"Found":{"certificate":"c","sealed_key":"k"}}
Trust ,"change":{"Pool":{"RemoveAgents":["a"]}}
Unresolved ,"run":RUN,"message":"m"
Upgrade ,"generation":18
"#;

#[test]
fn commands_keep_their_json() {
    let offer = serde_json::to_string(&crate::replica::Offer::default()).unwrap();
    let progress = serde_json::to_string(&tenon_sinks::Progress::default()).unwrap();
    for line in COMMANDS.trim().lines() {
        let (name, fields) = line.split_once(' ').unwrap_or((line, ""));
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
    }
}
