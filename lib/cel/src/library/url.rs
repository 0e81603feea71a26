//! URLs and their parts.

use indexmap::IndexMap;

use super::{Row, row};
use crate::{
    cost::Rule,
    meter::{Error, Meter},
    value::{
        Key, Map, Outcome, Text, Value,
        url::{Url, decode},
    },
};

pub(super) const TABLE: &[Row] = &[
    row("url", "(string) url", Rule::Traverse, parse),
    row("isURL", "(string) bool", Rule::One, is_url),
    row("getScheme", "url.() string", Rule::Accessor, |args, _| part(args, |url| &url.scheme)),
    row("getHost", "url.() string", Rule::Accessor, |args, _| part(args, |url| &url.host)),
    row("getHostname", "url.() string", Rule::Accessor, |args, _| part(args, Url::hostname)),
    row("getPort", "url.() string", Rule::Accessor, |args, _| part(args, Url::port)),
    row("getEscapedPath", "url.() string", Rule::Accessor, |args, _| part(args, |url| &url.path)),
    row("getQuery", "url.() map(string, list(string))", Rule::Accessor, query),
];

fn parse<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(Error::NoOverload) };
    meter.output(text.len())?;
    let url = Url::parse(text);
    url.map(|url| Value::Url(url.into())).map_err(|problem| {
        Error::new(format!("URL parse error during conversion from string: {problem}"))
    })
}

fn is_url<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(Error::NoOverload) };
    meter.output(text.len())?;
    Ok(Value::Bool(Url::parse(text).is_ok()))
}

fn part<'a>(args: &[Value<'a>], part: impl Fn(&Url) -> &str) -> Outcome<'a> {
    match args {
        [Value::Url(url)] => Ok(Value::text(part(url))),
        _ => Err(Error::NoOverload),
    }
}

fn query<'a>(args: &[Value<'a>], meter: &Meter) -> Outcome<'a> {
    let [Value::Url(url)] = args else { return Err(Error::NoOverload) };
    meter.output(url.query.len())?;
    let mut values: IndexMap<String, Vec<Value<'a>>> = IndexMap::new();
    // A part with a semicolon or a malformed escape does not count.
    for pair in url.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if let (Some(name), Some(value)) = (decode(name, true), decode(value, true)) {
            values.entry(name).or_default().push(Value::text(value));
        }
    }
    let entry = |(name, values): (String, Vec<Value<'a>>)| {
        (Key::String(Text::Shared(name.into())), Value::list(values))
    };
    Ok(Value::Map(Map::owned(values.into_iter().map(entry).collect())))
}
