//! Named formats: rules of Kubernetes for names and other strings.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use kontiki_api::names;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{NamedFormat, Outcome, Value, time::Moment, url::Url},
};

pub(super) const TABLE: &[Row] = &[
    row("format.named", "(string) optional(format)", Rule::Accessor, named),
    row("validate", "format.(string) optional(list(string))", Rule::Validate, validate),
    row("format.dns1123Label", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[0]))),
    row("format.dns1123Subdomain", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[1]))),
    row("format.dns1035Label", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[2]))),
    row("format.qualifiedName", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[3]))),
    row("format.dns1123LabelPrefix", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[4]))),
    row("format.dns1123SubdomainPrefix", "() format", Rule::One, |_, _| {
        Ok(Value::Format(&FORMATS[5]))
    }),
    row("format.dns1035LabelPrefix", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[6]))),
    row("format.labelValue", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[7]))),
    row("format.uri", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[8]))),
    row("format.uuid", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[9]))),
    row("format.byte", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[10]))),
    row("format.date", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[11]))),
    row("format.datetime", "() format", Rule::One, |_, _| Ok(Value::Format(&FORMATS[12]))),
];

const fn format(
    name: &'static str,
    pattern_size: u64,
    problems: fn(&str) -> Vec<String>,
) -> NamedFormat {
    NamedFormat { name, pattern_size, problems }
}

/// In the order of [`TABLE`].
static FORMATS: &[NamedFormat] = &[
    format("dns1123Label", 30, names::dns1123_label),
    format("dns1123Subdomain", 60, names::dns1123_subdomain),
    format("dns1035Label", 30, names::dns1035_label),
    format("qualifiedName", 60, names::qualified_name),
    format("dns1123LabelPrefix", 30, |text| names::dns1123_label(&names::mask_trailing_dash(text))),
    format("dns1123SubdomainPrefix", 60, |text| {
        names::dns1123_subdomain(&names::mask_trailing_dash(text))
    }),
    format("dns1035LabelPrefix", 30, |text| names::dns1035_label(&names::mask_trailing_dash(text))),
    format("labelValue", 40, names::label_value),
    format("uri", 1103, |text| Url::parse(text).err().into_iter().collect()),
    format("uuid", 70, |text| unless(is_uuid(text), "does not match the UUID format")),
    format("byte", 84, |text| {
        unless(!text.is_empty() && BASE64_STANDARD.decode(text).is_ok(), "invalid base64")
    }),
    format("date", 71, |text| unless(is_date(text), "invalid date")),
    format("datetime", 71, |text| unless(is_datetime(text), "invalid datetime")),
];

fn unless(is_valid: bool, problem: &str) -> Vec<String> {
    if is_valid { vec![] } else { vec![problem.to_owned()] }
}

/// Hexadecimal digits in groups of 8, 4, 4, 4 and 12; dashes may be left out.
fn is_uuid(text: &str) -> bool {
    let mut rest = text;
    for (index, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        if index > 0 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        let Some((digits, after)) = rest.split_at_checked(length) else { return false };
        if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return false;
        }
        rest = after;
    }
    rest.is_empty()
}

fn is_date(text: &str) -> bool {
    text.len() == 10 && Moment::parse_date(text).is_some()
}

fn is_datetime(text: &str) -> bool {
    Moment::parse(&text.to_ascii_uppercase()).is_some()
}

fn named<'a>(args: &[Value<'a>], _: &Meter) -> Outcome<'a> {
    let [Value::String(name)] = args else { return Err(Error::NoOverload) };
    let format = FORMATS.iter().find(|format| format.name == &**name);
    Ok(Value::Optional(format.map(|format| Value::Format(format).into())))
}

fn validate<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::Format(format), Value::String(text)] = args else {
        return Err(Error::NoOverload);
    };
    meter.output(text.len())?;
    let problems = (format.problems)(text);
    if problems.is_empty() {
        return Ok(Value::Optional(None));
    }
    Ok(Value::some(Value::list(problems.into_iter().map(Value::text).collect())))
}
