//! Unquoted numbers, with the value that Docker Compose gives them: `0x1F` is 31, `3.10` is 3.1.

use serde_json::Value;

/// Parses a number. A float is returned as the string that a container would receive.
pub(super) fn parse(text: &str) -> Option<Value> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    // After a leading dot, Compose accepts an underscore only between two digits.
    let separates_digits = |(at, _): (usize, &str)| {
        let is_digit = |c: char| c.is_ascii_digit();
        text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit)
    };
    if text.starts_with('.') && !text.match_indices('_').all(separates_digits) {
        return None;
    }
    let text = text.replace('_', "");
    integer(&text).or_else(|| fraction(&text).map(Value::from))
}

fn integer(text: &str) -> Option<Value> {
    // Negative zero is left to `fraction`, which keeps the sign.
    if text == "-0" {
        return None;
    }

    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', _, ..] => (8, &unsigned[1..]),
        _ => (10, unsigned),
    };
    // `from_str_radix` would accept a second sign.
    if digits.starts_with('+') {
        return None;
    }

    let value = u64::from_str_radix(digits, radix).ok()?;
    if text.starts_with('-') {
        0_i64.checked_sub_unsigned(value).map(Value::from)
    } else {
        Some(value.into())
    }
}

/// Formats like Go's `%v`: the shortest digits, with an exponent for large and small values.
fn fraction(text: &str) -> Option<String> {
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    Some(match exponent.parse::<i32>().ok()? {
        -4..=5 => value.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    })
}
