//! Splits an expression into tokens.

use std::iter::Peekable;
use std::str::CharIndices;

use crate::PositionedError;

#[derive(Clone, Debug, PartialEq)]
pub enum Token {
    /// The magnitude of an integer literal. It is a `u64` because the magnitude of `i64::MIN` does
    /// not fit in an `i64`.
    Int(u64),
    Uint(u64),
    Double(f64),
    Text(String),
    Name(String),
    Sign(&'static str),
    End,
}

/// All operators and brackets of CEL. Longer ones come first, because the first match is used.
const SIGNS: [&str; 25] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "+", "-", "*", "/", "%", "!", "?", ":", ",", ".",
    "(", ")", "[", "]", "{", "}", "=",
];

/// Splits an expression into tokens, and returns them with their positions in bytes. The last token
/// is always [`Token::End`].
pub fn tokens(text: &str) -> Result<Vec<(Token, usize)>, PositionedError> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        if first.is_whitespace() {
            at += first.len_utf8();
        } else if rest.starts_with("//") {
            at += rest.find('\n').unwrap_or(rest.len());
        } else if let Some((token, length)) = parse_string(rest, at)? {
            found.push((token, at));
            at += length;
        } else if first.is_ascii_alphabetic() || first == '_' {
            let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let length = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            found.push((Token::Name(rest[..length].to_owned()), at));
            at += length;
        } else if first.is_ascii_digit() || (first == '.' && follows_digit(rest)) {
            let (token, length) = parse_number(rest, at)?;
            found.push((token, at));
            at += length;
        } else if let Some(sign) = SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            found.push((Token::Sign(sign), at));
            at += sign.len();
        } else {
            let why = format!("Syntax error: token recognition error at: '{first}'");
            return Err(PositionedError { at, why });
        }
    }
    found.push((Token::End, text.len()));
    Ok(found)
}

fn follows_digit(rest: &str) -> bool {
    rest[1..].starts_with(|c: char| c.is_ascii_digit())
}

fn parse_number(rest: &str, at: usize) -> Result<(Token, usize), PositionedError> {
    let wrong = |text: &str| PositionedError { at, why: format!("invalid number literal: {text}") };
    let digits =
        |text: &str, radix: u32| text.find(|c: char| !c.is_digit(radix)).unwrap_or(text.len());
    let (radix, start) = match rest.starts_with("0x") || rest.starts_with("0X") {
        true => (16, 2),
        false => (10, 0),
    };
    let mut end = start + digits(&rest[start..], radix);
    let mut is_double = false;
    if radix == 10 {
        if rest[end..].starts_with('.') && follows_digit(&rest[end..]) {
            is_double = true;
            end += 1 + digits(&rest[end + 1..], 10);
        }
        if let Some(exponent) = rest[end..].strip_prefix(['e', 'E']) {
            let unsigned = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            let length = digits(unsigned, 10);
            if length > 0 {
                is_double = true;
                end += 1 + (exponent.len() - unsigned.len()) + length;
            }
        }
    }
    if is_double {
        let value = rest[..end].parse().map_err(|_| wrong(&rest[..end]))?;
        return Ok((Token::Double(value), end));
    }
    let value = u64::from_str_radix(&rest[start..end], radix).map_err(|_| wrong(&rest[..end]))?;
    Ok(match rest[end..].starts_with(['u', 'U']) {
        true => (Token::Uint(value), end + 1),
        false => (Token::Int(value), end),
    })
}

/// Parses a string literal at the beginning of `rest`. Returns the string and the length of the
/// literal including its quotes, or `None` if there is no string literal.
fn parse_string(rest: &str, at: usize) -> Result<Option<(Token, usize)>, PositionedError> {
    let (is_raw, start) = match rest.as_bytes() {
        [b'r' | b'R', b'\'' | b'"', ..] => (true, 1),
        [b'\'' | b'"', ..] => (false, 0),
        _ => return Ok(None),
    };
    let quoted = &rest[start..];
    let one = &quoted[..1];
    let quotes = match quoted.starts_with(&one.repeat(3)) {
        true => one.repeat(3),
        false => one.to_owned(),
    };
    let fault = |why: &str| PositionedError { at, why: format!("Syntax error: {why}") };
    let inside = &quoted[quotes.len()..];
    let mut text = String::new();
    let mut letters = inside.char_indices().peekable();
    while let Some((place, letter)) = letters.next() {
        if inside[place..].starts_with(&quotes) {
            return Ok(Some((Token::Text(text), start + quotes.len() * 2 + place)));
        }
        match letter {
            '\n' | '\r' if quotes.len() == 1 => break,
            '\\' if !is_raw => {
                text.push(
                    parse_escape(&mut letters).ok_or_else(|| fault("invalid escape sequence"))?,
                );
            }
            letter => text.push(letter),
        }
    }
    Err(fault(&format!("token recognition error at: '{one}'")))
}

/// Parses the part of an escape sequence after the backslash. Returns `None` if it is invalid.
fn parse_escape(letters: &mut Peekable<CharIndices<'_>>) -> Option<char> {
    let (_, letter) = letters.next()?;
    let mut code = |first: u32, count: u32, radix: u32| {
        (0..count).try_fold(first, |code, _| {
            let (_, digit) = letters.next()?;
            Some(code * radix + digit.to_digit(radix)?)
        })
    };
    let code = match letter {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => 10,
        'r' => 13,
        't' => 9,
        'v' => 11,
        '\\' | '\'' | '"' | '`' | '?' => u32::from(letter),
        'x' | 'X' => code(0, 2, 16)?,
        'u' => code(0, 4, 16)?,
        'U' => code(0, 8, 16)?,
        '0'..='3' => code(letter.to_digit(8)?, 2, 8)?,
        _ => return None,
    };
    char::from_u32(code)
}
