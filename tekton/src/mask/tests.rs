//! Tests which parts of a value are masked, and in which forms.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

fn masker(secrets: &[&str]) -> Masker {
    Masker::new(secrets.iter().map(|secret| secret.as_bytes()))
}

fn mask(secret: &str, text: &str) -> String {
    masker(&[secret]).mask(text)
}

#[test]
fn all_notations_are_masked() {
    for (secret, text, expected) in [
        ("hunter22", "pw=hunter22.", "pw=***."),
        ("hunter22\n", "pw=hunter22.", "pw=***."),
        ("a b/c&d-e", "x=a%20b%2Fc%26d-e", "x=***"),
        ("a b/c&d-e", "x=a%20b%2fc%26d-e", "x=***"),
        ("a b/c&d-e", "x=a+b%2Fc%26d-e", "x=***"),
        ("a b/c&d-e", "<x>a b/c&amp;d-e</x>", "<x>***</x>"),
        ("a b/c&d-e", r#"{"x":"a b/c\u0026d-e"}"#, r#"{"x":"***"}"#),
        ("say \"hi\"\\", r#"{"k":"say \"hi\"\\"}"#, r#"{"k":"***"}"#),
        ("line one\nline two", "line two", "***"),
        ("line one\nline two", "line one\nline two", "***"),
        ("test", "dGVzdA== dGVzdAo=", "*** ***"),
        ("abc", "abc", "abc"),
    ] {
        assert_eq!(mask(secret, text), expected, "{secret:?} in {text:?}");
    }
    let warning = masker(&["abc", "", "abcd"]).warning();
    assert!(warning.is_some_and(|text| text.starts_with("a secret value is")));
}

/// Secret values as real programs print them. The first line of the file explains its format.
const PROGRAMS: &str = include_str!("programs.txt");

#[test]
fn values_are_masked_in_the_output_of_real_programs() {
    let mut lines = PROGRAMS.lines().skip(1);
    let secret = lines.next().unwrap();
    let masker = masker(&[secret]);
    let rust = [format!("{secret:?}"), secret.escape_default().to_string()];
    for line in lines.map(str::to_owned).chain(rust) {
        let masked = masker.mask(&line);
        assert!(masked.contains("***"), "{line}");
        for part in ["K", "tz", "ch", "{a", "/b", "600", "200"] {
            assert!(!masked.contains(part), "{line} became {masked}");
        }
    }
    // Output without the value is not changed.
    for text in
        ["'K'\\''tz'", "{\"a\": \"K\\u00e4\"}", "\\\\server\\K\\u00e4'", "''''", "\\'\"\\\\"]
    {
        assert_eq!(masker.mask(text), text);
    }
}

#[test]
fn several_escaped_quotes_and_line_breaks_are_masked() {
    for (secret, text) in [
        ("''quoted''", r#"'"''"'quoted'"''"'"#),
        ("''quoted''", r"\'\'quoted\'\'"),
        ("ends-with'", r"'ends-with'\'''"),
        ("a\\b\\\\c-d", r"$'a\\b\\\\c-d'"),
        ("two\tparts\nand more", r"'two\tparts\nand more'"),
        ("two\tparts\nand more", r"two$'\t'parts$'\n'and\ more"),
        ("it's", r"x 'it'\''s' y"),
    ] {
        let masked = mask(secret, text);
        assert!(masked.contains("***") && !masked.contains(&secret[2..4]), "{text}: {masked}");
    }
    // A short value is only masked as a whole word.
    assert_eq!(mask("it's", r"'wit'\''s'"), r"'wit'\''s'");
}

#[test]
fn short_settings_are_not_masked_inside_words() {
    let masker = masker(&["localhost", "5432", "test", "true", "made-up-password"]);
    for (text, expected) in [
        (
            "running tests: ok=true, 154321 rows, latest build on localhost:8080",
            "running tests: ok=true, 154321 rows, latest build on localhost:8080",
        ),
        (
            "postgres://app:made-up-password@localhost:5432/test",
            "postgres://app:***@localhost:***/***",
        ),
        ("xmade-up-passwordx", "x***x"),
    ] {
        assert_eq!(masker.mask(text), expected);
    }
}

/// Contents of Secrets that are files. Each entry also lists the texts in the file that must be
/// masked, and those that must not.
const FILES: [(&str, &[&str], &[&str]); 9] = [
    (
        "apiVersion: v1\nkind: Config\ncurrent-context: default\nclusters:\n- name: default\n  cluster:\n    \
         server: https://10.1.2.3:6443\nusers:\n- name: robot\n  user:\n    token: 0123456789abcdef-made-up\n",
        &["0123456789abcdef-made-up", "https://10.1.2.3:6443"],
        &[
            "apiVersion: v1",
            "kind: ConfigMap",
            "kind: Config",
            "user: logged in",
            "default",
            "- name: robot",
        ],
    ),
    // The base64 text contains `auth: robot:made-up-pass`.
    (
        "{\n\t\"auths\": {\n\t\t\"registry.example\": {\n\t\t\t\"auth\": \"cm9ib3Q6bWFkZS11cC1wYXNz\"\n\t\t}\n\t}\n}",
        &["cm9ib3Q6bWFkZS11cC1wYXNz", "robot:made-up-pass", "made-up-pass"],
        &["\"auths\": {", "}", "{", "auth", "robot"],
    ),
    (
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<settings xmlns=\"http://maven.apache.org/SETTINGS/1.0.0\">\n  \
         <servers>\n    <server>\n      <id>central</id>\n      <password>made&amp;up-pass</password>\n    \
         </server>\n  </servers>\n</settings>\n",
        &["made&up-pass", "made&amp;up-pass"],
        &["<servers>", "http://maven.apache.org/SETTINGS/1.0.0", "central", "</settings>", "UTF-8"],
    ),
    (
        "registry=https://registry.npmjs.org/\n//registry.npmjs.org/:_authToken=npm_made0up1token\nalways-auth=true\n",
        &["npm_made0up1token"],
        &["always-auth=true", "registry=", "true"],
    ),
    (
        "# made by hand\n[default]\naws_access_key_id = AKIAMADEUP0000000000\naws_secret_access_key = \"made/up+key\"\n\
         region = eu-west-1\n",
        &["AKIAMADEUP0000000000", "made/up+key"],
        &["[default]", "# made by hand", "aws_access_key_id =", "default"],
    ),
    (
        "export DB_PASSWORD='pass'\nDB_NAME=shop\nURL=https://robot:made%2Dup-pass@git.example/x\n",
        &["pass", "made%2Dup-pass", "made-up-pass"],
        &["shop", "DB_NAME=", "robot", "bypass"],
    ),
    (
        "machine git.example login robot password made-up-pass",
        &["made-up-pass"],
        &["machine", "robot"],
    ),
    ("Server=db;User Id=sa;Password=made-up-pass;", &["made-up-pass"], &["Server=", "User Id="]),
    (
        "-----BEGIN PRIVATE KEY-----\nTUFERS1VUCBLRVkgTUFERS1VUCBLRVkgTUFERS1VUCBLRVk\nAb==\n-----END PRIVATE KEY-----\n",
        &["TUFERS1VUCBLRVkgTUFERS1VUCBLRVkgTUFERS1VUCBLRVk"],
        &["-----BEGIN PRIVATE KEY-----", "-----END PRIVATE KEY-----", "Ab"],
    ),
];

#[test]
fn values_in_files_are_masked_but_not_the_format() {
    for (file, masked, shown) in FILES {
        let masker = masker(&[file]);
        for text in masked {
            assert_eq!(masker.mask(&format!("it is {text}!")), "it is ***!", "{file}");
        }
        for text in shown {
            assert_eq!(masker.mask(text), *text, "{file}");
        }
        assert_eq!(masker.mask(&format!("it is\n{}", file.trim())), "it is\n***", "{file}");
        // The base64 of a file, also inside a Secret that is printed.
        let encoded = STANDARD.encode(file);
        let (whole, _) = encoded.as_bytes().as_chunks::<76>();
        for line in whole {
            assert_eq!(masker.mask(std::str::from_utf8(line).unwrap()), "***", "{file}");
        }
    }
}

#[test]
fn logs_reveal_no_value_in_wrapped_base64_or_in_the_path_of_a_url() {
    let secret = "made/up+Ab3dEf6hIj9lMn2pQr5tUv8xYz1bCd4fGh7jKl0nOp3rSt6vWx9zAb2dEf5hIj8lMn1pQr4t";
    let masker = Masker::new([secret.as_bytes()]);
    assert_eq!(masker.mask(&secret.replace('+', "%2B")), "***");
    for (length, before) in [76, 64].into_iter().flat_map(|n| (0..57).map(move |at| (n, at))) {
        let encoded = STANDARD.encode(format!("{}{secret}\n", "u".repeat(before)));
        let lines = encoded.as_bytes().chunks(length).map(String::from_utf8_lossy);
        let masked = masker.mask(&lines.collect::<Vec<_>>().join("\n"));
        // Only short parts before the first and after the last line break can remain.
        let shown = masked.replace(['*', '\n'], "").len();
        assert!(shown <= before * 4 / 3 + 20, "{length}, {before}: {masked}");
    }
}

#[test]
fn large_values_are_masked_in_pieces_with_little_memory() {
    let bytes: Vec<u8> =
        (0..500_000u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let masker = Masker::new([&bytes[..]]);
    assert!(masker.longest() <= 2 * MAX_SEARCH_LENGTH);
    let encoded = STANDARD.encode(&bytes);
    assert!(masker.mask(&encoded).len() < encoded.len() / 10);
}

#[test]
fn many_values_with_special_characters_need_few_prefixes() {
    let values: Vec<String> = (0..5000).map(|number| format!("\"'\"'$&token-{number}!")).collect();
    let masker = Masker::new(values.iter().map(String::as_bytes));
    assert!(masker.forms.as_ref().unwrap().escaped.prefixes().count() < 1_000_000);
    let escaped = serde_json::to_string(&values[4711]).unwrap();
    assert_eq!(masker.mask(&format!("{escaped} {} \"'", values[7])), "\"***\" *** \"'");
}

#[test]
fn values_that_are_too_short_are_listed() {
    let values =
        [("pin", "123"), ("port", "5432"), ("ssl", "true"), ("password", "made-up-password")];
    let mut secret = Secret::default();
    secret.metadata.name = "db".to_owned();
    secret.string_data = values.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    assert_eq!(
        short_values_warning([&secret]).unwrap(),
        "some values of Secrets are too short to be masked everywhere; not masked: pin of Secret db; only masked as whole words: port of Secret db"
    );
    secret.string_data.retain(|key, _| key == "ssl" || key == "password");
    assert_eq!(short_values_warning([&secret]), None);
}

proptest::proptest! {
    #[test]
    fn base64_at_any_alignment(
        before in proptest::collection::vec(0u8.., 0..6),
        secret in "[a-f][ -~]{6,40}[g-z0-9]",
        after in proptest::collection::vec(0u8.., 0..6),
    ) {
        let mut bytes = before;
        bytes.extend_from_slice(secret.as_bytes());
        bytes.extend_from_slice(&after);
        let encoded = STANDARD.encode(&bytes);
        let masked = mask(&secret, &encoded);
        proptest::prop_assert!(masked.contains("***"), "{masked}");
        // The remaining characters are not enough to reconstruct the secret.
        proptest::prop_assert!(masked.len() < encoded.len() - secret.len() + 8);
    }

    /// `[ab]` is short and therefore only masked as a whole word. `[ab1]` is masked anywhere.
    #[test]
    fn masking_in_safe_pieces_gives_the_same_output(
        text in "[ab1 ]{0,60}",
        secrets in proptest::collection::vec("[ab1]{4,9}", 1..4),
    ) {
        let masker = Masker::new(secrets.iter().map(|s| s.as_bytes()));
        let bytes = text.as_bytes();
        for length in 0..=text.len() {
            let safe = masker.safe_length(&bytes[..length]);
            let mut cut = Vec::new();
            masker.mask_part(None, &bytes[..length], safe, &mut cut);
            let before = safe.checked_sub(1).map(|at| bytes[at]);
            masker.mask_part(before, &bytes[safe..], text.len() - safe, &mut cut);
            proptest::prop_assert_eq!(String::from_utf8(cut).unwrap(), masker.mask(&text));
        }
    }

    #[test]
    fn masking_in_pieces_works_with_escapes(
        pieces in proptest::collection::vec(0usize..8, 0..8),
        secret in "[ab]'[b'\\\\]{3,5}",
    ) {
        let json = serde_json::Value::from(&*secret).to_string();
        let shell = secret.replace('\'', "'\\''");
        let busybox = secret.replace('\'', "'\"'\"'");
        let all = [&*secret, &json, &shell, &busybox, "'", "\\", "a", "b"];
        let text: String = pieces.into_iter().map(|piece| all[piece]).collect();
        let masker = masker(&[&secret]);
        let bytes = text.as_bytes();
        for length in 0..=text.len() {
            let safe = masker.safe_length(&bytes[..length]);
            let mut cut = Vec::new();
            masker.mask_part(None, &bytes[..length], safe, &mut cut);
            let before = safe.checked_sub(1).map(|at| bytes[at]);
            masker.mask_part(before, &bytes[safe..], text.len() - safe, &mut cut);
            proptest::prop_assert_eq!(String::from_utf8(cut).unwrap(), masker.mask(&text));
        }
    }

    #[test]
    fn any_bytes_can_be_masked(value in proptest::collection::vec(0u8.., 0..200), text in ".{0,80}") {
        let masker = Masker::new([&value[..]]);
        let _ = (masker.mask(&text), masker.safe_length(text.as_bytes()));
        let yaml = format!("{text}: {text}\n<{text}>=;{text}\n");
        let _ = mask(&yaml, &text);
    }
}

#[test]
fn aliases_in_nested_files_do_not_multiply_the_search() {
    for aliases in [5, 300] {
        let mut value = "marker-value-1234".to_owned();
        for _ in 0..4 {
            let indented = value.trim_end().replace('\n', "\n ");
            value = format!("a: &a |\n {indented}\nb: [{}]\n", "*a,".repeat(aliases));
        }
        assert!(count_texts(value.as_bytes()) < 20);
        assert_eq!(Masker::new([value.as_bytes()]).mask("is marker-value-1234"), "is ***");
    }
}

#[test]
fn a_short_password_is_masked_if_it_is_an_alias() {
    let masker = Masker::new([b"name: &a xk9q7\npassword: *a\n".as_slice()]);
    assert_eq!(masker.mask("is xk9q7"), "is ***");
}

#[test]
fn the_size_of_a_masker_includes_the_spellings_of_each_character() {
    let size = |value: &str| Masker::new([value.as_bytes()]).size();
    let varied: String = ('\u{20000}'..).take(1_000).collect();
    assert!(size(&varied) > 2_000_000, "{}", size(&varied));
    assert!(size("an-ordinary-token-1234") < 200_000);
}

#[test]
fn a_value_that_a_comment_follows_is_masked() {
    for line in [
        "A=made-up-value # expires in May",
        "A=made-up-value\t# owner: ops; since=2020",
        "A=made-up-value#old",
        "export A=\"made-up-value\" # it's \"new\"",
        "A='made-up-value';",
        "a = made-up-value ; ini",
        "made-up-value # second",
    ] {
        for file in [line.to_owned(), format!("B=1\r\n{line}\r\nC=2")] {
            assert_eq!(Masker::new([file.as_bytes()]).mask("made-up-value"), "***", "{file}");
        }
    }
}

#[test]
fn logs_mask_a_value_with_escape_sequences_inside() {
    let masker = Masker::new([&b"made-up-value"[..], b"5432"]);
    for (output, expected) in [
        ("a made-^[01;31m^[Kup^[m^[K-value b", "a ***^[0m b"),
        ("^[1mmade^(B^[m-up-value", "^[1m***^[0m"),
        ("made-^]8;;http://a^\\up^]8;;\x07-value", "***^[0m"),
        ("^[31mmade-up-value^[0m ^[1m5432", "^[31m***^[0m ^[1m***"),
        ("^]8;;http://made-up-value@a\x07link", "^]8;;http://***@a\x07link"),
        ("^[31mmade^[0m ^", "^[31mmade^[0m ^"),
    ] {
        assert_eq!(masker.mask(&output.replace('^', "\x1b")).replace('\x1b', "^"), expected);
    }
    let output = b"> made-\x1b[31mup\x1b[0m-value";
    for end in 3..output.len() {
        assert_eq!(masker.safe_length(&output[..end]), 2, "{end}");
    }
}

/// Stored placeholders contain these numbers.
#[test]
fn the_numbers_of_forms_never_change() {
    let masker = Masker::new([&b"B=value/of-b\nA=made-up&value # old\nC=zero&one-two"[..]]);
    let number = |text: &str| masker.find(None, text.as_bytes(), 0).unwrap().1;
    assert_eq!(
        [number("value/of-b"), number("zero&one-two"), number("zero\\&one-two")],
        [Form::Whole(41), Form::Whole(44), Form::Escaped(3)]
    );
    let Form::Whole(later) = number("made-up&value") else { panic!("it is not escaped") };
    assert_eq!(masker.form(later), Some(&b"made-up&value"[..]));
}
