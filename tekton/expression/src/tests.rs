//! Tests with valid, invalid and malicious expressions.

use super::*;

#[test]
fn valid_expressions_are_evaluated() {
    for text in [
        "'a' == 'a'",
        "'main' in ['main', \"dev\"] && !('x' == 'y')",
        "'v1.2.3'.matches('^v[0-9]+') && 'feature/x'.startsWith('feature/')",
        "'a,b'.contains(',') && 'x.go'.endsWith('.go') && size('äb') == 2 && [1, 2].size() == 2",
        "1 + 2 * 3 == 7 && -(2) < 0 && 7 % 4 == 3 && 1.5 > 1.0 && 2u == uint('2')",
        "int('42') >= 42 && string(1) == '1' && bool('true') && double('1.5') == 1.5",
        "'' == '' ? true : false",
        "['a', 'bb'].exists(x, x.size() == 2) && [1, 2].all(n, n > 0) && [1, 2].exists_one(n, n == 1)",
        "[1, 2, 3].filter(n, n > 1).map(n, n * 2) == [4, 6]",
        "[1, 2, 3].map(n, n > 1, n * 2) == [4, 6]",
        "{'a': {'b': 1}}.a.b == 1 && has({'a': 1}.a) && !has({'a': 1}.b) && 'a' in {'a': 1}",
        "true || 1 / 0 == 1",
        "1 / 0 == 1 || true",
        r#"'it\'s' == "it's" && r'\d' == '\\d' && '''a"b''' == 'a"b' && '\u00e4' == 'ä'"#,
        "-9223372036854775808 < 0 // the least there is",
        "[].all(x, x == 'a')",
    ] {
        assert_eq!(is_true(text), Ok(true), "{text}");
    }
    for text in ["'a' != 'a'", "'x' in []", "[].exists(x, x.size() > 1)", "!true"] {
        assert_eq!(is_true(text), Ok(false), "{text}");
    }
}

#[test]
fn errors_contain_their_position() {
    for (text, why) in [
        (
            "foo == 'foo'",
            "ERROR: <input>:1:1: undeclared reference to 'foo' (in container '')\n | foo == 'foo'\n | ^",
        ),
        (
            "'a' == 1",
            "ERROR: <input>:1:5: found no matching overload for '_==_' applied to '(string, int)'\n | 'a' == 1\n | ....^",
        ),
        ("false && x", "undeclared reference to 'x'"),
        ("[].all(x, y)", "undeclared reference to 'y'"),
        ("'a' ==", "mismatched input <EOF>"),
        ("$(params.x) == 'a'", "token recognition error at: '$'"),
        ("'a", "token recognition error"),
        ("(1", "expecting ')'"),
        ("", "mismatched input <EOF>"),
        ("'a' && true", "'_&&_' applied to '(string, bool)'"),
        ("'a'.nothing()", "undeclared reference to 'nothing'"),
    ] {
        match check(text) {
            Err(Error::Wrong(said)) => assert!(said.contains(why), "{text}: {said}"),
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn evaluation_errors_are_no_syntax_errors() {
    for text in ["1 / 0 == 1", "[1][3] == 1", "int('x') == 1", "'a' + 'b'", "{'a': 1}.b == 1"] {
        assert_eq!(check(text), Ok(()), "{text}");
        assert!(matches!(is_true(text), Err(Error::Failed(_))), "{text}");
    }
}

#[test]
fn time_and_depth_are_limited() {
    let ten = "[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]";
    let loops = "abcdefgh"
        .chars()
        .fold("true".to_owned(), |inner, name| format!("{ten}.all({name}, {inner})"));
    let doubled = ".map(x, x + x)".repeat(60);
    let wrapped = ".map(x, [x])".repeat(5_000);
    for text in [
        "(".repeat(50_000),
        "[".repeat(50_000),
        "-".repeat(99_999),
        loops,
        format!("['aaaaaaaaaaaaaaaa']{doubled} == []"),
        format!("[1]{wrapped} == []"),
        "x".repeat(100_001),
        format!("[{}].map(x, {{}}.{})", "1,".repeat(20_000), "k".repeat(50_000)),
        format!("'{}'.matches('(a?){{500}}b')", "a".repeat(90_000)),
        format!("[{}].all(x, 'a'.matches('a{{3000}}'))", "1,".repeat(20_000)),
    ] {
        assert!(check(&text).is_err(), "{}", &text[..40]);
    }
    let long = vec!["'a' == 'a'"; 5_000].join(" && ");
    assert_eq!(is_true(&long), Ok(true));
}

#[test]
fn each_level_of_brackets_around_a_large_value_is_charged() {
    let cost = |levels: usize| {
        let wrapped = format!("{}x{}", "[".repeat(levels), "]".repeat(levels));
        let (result, cost) =
            is_true_with_cost(&format!("[[{}]].all(x, size({wrapped}) == 1)", "1,".repeat(4000)));
        assert!(result.unwrap());
        cost
    };
    assert!(cost(21) > cost(1) + 20 * 1000);
}

#[test]
fn patterns_have_the_syntax_of_go() {
    let expression = r"'release-1.2'.matches(r'^[\w-.]+$')";
    assert_eq!(is_true(expression), Ok(true));
}
