//! Annotations about limits, retries, and the choice of a pod.

use kontiki_routing::action::{Affinity, Balance, Repeatable, Retry, Settings};

use crate::{reader::Reader, values};

const SECONDS: &str = "a number of seconds";

pub(crate) fn read(reader: &mut Reader<'_>) -> Settings {
    let default = Settings::default();
    let mut timeout = |name| {
        reader.parse(name, SECONDS, |text| values::seconds(text).filter(|time| !time.is_zero()))
    };
    Settings {
        connect_timeout: timeout("proxy-connect-timeout").unwrap_or(default.connect_timeout),
        read_timeout: timeout("proxy-read-timeout").unwrap_or(default.read_timeout),
        send_timeout: timeout("proxy-send-timeout"),
        body_max: reader
            .parse("proxy-body-size", "a size like 8m", values::size)
            .filter(|bytes| *bytes > 0),
        buffers_requests: buffers_requests(reader),
        retry: retry(reader),
        balance: affinity(reader).or_else(|| hash(reader)).unwrap_or_else(|| algorithm(reader)),
        close_connections: reader
            .choice("connection-proxy-header", &[("close", true), ("keep-alive", false)])
            == Some(true),
        response_rate: response_rate(reader),
        access_log: reader.flag("enable-access-log").unwrap_or(true),
        preserve_trailing_slash: reader.flag("preserve-trailing-slash").unwrap_or(true),
        ..default
    }
}

pub(crate) fn buffers_requests(reader: &mut Reader<'_>) -> bool {
    // Manifests that say `false` mean `off`.
    let switch = |text: &str| match text.to_ascii_lowercase().as_str() {
        "on" => Some(true),
        "off" => Some(false),
        _ => values::boolean(text),
    };
    reader.parse("proxy-request-buffering", "on or off", switch) != Some(false)
}

fn retry(reader: &mut Reader<'_>) -> Retry {
    let expected = "off or a list like \"error timeout http_503\"";
    let mut retry = reader.parse("proxy-next-upstream", expected, conditions).unwrap_or_default();
    if let Some(tries) = reader.number("proxy-next-upstream-tries").filter(|_| retry.attempts > 1) {
        retry.attempts = if tries == 0 { u32::MAX } else { tries };
    }
    let within = reader.parse("proxy-next-upstream-timeout", SECONDS, values::seconds);
    Retry { within: within.filter(|time| !time.is_zero()), ..retry }
}

fn conditions(text: &str) -> Option<Retry> {
    let repeatable = Repeatable::Idempotent;
    let mut retry = Retry { attempts: 3, on_error: false, repeatable, ..Retry::default() };
    for word in text.split_whitespace() {
        match word {
            "off" => retry.attempts = 1,
            "error" => retry.on_error = true,
            "timeout" => retry.on_timeout = true,
            "invalid_header" => retry.on_invalid_response = true,
            "non_idempotent" => retry.repeatable = Repeatable::All,
            _ => match word.strip_prefix("http_")?.parse().ok()? {
                status @ (403 | 404 | 429 | 500 | 502..=504) => retry.statuses.push(status),
                _ => return None,
            },
        }
    }
    Some(retry)
}

fn response_rate(reader: &mut Reader<'_>) -> Option<(u64, u64)> {
    let mut bytes = |name| u64::from(reader.number::<u32>(name).unwrap_or(0)) << 10;
    let after = bytes("limit-rate-after");
    let rate = bytes("limit-rate");
    (rate > 0).then_some((after, rate))
}

fn algorithm(reader: &mut Reader<'_>) -> Balance {
    let in_turns = reader.choice("load-balance", &[("round_robin", true), ("ewma", false)]);
    if in_turns == Some(true) { Balance::RoundRobin } else { Balance::LeastBusy }
}

fn hash(reader: &mut Reader<'_>) -> Option<Balance> {
    let key = reader.template("upstream-hash-by")?;
    let size = reader.number("upstream-hash-by-subset-size").filter(|size| *size > 0).unwrap_or(3);
    let subset = if reader.flag("upstream-hash-by-subset") == Some(true) { size } else { 1 };
    Some(Balance::Hash { key, subset })
}

/// Reads the session affinity. The cookie path is empty if each rule has to fill in its own path.
fn affinity(reader: &mut Reader<'_>) -> Option<Balance> {
    reader.choice("affinity", &[("cookie", ())])?;
    let mut part = |name, others| {
        let part = reader.parse(name, "valid in a cookie", |text| values::made_of(text, others));
        part.map(str::to_owned)
    };
    let modes = [("balanced", false), ("persistent", true)];
    let same_site = ["None", "Lax", "Strict"].map(|word| (word, word));
    Some(Balance::Cookie(Box::new(Affinity {
        name: part("session-cookie-name", "-._~").unwrap_or_else(|| "INGRESSCOOKIE".to_owned()),
        path: part("session-cookie-path", "-._~/%:@+=").unwrap_or_default(),
        domain: part("session-cookie-domain", "-."),
        persistent: reader.choice("affinity-mode", &modes) == Some(true),
        change_on_failure: reader.flag("session-cookie-change-on-failure") == Some(true),
        same_site: reader.choice("session-cookie-samesite", &same_site).map(str::to_owned),
        conditional_same_site_none: reader.flag("session-cookie-conditional-samesite-none")
            == Some(true),
        secure: reader.flag("session-cookie-secure") == Some(true),
        expires: reader.number("session-cookie-expires"),
        max_age: reader.number("session-cookie-max-age"),
    })))
}

/// Returns the load balancing for a rule, if it differs from that of the Ingress.
pub(crate) fn for_path(balance: &Balance, path: &str) -> Option<Balance> {
    let Balance::Cookie(cookie) = balance else { return None };
    if !cookie.path.is_empty() {
        return None;
    }
    // Browsers match cookie paths by whole segments, and do not support regular expressions.
    let is_plain =
        |element: &&str| element.is_empty() || values::made_of(element, "-._~%:@").is_some();
    let plain: Vec<&str> = path.split('/').skip(1).take_while(is_plain).collect();
    let path = format!("/{}", plain.join("/"));
    Some(Balance::Cookie(Box::new(Affinity { path, ..(**cookie).clone() })))
}
