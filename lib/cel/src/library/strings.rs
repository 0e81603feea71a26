//! Functions of strings. Positions count characters.

pub(crate) mod format;
pub(crate) mod numbers;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter, OUTPUT_MAX},
    value::{Outcome, Value},
};

/// A function that only expressions for JSON patches have.
pub(crate) const ESCAPE_KEY: &str = "jsonpatch.escapeKey";

pub(super) const TABLE: &[Row] = &[
    row("contains", "string.(string) bool", Rule::Contains, contains),
    row("endsWith", "string.(string) bool", Rule::Affix, ends_with),
    row("startsWith", "string.(string) bool", Rule::Affix, starts_with),
    row("charAt", "string.(int) string", Rule::One, char_at),
    row("indexOf", "string.(string) int", Rule::Scan, index_of),
    row("indexOf", "string.(string, int) int", Rule::Scan, index_of),
    row("lastIndexOf", "string.(string) int", Rule::Scan, last_index_of),
    row("lastIndexOf", "string.(string, int) int", Rule::Scan, last_index_of),
    row("lowerAscii", "string.() string", Rule::Traverse, lower),
    row("upperAscii", "string.() string", Rule::Traverse, upper),
    row("trim", "string.() string", Rule::Traverse, trim),
    row("substring", "string.(int) string", Rule::Traverse, substring),
    row("substring", "string.(int, int) string", Rule::Traverse, substring),
    row("replace", "string.(string, string) string", Rule::Replace, replace),
    row("replace", "string.(string, string, int) string", Rule::Replace, replace),
    row("split", "string.(string) list(string)", Rule::Split, split),
    row("split", "string.(string, int) list(string)", Rule::Split, split),
    row("join", "list(string).() string", Rule::Join, join),
    row("join", "list(string).(string) string", Rule::Join, join),
    row("format", "string.(list(dyn)) string", Rule::Format, format::run),
    row("strings.quote", "(string) string", Rule::Quote, quote),
    row(ESCAPE_KEY, "(string) string", Rule::Traverse, escape_key),
];

fn two<'s>(args: &'s [Value<'_>]) -> Result<(&'s str, &'s str), Error> {
    match args {
        [Value::String(one), Value::String(other), ..] => Ok((one, other)),
        _ => Err(Error::NoOverload),
    }
}

fn one<'s>(args: &'s [Value<'_>], meter: &Meter) -> Result<&'s str, Error> {
    let [Value::String(text), ..] = args else { return Err(Error::NoOverload) };
    meter.output(text.len())?;
    Ok(text)
}

/// Escapes a key for the path of a JSON patch.
fn escape_key<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let key = one(args, meter)?;
    Ok(Value::text(key.replace('~', "~0").replace('/', "~1")))
}

fn contains<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (text, part) = two(args)?;
    meter.work(text.len())?;
    Ok(Value::Bool(text.contains(part)))
}

fn starts_with<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let (text, part) = two(args)?;
    Ok(Value::Bool(text.starts_with(part)))
}

fn ends_with<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let (text, part) = two(args)?;
    Ok(Value::Bool(text.ends_with(part)))
}

fn out_of_range(index: i64) -> Error {
    Error::new(format!("index out of range: {index}"))
}

/// The byte at which a character begins; the end of the text counts too.
fn byte_of(text: &str, index: i64) -> Result<usize, Error> {
    let position = usize::try_from(index).map_err(|_| out_of_range(index))?;
    let mut starts = text.char_indices().map(|(start, _)| start).chain([text.len()]);
    starts.nth(position).ok_or_else(|| out_of_range(index))
}

fn char_at<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::String(text), Value::Int(index)] = args else { return Err(Error::NoOverload) };
    meter.work(text.len())?;
    let rest = &text[byte_of(text, *index)?..];
    Ok(Value::text(rest.chars().take(1).collect::<String>()))
}

fn index_of<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (text, part) = two(args)?;
    let offset = if let [_, _, Value::Int(offset)] = args { *offset } else { 0 };
    meter.work(text.len())?;
    if part.is_empty() {
        return Ok(Value::Int(offset));
    }
    if offset < 0 {
        return Err(out_of_range(offset));
    }
    let found = byte_of(text, offset).ok().and_then(|start| {
        text[start..].find(part).map(|at| text[..start + at].chars().count() as i64)
    });
    Ok(Value::Int(found.unwrap_or(-1)))
}

fn last_index_of<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (text, part) = two(args)?;
    meter.work(text.len())?;
    let length = text.chars().count() as i64;
    let offset = if let [_, _, Value::Int(offset)] = args { Some(*offset) } else { None };
    if part.is_empty() {
        return Ok(Value::Int(offset.unwrap_or(length)));
    }
    let offset = offset.unwrap_or(length - 1);
    if offset < 0 && args.len() == 3 {
        return Err(out_of_range(offset));
    }
    if offset < 0 || offset >= length {
        return Ok(Value::Int(-1));
    }
    // The part may begin at the offset, but not behind it.
    let end = (byte_of(text, offset)? + part.len()).min(text.len());
    let end = (end..=text.len()).find(|end| text.is_char_boundary(*end)).unwrap_or(text.len());
    let found = text[..end].rfind(part).map(|at| text[..at].chars().count() as i64);
    Ok(Value::Int(found.filter(|found| *found <= offset).unwrap_or(-1)))
}

fn lower<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    Ok(Value::text(one(args, meter)?.to_ascii_lowercase()))
}

fn upper<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    Ok(Value::text(one(args, meter)?.to_ascii_uppercase()))
}

fn trim<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    Ok(Value::text(one(args, meter)?.trim()))
}

fn substring<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let text = one(args, meter)?;
    match args {
        [_, Value::Int(start)] => Ok(Value::text(&text[byte_of(text, *start)?..])),
        [_, Value::Int(start), Value::Int(end)] if start > end => {
            let message = format!("invalid substring range. start: {start}, end: {end}");
            Err(Error::new(message))
        }
        [_, Value::Int(start), Value::Int(end)] => {
            Ok(Value::text(&text[byte_of(text, *start)?..byte_of(text, *end)?]))
        }
        _ => Err(Error::NoOverload),
    }
}

fn replace<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (text, old, new, count) = match args {
        [Value::String(text), Value::String(old), Value::String(new)] => (text, old, new, -1),
        [Value::String(text), Value::String(old), Value::String(new), Value::Int(count)] => {
            (text, old, new, *count)
        }
        _ => return Err(Error::NoOverload),
    };
    meter.work(text.len())?;
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let found = text.matches(&**old).take(count).count();
    meter.output(text.len() + found.saturating_mul(new.len()))?;
    Ok(Value::text(text.replacen(&**old, new, count)))
}

fn split<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (text, separator) = two(args)?;
    let count = if let [_, _, Value::Int(count)] = args { *count } else { -1 };
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    meter.output(text.len())?;
    let parts: Vec<Value<'a>> = if count == 0 {
        vec![]
    } else if separator.is_empty() {
        let mut rest = text;
        let mut parts = Vec::new();
        while let Some(character) = rest.chars().next() {
            let length = if parts.len() + 1 == count { rest.len() } else { character.len_utf8() };
            parts.push(Value::text(&rest[..length]));
            rest = &rest[length..];
        }
        parts
    } else {
        text.splitn(count, separator).map(Value::text).collect()
    };
    Ok(Value::list(parts))
}

fn join<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let (list, separator) = match args {
        [Value::List(list)] => (list, ""),
        [Value::List(list), Value::String(separator)] => (list, &**separator),
        _ => return Err(Error::NoOverload),
    };
    let mut joined = String::new();
    for (index, item) in list.iter().enumerate() {
        let Value::String(text) = &item else {
            return Err(Error::new(format!("join: invalid input: {item}")));
        };
        if index > 0 {
            joined.push_str(separator);
        }
        joined.push_str(text);
        if joined.len() > OUTPUT_MAX {
            break;
        }
    }
    meter.output(joined.len())?;
    Ok(Value::text(joined))
}

fn quote<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let text = one(args, meter)?;
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '\u{7}' => quoted.push_str("\\a"),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\u{b}' => quoted.push_str("\\v"),
            '\\' => quoted.push_str("\\\\"),
            '"' => quoted.push_str("\\\""),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    Ok(Value::text(quoted))
}
