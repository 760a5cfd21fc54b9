//! The values of EDN's tokens: atoms, characters and strings.

use std::str::Chars;

use jiff::Timestamp;

use crate::history::Value;

/// Returns the value of `nil`, a boolean, a number, a keyword or a symbol.
pub(super) fn atom(mut token: String) -> Result<Value, String> {
    Ok(match token.as_bytes() {
        b"nil" => Value::Nil,
        b"true" => Value::Bool(true),
        b"false" => Value::Bool(false),
        b":" => return Err("a keyword has no name".to_owned()),
        [b':', ..] => {
            token.remove(0);
            Value::Keyword(token)
        }
        [b'0'..=b'9', ..] | [b'+' | b'-', b'0'..=b'9', ..] => {
            number(&token).ok_or_else(|| format!("invalid number {token}"))?
        }
        _ => Value::Symbol(token),
    })
}

/// Returns a number. One that neither an `i64` nor an `f64` holds exactly is kept as its text, so
/// that different numbers never become equal.
fn number(token: &str) -> Option<Value> {
    let token = token.strip_prefix('+').unwrap_or(token);
    let (sign, unsigned) = token.split_at(usize::from(token.starts_with('-')));
    let digits = unsigned.strip_suffix('N').unwrap_or(unsigned);
    if is_digits(digits) {
        // A leading zero makes a number octal in Clojure, and EDN forbids it.
        if digits.len() > 1 && digits.starts_with('0') {
            return None;
        }
        let integer = &token[..sign.len() + digits.len()];
        return Some(
            integer.parse().map_or_else(|_| Value::Symbol(format!("{integer}N")), Value::Int),
        );
    }
    if let Some(hex) = unsigned.strip_prefix("0x") {
        return with_radix(sign, hex, 16);
    }
    if let Some((radix, digits)) = unsigned.split_once('r') {
        return with_radix(sign, digits, radix.parse().ok().filter(|it| (2..=36).contains(it))?);
    }
    if let Some((numerator, denominator)) = unsigned.split_once('/') {
        let is_ratio = is_digits(numerator) && is_digits(denominator);
        return is_ratio.then(|| Value::Symbol(token.to_owned()));
    }
    if let Some(unsigned) = unsigned.strip_suffix('M') {
        return decimal(sign, unsigned).map(Value::Symbol);
    }
    Some(Value::Float(token.parse::<f64>().ok()?.into()))
}

/// Returns the one spelling of all equal decimals, such as `5M` for `5.00M`.
fn decimal(sign: &str, unsigned: &str) -> Option<String> {
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let padded = Some(format!("{whole}{fraction}")).filter(|digits| is_digits(digits))?;
    let digits = padded.trim_matches('0');
    if digits.is_empty() {
        return Some("0M".to_owned());
    }

    let exponent = exponent + whole.len() as i64 - padded.trim_end_matches('0').len() as i64;
    let exact = format!("{sign}{digits}E{exponent}");
    // An `f64` prints this many digits back unchanged, and without an exponent.
    if digits.len() <= f64::DIGITS as usize && exponent.abs() <= f64::DIGITS.into() {
        return Some(format!("{}M", exact.parse::<f64>().ok()?));
    }
    Some(exact + "M")
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn with_radix(sign: &str, digits: &str, radix: u32) -> Option<Value> {
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let number = i128::from_str_radix(&format!("{sign}{digits}"), radix).ok()?;
    Some(i64::try_from(number).map_or_else(|_| Value::Symbol(format!("{number}N")), Value::Int))
}

/// Returns a tagged value. Equal instants, UUIDs and Java objects get one spelling.
pub(super) fn tagged(tag: String, mut value: Value) -> Value {
    if let Value::Text(text) = &mut value {
        if tag == "uuid" {
            text.make_ascii_lowercase();
        } else if tag == "inst" {
            // Clojure lets the later parts be left out.
            let rest = "0000-01-01T00:00:00".get(text.len()..).unwrap_or_default();
            let instant = text.parse::<Timestamp>().or_else(|_| format!("{text}{rest}Z").parse());
            if let Ok(instant) = instant {
                *text = instant.to_string();
            }
        }
    }
    // Between the class and the text is the identity hash, which equal objects do not share.
    if tag == "object"
        && let Value::Vector(parts) = &mut value
        && let [_, Value::Int(hash), _] = &mut parts[..]
    {
        *hash = 0;
    }
    Value::Tagged(tag, Box::new(value))
}

/// Returns the number whose name follows `##`.
pub(super) fn symbolic(name: &str) -> Result<Value, String> {
    let number = match name {
        "Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        "NaN" => f64::NAN,
        _ => return Err(format!("unknown `##{name}`")),
    };
    Ok(Value::Float(number.into()))
}

/// Returns the character whose name follows a backslash, as a string.
pub(super) fn character(name: &str) -> Result<Value, String> {
    let code = |digits, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
    let character = match name {
        "newline" => Some('\n'),
        "return" => Some('\r'),
        "space" => Some(' '),
        "tab" => Some('\t'),
        "backspace" => Some('\u{8}'),
        "formfeed" => Some('\u{c}'),
        _ => match name.split_at_checked(1) {
            Some(("u", hex)) if hex.len() == 4 => code(hex, 16),
            Some(("o", octal)) if (1..=3).contains(&octal.len()) => code(octal, 8),
            _ => name.parse().ok(),
        },
    };
    character.map(|it| Value::Text(it.into())).ok_or_else(|| format!("unknown character \\{name}"))
}

/// Replaces the escapes of a string. Half of a surrogate pair is an error, because a replacement
/// character could make two strings equal.
pub(super) fn unescape(text: String) -> Result<String, String> {
    if !text.contains('\\') {
        return Ok(text);
    }
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        if next != '\\' {
            units.extend_from_slice(next.encode_utf16(&mut [0; 2]));
            continue;
        }
        let rest = chars.clone();
        let invalid = || format!("invalid escape \\{}", String::from_iter(rest.take(5)));
        units.push(escaped(&mut chars).ok_or_else(invalid)?);
    }
    String::from_utf16(&units).map_err(|_| "a string has half of a surrogate pair".to_owned())
}

/// Consumes an escape after its backslash, and returns its UTF-16 code unit.
fn escaped(chars: &mut Chars<'_>) -> Option<u16> {
    let byte = match chars.next()? {
        '"' => b'"',
        '\\' => b'\\',
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'b' => 0x08,
        'f' => 0x0c,
        'u' => {
            return (0..4)
                .try_fold(0, |unit, _| Some(unit << 4 | chars.next()?.to_digit(16)? as u16));
        }
        _ => return None,
    };
    Some(byte.into())
}
