//! Values of literals.

use crate::syntax::Literal;

/// The value of an integer literal with its sign.
pub(super) fn int(text: &str, negative: bool) -> Result<Literal, &'static str> {
    let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |hex| (hex, 16));
    let sign = if negative { "-" } else { "" };
    let value = i64::from_str_radix(&format!("{sign}{digits}"), radix);
    value.map(Literal::Int).map_err(|_| "invalid int literal")
}

/// The value of an unsigned literal with its suffix.
pub(super) fn uint(text: &str) -> Result<Literal, &'static str> {
    let text = &text[..text.len() - 1];
    let (digits, radix) = text.strip_prefix("0x").map_or((text, 10), |hex| (hex, 16));
    u64::from_str_radix(digits, radix).map(Literal::Uint).map_err(|_| "invalid uint literal")
}

/// The value of a floating-point literal with its sign.
pub(super) fn double(text: &str, negative: bool) -> Result<Literal, &'static str> {
    match text.parse::<f64>() {
        Ok(value) if value.is_finite() => {
            Ok(Literal::Double(if negative { -value } else { value }))
        }
        _ => Err("invalid double literal"),
    }
}

/// The value of a string literal.
pub(super) fn string(token: &str) -> Result<Literal, &'static str> {
    let bytes = unescape(token, false)?;
    let text = String::from_utf8(bytes).map_err(|_| "invalid unicode code point")?;
    Ok(Literal::String(text.into()))
}

/// The value of a bytes literal; `token` begins with `b`.
pub(super) fn bytes(token: &str) -> Result<Literal, &'static str> {
    Ok(Literal::Bytes(unescape(&token[1..], true)?.into()))
}

fn unescape(token: &str, is_bytes: bool) -> Result<Vec<u8>, &'static str> {
    let text = token.replace("\r\n", "\n").replace('\r', "\n");
    let (raw, text) = match text.strip_prefix(['r', 'R']) {
        Some(rest) => (true, rest),
        None => (false, text.as_str()),
    };
    let quote = if text.len() >= 6 && (text.starts_with("'''") || text.starts_with("\"\"\"")) {
        3
    } else {
        1
    };
    let content = &text[quote..text.len() - quote];
    if raw || !content.contains('\\') {
        return Ok(content.as_bytes().to_vec());
    }
    let mut value = Vec::with_capacity(content.len());
    let mut rest = content;
    while let Some(backslash) = rest.find('\\') {
        value.extend_from_slice(&rest.as_bytes()[..backslash]);
        rest = escape(&rest[backslash + 1..], is_bytes, &mut value)?;
    }
    value.extend_from_slice(rest.as_bytes());
    Ok(value)
}

/// Appends the value of an escape sequence, of which `text` begins after the backslash.
fn escape<'a>(text: &'a str, is_bytes: bool, value: &mut Vec<u8>) -> Result<&'a str, &'static str> {
    const FAILED: &str = "unable to unescape string";
    let code = text.chars().next().ok_or(FAILED)?;
    let simple = match code {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' | '\'' | '"' | '`' | '?' => code as u8,
        _ => {
            let (digits, radix) = match code {
                'x' | 'X' => (1..3, 16),
                'u' if !is_bytes => (1..5, 16),
                'U' if !is_bytes => (1..9, 16),
                '0'..='3' => (0..3, 8),
                _ => return Err(FAILED),
            };
            let end = digits.end;
            let digits = text.get(digits).ok_or(FAILED)?;
            let number = u32::from_str_radix(digits, radix).map_err(|_| FAILED)?;
            if is_bytes {
                value.push(u8::try_from(number).map_err(|_| FAILED)?);
            } else {
                let character = char::from_u32(number).ok_or("invalid unicode code point")?;
                value.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            return Ok(&text[end..]);
        }
    };
    value.push(simple);
    Ok(&text[1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_become_characters_and_bytes() {
        let text = |token: &str| match string(token) {
            Ok(Literal::String(text)) => text.to_string(),
            other => format!("{other:?}"),
        };
        assert_eq!(text(r"'a\n\x41\u00e9\U0001F600\101'"), "a\nA\u{e9}\u{1f600}A");
        assert_eq!(text(r"r'\d+'"), r"\d+");
        assert_eq!(text("'''it's'''"), "it's");
        assert_eq!(text("''"), "");
        assert_eq!(text(r"'\ud800'"), "Err(\"invalid unicode code point\")");
        assert_eq!(bytes(r"b'\xff\303é'"), Ok(Literal::Bytes([255, 195, 195, 169].into())));
    }
}
