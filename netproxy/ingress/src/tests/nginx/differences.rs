//! The accepted differences from nginx. Each has a row in the manual, and none lets a request
//! bypass an access rule.

use std::{collections::BTreeMap, net::IpAddr};

use super::requests::Generated;

const INVALID: &str = "invalid requests";
const UNUSUAL: &str = "unusual but clear requests";
const NO_RULE: &str = "a path that its host has no rule for";
const TOO_LARGE: &str = "too large a body for a denied path";
const ELEMENTS: &str = "the `ImplementationSpecific` path `/app`";
const UNREADABLE: &str = "an entry of `X-Forwarded-For` that is no address";
const CHAIN: &str = "`X-Forwarded-For` for pods";
const UNDERSCORES: &str = "header names with `_`";
const TIDIED: &str = "`#` or `<` in a URL, several `Cookie` headers";

#[derive(Debug, PartialEq)]
pub(super) enum Outcome {
    Answered(u16),
    Reached(Seen),
}

#[derive(Debug, PartialEq)]
pub(super) struct Seen {
    pub(super) pod: String,
    pub(super) body: String,
    pub(super) request_line: String,
    pub(super) headers: BTreeMap<String, Vec<String>>,
}

/// Returns the manual's topics that explain how `ours` differs from `nginx`, or nginx's outcome if
/// the difference is unexplained.
pub(super) fn explain(
    request: &Generated,
    ours: &Outcome,
    nginx: impl Fn(&Generated) -> Outcome,
) -> Result<Vec<&'static str>, Box<Outcome>> {
    let theirs = nginx(request);
    if *ours == theirs {
        return Ok(Vec::new());
    }
    let is_refusal =
        |outcome: &Outcome| matches!(outcome, Outcome::Answered(400 | 405 | 413 | 501));
    if is_refusal(ours) && (is_refusal(&theirs) || is_invalid(request)) {
        return Ok(vec![INVALID]);
    }
    // nginx is asked again with the request as this proxy interprets it, because the access rules
    // have to hold for that interpretation.
    let understood = understood(request);
    let is_same = understood.to_string() == request.to_string();
    let theirs = if is_same { theirs } else { nginx(&understood) };
    let mut subjects = compare(&understood, ours, &theirs).ok_or(theirs)?;
    subjects.extend((!is_same).then_some(UNUSUAL));
    Ok(subjects)
}

/// Returns the host that a request is for, and its path and query.
fn parts(request: &Generated) -> (&str, &str) {
    match request.target.strip_prefix("http://") {
        Some(rest) => rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len())),
        None => (&request.host, &request.target),
    }
}

/// Returns whether the request contains something that nginx may tolerate, although HTTP forbids it
/// or pods misread it.
fn is_invalid(request: &Generated) -> bool {
    let (host, target) = parts(request);
    let (name, port) = host.split_once(':').filter(|_| host != "[::1]").unwrap_or((host, ""));
    let is_odd_host = name.starts_with('.')
        || name.contains(|character: char| {
            !character.is_ascii_alphanumeric() && !"-._".contains(character)
        })
        || port.contains(|character: char| !character.is_ascii_digit());
    let has = |name: &str| !request.values(name).is_empty();
    let has_bad_chunk = request.body.contains("!!") || request.body.starts_with("0x");
    let has_bad_header = request.headers.iter().any(|(name, _)| name.ends_with(' '));
    let is_bad_http2 = ["te", "upgrade", "connection", "transfer-encoding"].into_iter().any(has)
        || request.values("content-length") == ["9999999"]
        || target.contains(['"', '<', '`', '\u{e9}'])
        || request.values("x-other").iter().any(|value| value.contains('\n'));
    let path = target.split(['?', '#']).next().unwrap_or_default();
    is_odd_host
        || path.ends_with("%0a")
        || target.contains(' ')
        || target.starts_with('?')
        || has_bad_chunk
        || has_bad_header
        || request.is_http2 && is_bad_http2
}

fn understood(request: &Generated) -> Generated {
    let mut request = request.clone();
    if request.method == "get" {
        request.method = "GTE";
    }
    let has_url = request.target.starts_with("http://");
    let is_chunked = !request.values("transfer-encoding").is_empty();
    request.headers.retain(|(name, _)| match *name {
        "host" => !has_url && !request.is_http2,
        "content-length" => !is_chunked,
        _ => true,
    });
    if request.values("content-length") == ["5", "5"] {
        request.headers.pop();
    }
    for (_, line) in request.headers.iter_mut().filter(|header| header.0 == "x-forwarded-for") {
        let with_port = line.replace("::9]", "::9]:80").replace("]:80:", "]:");
        with_port.trim_matches([',', ' ']).clone_into(line);
    }
    request.headers.retain(|(_, value)| !value.is_empty());
    if request.is_http2 && request.target.starts_with('#') {
        request.target.insert(0, '/');
    }
    // In HTTP/2 a fragment is cut off unread, whereas nginx refuses control characters in it.
    if request.is_http2
        && let Some(fragment) = request.target.find('#')
    {
        request.target.truncate(fragment);
    }
    if has_url {
        // nginx accepts fewer characters in the host of a URL than in the `Host` header.
        let (host, target) = parts(&request);
        let slash = if target.starts_with('/') { "" } else { "/" };
        let target = format!("{slash}{target}");
        request.host = host.to_owned();
        request.target = target;
    }
    request
}

fn has_unreadable_hop(request: &Generated) -> bool {
    let is_readable = |entry: &str| {
        let address =
            ["51234", "80"].iter().find_map(|port| entry.strip_suffix(&format!(":{port}")));
        let address = address.unwrap_or(entry).trim_matches(['[', ']']);
        entry.is_empty() || address.parse::<IpAddr>().is_ok_and(|ip| !ip.is_unspecified())
    };
    let lines = request.values("x-forwarded-for");
    request.is_trusted && !lines.iter().flat_map(|line| line.split([',', ' '])).all(is_readable)
}

fn compare(request: &Generated, ours: &Outcome, theirs: &Outcome) -> Option<Vec<&'static str>> {
    let has_bad_password = request.values("authorization") == ["Basic YWxpY2U6c2VjcmV0AA=="];
    let subject = match (ours, theirs) {
        _ if ours == theirs => return Some(Vec::new()),
        (Outcome::Reached(ours), Outcome::Reached(theirs))
            if ours.pod == "tied" && theirs.pod.starts_with("older-") =>
        {
            ELEMENTS
        }
        (Outcome::Reached(ours), Outcome::Reached(theirs)) => {
            return compare_seen(request, ours, theirs);
        }
        (Outcome::Reached(ours), Outcome::Answered(301 | 404)) if ours.pod == "default" => NO_RULE,
        (Outcome::Answered(403), Outcome::Answered(413)) => TOO_LARGE,
        (Outcome::Answered(401 | 403), _) if has_unreadable_hop(request) => UNREADABLE,
        (Outcome::Answered(401), _) if has_bad_password => INVALID,
        _ => return None,
    };
    Some(vec![subject])
}

/// Removes the fragment, and escapes characters that are invalid in a URL.
fn tidied(target: &str) -> String {
    let escape = |character: char| match character.is_ascii() && !"\"<`".contains(character) {
        true => character.to_string(),
        false => format!("%{:02X}", u32::from(character)),
    };
    target.chars().take_while(|character| *character != '#').map(escape).collect()
}

fn compare_seen(request: &Generated, ours: &Seen, theirs: &Seen) -> Option<Vec<&'static str>> {
    let mut subjects = Vec::new();
    let target = |seen: &Seen| seen.request_line.split(' ').nth(1).map(str::to_owned);
    let our_target = target(ours)?;
    let their_target = target(theirs)?;
    let is_same_method = ours.request_line.replace("get ", "GTE ").starts_with(request.method);
    let is_same_target = tidied(&our_target) == tidied(&their_target);
    if ours.pod != theirs.pod || ours.body != theirs.body || !is_same_method || !is_same_target {
        return None;
    }
    subjects.extend((our_target != their_target).then_some(TIDIED));
    let options = request.values("connection").join(", ");
    let is_hop_by_hop = |name: &str| options.split(", ").any(|option| option == name);
    for name in ours.headers.keys().chain(theirs.headers.keys()) {
        let [here, there] = [ours, theirs].map(|seen| Some(seen.headers.get(name)?.join("; ")));
        let there = there.map(|value| value.replace("::ffff:", ""));
        let is_unknown = here.as_ref().is_some_and(|value| value.starts_with("0.0.0.0"));
        let client = here.as_ref().and_then(|chain| chain.split(',').next());
        subjects.push(match name.as_str() {
            _ if ours.headers.get(name) == theirs.headers.get(name) => continue,
            "x-real-ip" | "x-forwarded-for" if is_unknown && has_unreadable_hop(request) => {
                UNREADABLE
            }
            "x-real-ip" | "x-forwarded-for" if client == there.as_deref() => CHAIN,
            "cookie" if here == there => TIDIED,
            "remote-user" if here.is_none() && ours.pod != "sso" && is_hop_by_hop(name) => TIDIED,
            "x_other" | "remote_user" if ours.pod != "sso" => UNDERSCORES,
            _ => return None,
        });
    }
    Some(subjects)
}
