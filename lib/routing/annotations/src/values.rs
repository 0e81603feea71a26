//! Parsers for value formats that several annotations share.

use std::{net::IpAddr, time::Duration};

use ipnet::IpNet;
use kontiki_routing::action::Settings;

pub(crate) const ON_OFF: &[(&str, bool)] = &[("on", true), ("off", false)];

/// Parses a boolean in any spelling that Go accepts.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

pub(crate) fn seconds(text: &str) -> Option<Duration> {
    let number = text.strip_suffix('s').unwrap_or(text).parse().ok()?;
    Some(Duration::from_secs(number).min(Settings::NO_TIMEOUT))
}

/// Parses a size in bytes with nginx's suffixes.
pub(crate) fn size(text: &str) -> Option<u64> {
    let text = text.to_ascii_lowercase();
    let (number, unit) = match text.strip_suffix(['k', 'm', 'g']) {
        Some(number) if text.ends_with('k') => (number, 1 << 10),
        Some(number) if text.ends_with('m') => (number, 1 << 20),
        Some(number) => (number, 1 << 30),
        None => (text.as_str(), 1),
    };
    number.parse::<u64>().ok()?.checked_mul(unit)
}

/// The format that [`ranges`] accepts, for error messages.
pub(crate) const RANGES: &str = "a list of addresses and ranges, as in 10.0.0.0/8,192.0.2.1";

pub(crate) fn range(text: &str) -> Option<IpNet> {
    text.parse().ok().or(text.parse::<IpAddr>().ok().map(IpNet::from))
}

/// Parses the value of an annotation with source ranges.
pub fn ranges(text: &str) -> Option<Vec<IpNet>> {
    text.split(',').map(|entry| range(entry.trim())).collect()
}

/// A number with one of nginx's units of time.
pub(crate) fn time(word: &str) -> Option<Duration> {
    let (number, unit) = word.split_at(word.find(|letter: char| !letter.is_ascii_digit())?);
    let unit = match unit {
        "ms" => Duration::from_millis(1),
        "s" => Duration::from_secs(1),
        "m" => Duration::from_mins(1),
        "h" => Duration::from_hours(1),
        "d" => Duration::from_hours(24),
        "w" => Duration::from_hours(24 * 7),
        "M" => Duration::from_hours(24 * 30),
        "y" => Duration::from_hours(24 * 365),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

/// Splits a comma-separated list.
pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Returns the text if it is not empty and has only ASCII letters, digits and characters of
/// `others`.
pub(crate) fn made_of<'a>(text: &'a str, others: &str) -> Option<&'a str> {
    let is_valid = text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
    (is_valid && !text.is_empty()).then_some(text)
}

pub(crate) fn dns_name(text: &str) -> Option<&str> {
    made_of(text, "-.").filter(|name| name.len() <= 253 && !name.split('.').any(str::is_empty))
}

/// Returns the name in `NAME` or `NAMESPACE/NAME`, or `None` if the name is invalid or the
/// namespace is not `namespace`.
pub(crate) fn local_name<'a>(namespace: &str, text: &'a str) -> Option<&'a str> {
    let (named, name) = text.split_once('/').unwrap_or((namespace, text));
    dns_name(name).filter(|_| named == namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_suffixes_of_nginx() {
        for (text, expected) in [
            ("100", Some(100)),
            ("2K", Some(2048)),
            ("8m", Some(8 << 20)),
            ("1g", Some(1 << 30)),
            ("1t", None),
            ("", None),
            ("99999999999g", None),
        ] {
            assert_eq!(size(text), expected, "{text}");
        }
    }
}
