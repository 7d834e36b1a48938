//! Checks the excerpts for the output of common compilers and test runners.

use tenon_excerpt::find_in_text;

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
        let path = format!("{}/tests/logs/{log}.txt", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).unwrap();
        let excerpt = find_in_text(&text);
        let shown = excerpt.lines.join("\n");
        assert!(excerpt.error_line().is_some_and(|line| line.contains(error)), "{log}:\n{shown}");
        assert!(shown.contains(detail) && shown.contains(location), "{log}:\n{shown}");
        assert!(excerpt.lines.len() <= 6, "{log}:\n{shown}");
    }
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
