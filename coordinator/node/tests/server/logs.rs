//! Tests the HTTP routes for log lines, searches and log files.

use super::*;

fn numbers(page: &Value) -> Vec<u64> {
    let lines = page["lines"].as_array().unwrap();
    lines.iter().map(|line| line["number"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn lines_are_found_by_number_and_text() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    let (run, attempt) = server.begin_run(&mut agent, "one", "t").await;
    let (other, other_attempt) = server.begin_run(&mut agent, "other", "t").await;
    for at in 0..30u64 {
        let lines: Vec<String> = (0..100).map(|line| format!("line {}", at * 100 + line)).collect();
        agent.print_lines(&attempt, &lines).await;
        agent.print(&other_attempt, "line 7 of another run").await;
    }
    server.wait_for_events(other, "step-log", 30).await;
    let path = format!("/v1/runs/{run}/logs");
    let get = async |query: &str| server.get(&format!("{path}{query}")).await;

    let page = get("?tail=2").await.json();
    assert_eq!((&page["total"], &page["live"]), (&3000.into(), &true.into()), "{page}");
    assert_eq!(page["place"]["step"], "say");
    let last = json!({"number": 3000, "time": "1970-01-01T00:00:01.000Z", "stream": "stdout",
        "text": "line 2999", "more": 0});
    assert_eq!(page["lines"][1], last);
    assert_eq!(numbers(&get("?around=1500&lines=3&step=say").await.json()), [1499, 1500, 1501]);
    assert_eq!(numbers(&get("?around=3000&lines=3").await.json()), [2998, 2999, 3000]);
    assert_eq!(numbers(&get("?from=2999&task=t").await.json()), [2999, 3000]);
    assert_eq!(numbers(&get("?from=2000&tail=2").await.json()), [2999, 3000]);
    assert_eq!(numbers(&get("?from=3000&tail=2").await.json()), [3000]);
    assert_eq!(numbers(&get("").await.json()).len(), 200);
    let line = &get("?from=0&lines=1&width=4").await.json()["lines"][0];
    assert_eq!((&line["text"], &line["more"]), (&"line".into(), &2.into()));

    let found = get("/search?q=LINE%207&limit=2").await;
    assert_eq!(found.text().lines().count(), 1, "upper-case letters must match exactly: {found:?}");
    let found = get("/search?q=line%207&limit=2").await.text().to_owned();
    let found: Vec<Value> = found.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(found[0]["hit"]["line"]["number"], 8);
    assert_eq!(found[1]["hit"]["line"]["number"], 71);
    assert_eq!(found[2]["end"]["reason"], "limit");
    let found = get("/search?q=%5Eline%2029.9%24&regex=true").await.text().to_owned();
    assert_eq!(found.lines().count(), 11);
    assert!(found.ends_with("\"hits\":10,\"lines\":3000}}\n"), "{found}");

    // The log file ends when the step ends. A request with `wait=true` returns when the next line
    // exists.
    let (file, next) = tokio::join!(get("?format=text"), async {
        let (next, ()) = tokio::join!(get("?from=3001&tail=5&wait=true"), async {
            agent.print(&attempt, "the end").await;
        });
        agent.finish(&attempt, 0, Vec::new()).await;
        next.json()
    });
    assert_eq!(next["lines"][0]["text"], "the end", "{next}");
    assert!(file.head.contains("content-disposition: attachment; filename="), "{file:?}");
    assert_eq!(file.text().lines().count(), 3001);
    assert!(file.text().ends_with("line 2999\nthe end\n"));
    assert_eq!(get("/marks").await.json()["live"], false);

    for (query, status, code) in [
        ("?tail=2&around=3", 400, "invalid/parameter"),
        ("?lines=10001", 400, "invalid/parameter"),
        ("?format=pdf", 400, "invalid/format"),
        ("?format=text&tail=3", 400, "invalid/parameter"),
        ("?step=x", 404, "not-found/step"),
        ("/marks?task=x", 404, "not-found/task"),
        ("/search?task=x&q=y", 404, "not-found/task"),
        ("/search", 400, "invalid/search"),
        ("/search?q=(&regex=true", 400, "invalid/search"),
        (&format!("/search?q={}", "a".repeat(1025)), 400, "invalid/search"),
    ] {
        assert_eq!(get(query).await.fault(), (status, code.to_owned()), "{query}");
    }
    server.stop().await;
}
