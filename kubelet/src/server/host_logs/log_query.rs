//! Parses and validates the parameters of `/logs/?query=`. Pure.
//!
//! As in Kubernetes, a value that cannot be parsed gets the status 400, and a value or combination
//! that is not allowed gets 406.

use std::str::FromStr;

use http::StatusCode;
use jiff::Timestamp;
use kontiki_base::query::Query;

// These limits are those of Kubernetes.
const SERVICES_MAX: usize = 4;
const SERVICE_NAME_LENGTH_MAX: usize = 256;
const TAIL_LINES_MAX: i64 = 100_000;

pub(super) enum LogQuery {
    /// A path below `/var/log`.
    File(String),
    Services(ServiceQuery),
}

pub(super) struct ServiceQuery {
    pub(super) services: Vec<String>,
    pub(super) filters: Filters,
}

/// The parameters that select entries of the journal.
#[derive(Default, PartialEq)]
pub(super) struct Filters {
    since: Option<Timestamp>,
    until: Option<Timestamp>,
    tail_lines: Option<i64>,
    /// The current boot is 0, and the one before it is -1.
    boot: Option<i64>,
    pattern: Option<String>,
}

/// Returns `None` if the query string has no parameter of a log query.
pub(super) fn parse(raw: &str) -> Result<Option<LogQuery>, (StatusCode, String)> {
    let query = Query::parse(raw);
    let filters = Filters::parse(&query).map_err(|problem| (StatusCode::BAD_REQUEST, problem))?;
    let names: Vec<&str> = query.all("query").filter(|name| !name.trim().is_empty()).collect();
    if names.is_empty() && query.get("query").is_some() {
        let problem = "query is empty; name a service or a file";
        return Err((StatusCode::BAD_REQUEST, problem.to_owned()));
    }
    if names.is_empty() && filters.is_empty() {
        return Ok(None);
    }
    validate(&names, filters).map(Some).map_err(|problem| (StatusCode::NOT_ACCEPTABLE, problem))
}

fn validate(names: &[&str], filters: Filters) -> Result<LogQuery, String> {
    if let Some(&file) = names.iter().find(|name| name.contains(['/', '\\'])) {
        if names.len() > 1 || !filters.is_empty() {
            return Err(format!("query {file:?} names a file; remove all other parameters"));
        }
        return Ok(LogQuery::File(file.to_owned()));
    }
    if !(1..=SERVICES_MAX).contains(&names.len()) {
        return Err(format!("query names {} services; name 1 to {SERVICES_MAX}", names.len()));
    }
    if let Some(name) = names.iter().find(|name| !is_service_name(name)) {
        return Err(format!(
            "query {name:?} is not the name of a service; use up to {SERVICE_NAME_LENGTH_MAX} \
             letters, digits and characters of -_.:@"
        ));
    }
    filters.validate()?;
    let services = names.iter().copied().map(str::to_owned).collect();
    Ok(LogQuery::Services(ServiceQuery { services, filters }))
}

/// Wildcards are not allowed, because journalctl would expand them.
fn is_service_name(name: &str) -> bool {
    name.len() <= SERVICE_NAME_LENGTH_MAX
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte))
}

impl Filters {
    pub(super) fn is_empty(&self) -> bool {
        *self == Filters::default()
    }

    /// Returns the arguments for journalctl. Each value is joined to its flag, so that it cannot be
    /// taken for another flag.
    pub(super) fn arguments(&self) -> Vec<String> {
        // Without the zone, journalctl would read the time as the host's local time.
        const TIME_FORMAT: &str = "%Y-%m-%d %H:%M:%S UTC";
        let arguments = [
            self.since.map(|time| format!("--since={}", time.strftime(TIME_FORMAT))),
            self.until.map(|time| format!("--until={}", time.strftime(TIME_FORMAT))),
            self.tail_lines.map(|lines| format!("--lines={lines}")),
            self.boot.map(|boot| format!("--boot={boot}")),
            self.pattern.as_ref().map(|pattern| format!("--grep={pattern}")),
        ];
        arguments.into_iter().flatten().collect()
    }

    fn parse(query: &Query) -> Result<Filters, String> {
        const TIME: &str = "a time such as 2026-01-31T08:00:00Z";
        Ok(Filters {
            since: parameter(query, "sinceTime", TIME)?,
            until: parameter(query, "untilTime", TIME)?,
            tail_lines: parameter(query, "tailLines", "a whole number")?,
            boot: parameter(query, "boot", "a whole number")?,
            pattern: query.non_empty("pattern").map(str::to_owned),
        })
    }

    fn validate(&self) -> Result<(), String> {
        if let Some((since, until)) = self.since.zip(self.until)
            && since > until
        {
            return Err(format!("untilTime {until} must not be before sinceTime {since}"));
        }
        if let Some(lines) = self.tail_lines
            && !(0..=TAIL_LINES_MAX).contains(&lines)
        {
            return Err(format!("tailLines must be from 0 to {TAIL_LINES_MAX}, not {lines}"));
        }
        if let Some(boot) = self.boot
            && boot > 0
        {
            return Err(format!(
                "boot must be 0 for this boot or less for earlier ones, not {boot}"
            ));
        }
        if let Some(pattern) = &self.pattern
            && let Err(error) = regex_syntax::ast::parse::Parser::new().parse(pattern)
        {
            let reason = error.kind();
            return Err(format!("pattern must be a regular expression, not {pattern:?}: {reason}"));
        }
        Ok(())
    }
}

fn parameter<T: FromStr>(query: &Query, name: &str, expected: &str) -> Result<Option<T>, String> {
    let Some(value) = query.non_empty(name) else { return Ok(None) };
    value.parse().map(Some).map_err(|_| format!("{name} must be {expected}, not {value:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(raw: &str) -> String {
        match parse(raw) {
            Ok(None) => "no query".to_owned(),
            Ok(Some(LogQuery::File(file))) => format!("file {file}"),
            Ok(Some(LogQuery::Services(query))) => {
                [query.services, query.filters.arguments()].concat().join(" ")
            }
            Err((status, _)) => status.as_str().to_owned(),
        }
    }

    #[test]
    fn parameters_become_arguments() {
        for (raw, expected) in [
            ("unknown=true&sinceTime=", "no query"),
            ("query=/test1.log", "file /test1.log"),
            ("query=a.b&query=a_b&query=a@b&query=a:b&query=+", "a.b a_b a@b a:b"),
            ("query=foo&sinceTime=2019-12-04T02:00:00Z", "foo --since=2019-12-04 02:00:00 UTC"),
            ("query=a&untilTime=2019-12-04T02:00:00-01:00", "a --until=2019-12-04 03:00:00 UTC"),
            ("query=foo&tailLines=100000&boot=-23", "foo --lines=100000 --boot=-23"),
            ("query=foo&pattern=--all", "foo --grep=--all"),
        ] {
            assert_eq!(outcome(raw), expected, "{raw}");
        }
    }

    #[test]
    fn refusals_have_the_status_of_kubernetes() {
        for (raw, expected) in [
            ("query", "400"),
            ("query=+++&query=++++", "400"),
            ("sinceTime=2019-12-04+02:00:00", "400"),
            ("untilTime=2019-12-04+02", "400"),
            ("tailLines=foo", "400"),
            ("boot=+", "400"),
            ("tailLines=100", "406"),
            ("query=svc%0A", "406"),
            ("query=*", "406"),
            ("query=a&query=b&query=c&query=d&query=e", "406"),
            ("query=svc1&query=/test1.log", "406"),
            ("query=/test1.log&query=/test2.log", "406"),
            ("query=/test1.log&pattern=foo", "406"),
            ("query=svc1&pattern=foo%5C", "406"),
            ("query=svc1&boot=1", "406"),
            ("query=svc1&tailLines=-1", "406"),
            ("query=svc1&tailLines=100001", "406"),
            ("query=svc1&sinceTime=2023-02-04T02:00:00Z&untilTime=2023-01-04T02:00:00Z", "406"),
        ] {
            assert_eq!(outcome(raw), expected, "{raw}");
        }
        assert_eq!(outcome(&format!("query={}", "svc1".repeat(100))), "406");
    }
}
