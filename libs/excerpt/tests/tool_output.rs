//! Checks the excerpts for the output of common compilers and test runners.

use tenon_excerpt::{SEARCHED_LINES, find_in_text};

fn read_log(name: &str) -> String {
    let path = format!("{}/tests/logs/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).expect("the log is a part of the tests")
}

#[test]
fn the_excerpt_contains_the_first_real_error_and_its_location() {
    for (log, error, detail, location) in [
        ("cargo-build", "cannot find type `Total`", "Total {", "src/lib.rs:1:33"),
        ("cargo-test", "panicked at", "left: 5", "src/lib.rs:10:5"),
        ("gcc", "‘total’ undeclared", "return total", "main.c:5:10"),
        ("go-build", "undefined: sum", "# basket", "basket.go:3:27"),
        ("go-test", "--- FAIL: TestTotal", "got 5, want 6", "basket_test.go:11"),
        ("jest", "● sums prices", "Received: 5", "basket.test.js:5:28"),
        ("maven-build", "cannot find symbol", "variable sum", "Basket.java:[1,51]"),
        ("maven-test", "sumsPrices", "expected:<6> but was:<5>", "BasketTest.java:3"),
        ("node-spec", "AssertionError", "895 !== 896", "cart.test.js:6:10"),
        ("node-tap", "not ok 2 - rounds the total", "895 !== 896", "cart.test.js:5:1"),
        ("pytest", "assert [5, 1] == [6, 1]", "total(prices)", "test_basket.py:9"),
        ("pytest-short", "assert [5, 1] == [6, 1]", "total(prices)", "test_basket.py:9"),
        ("python", "JSONDecodeError: Expecting", "json.loads(text)", "basket.py\", line 6"),
    ] {
        let text = read_log(log);
        let excerpt = find_in_text(&text);
        let shown = excerpt.lines.join("\n");
        assert!(excerpt.error_line().is_some_and(|line| line.contains(error)), "{log}:\n{shown}");
        assert!(shown.contains(detail) && shown.contains(location), "{log}:\n{shown}");
        assert!(excerpt.lines.len() <= 6, "{log}:\n{shown}");
    }
}

#[test]
fn the_failure_of_a_test_is_found_between_logged_errors_and_a_coverage_table() {
    let row = " basket.js |     100 |      100 |     100 |     100 |";
    for (log, error, details) in [
        ("cargo-test", "panicked at", ["left: 5", "src/lib.rs:10:5"]),
        ("go-cover", "--- FAIL: TestTotal", ["got 5, want 6", "basket_test.go:7"]),
        ("jest-coverage", "● sums prices", ["Received: 5", "basket.test.js:4:25"]),
        ("maven-test", "sumsPrices", ["expected:<6> but was:<5>", "BasketTest.java:3"]),
        ("mocha-c8", "AssertionError", ["sums prices", "basket.test.js:6:12"]),
        ("mocha-throw", "TypeError: Cannot read", ["sums prices", "basket.js:1:36"]),
        ("node-coverage", "not ok 2 - sums prices", ["5 !== 6", "basket.test.js:5:1"]),
        ("node-throw", "Cannot read properties", ["sums prices", "basket.js:1:36"]),
        ("phpunit-coverage", "5 is identical to 6", ["testSumsPrices", "BasketTest.php:6"]),
        ("phpunit-throw", "TypeError: Basket::total", ["testSumsPrices", "Basket.php:3"]),
        ("pytest-cov", "AssertionError: 5 != 6", ["total([1, 5])", "test_basket.py:13"]),
        ("rspec", "Failure/Error", ["got: 5", "basket_spec.rb:5"]),
        ("unittest-coverage", "AssertionError: 5 != 6", ["test_sums_prices", "line 13"]),
        ("uvu-c8", "FAIL  \"sums prices\"", ["--5", "test/basket.js:6:10"]),
        ("vitest-coverage", "expected 5 to be 6", ["sums prices", "basket.test.js:5:25"]),
        ("vitest-throw", "TypeError: Cannot read", ["sums prices", "basket.js:1:41"]),
    ] {
        // Like all readers of logs, this passes only the last lines.
        let text = read_log(log);
        let lines: Vec<&str> = text.lines().chain(std::iter::repeat_n(row, 5_000)).collect();
        let text = lines[lines.len().saturating_sub(SEARCHED_LINES)..].join("\n");
        let excerpt = find_in_text(&text);
        let shown = excerpt.lines.join("\n");
        assert!(excerpt.error_line().is_some_and(|line| line.contains(error)), "{log}:\n{shown}");
        assert!(details.iter().all(|detail| shown.contains(detail)), "{log}:\n{shown}");
        assert!(!shown.contains("100 |") && !shown.contains("basket.go:3"), "{log}:\n{shown}");
    }
}

#[test]
fn an_unknown_runner_gets_its_first_fail_or_the_lines_before_its_coverage_table() {
    let table = " basket.js |     100 |      100 |     100 |     100 |\n".repeat(20);
    let text = format!("[1/3] PASS adds\n[2/3] FAIL sums\n[3/3] FAIL rounds\n{table}");
    assert_eq!(find_in_text(&text).error_line(), Some(&"[2/3] FAIL sums"));
    assert_eq!(find_in_text(&format!("5 is not 6\n{table}")).lines, ["5 is not 6"]);
}

#[test]
fn the_excerpt_contains_the_diff_of_its_own_assertion_only() {
    let excerpt = find_in_text(include_str!("logs/node-diff.txt"));
    let shown: Vec<&str> = excerpt.lines.iter().map(|line| line.trim()).collect();
    assert_eq!(shown[1], "not ok 1 - lists its items");
    assert_eq!(shown[4..], ["+ actual - expected", "+   cents: 895,", "-   cents: 896,"]);

    let excerpt = find_in_text("not ok 1 - a\n1\n2\n3\n4\nnot ok 2 - b\n  5 !== 6");
    assert_eq!(excerpt.lines, ["not ok 1 - a", "1", "2", "3", "4"]);
}
