//! URLs, read as Go reads them.

/// A URL and its parts.
#[derive(Debug)]
pub struct Url {
    pub(crate) text: String,
    pub(crate) scheme: String,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) query: String,
}

impl Url {
    /// Parses an absolute URL or path.
    pub(crate) fn parse(text: &str) -> Result<Url, String> {
        let failed = |problem: &str| format!("parse {text:?}: {problem}");
        if text.contains(|c: char| c.is_ascii_control()) {
            return Err(failed("net/url: invalid control character in URL"));
        }
        if text.is_empty() {
            return Err(failed("empty url"));
        }
        let (scheme, rest) = scheme(text).map_err(failed)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let scheme = scheme.to_ascii_lowercase();
        if !rest.starts_with('/') {
            if scheme.is_empty() && rest != "*" {
                return Err(failed("invalid URI for request"));
            }
            // What follows the scheme is opaque.
            let (text, query) = (text.to_owned(), query.to_owned());
            return Ok(Url { text, scheme, host: String::new(), path: String::new(), query });
        }
        let authority = rest.strip_prefix("//").filter(|_| !scheme.is_empty());
        let (host, path) = match authority {
            None => ("", rest),
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        };
        let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
        check_host(host).map_err(|problem| failed(&problem))?;
        if decode(path, false).is_none() {
            return Err(failed(&format!("invalid URL escape {:?}", bad_escape(path))));
        }
        // A fragment is part of the text and not of the query.
        let query = query.split_once('#').map_or(query, |(query, _)| query);
        let path = path.split_once('#').map_or(path, |(path, _)| path);
        Ok(Url {
            text: text.to_owned(),
            scheme,
            host: host.to_owned(),
            path: encode(path),
            query: query.to_owned(),
        })
    }

    pub(crate) fn hostname(&self) -> &str {
        let host = self.host.strip_suffix(self.port()).unwrap_or(&self.host);
        let host = host.strip_suffix(':').filter(|_| self.host != host).unwrap_or(host);
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    pub(crate) fn port(&self) -> &str {
        match self.host.rsplit_once(':') {
            Some((_, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => port,
            _ => "",
        }
    }
}

fn scheme(text: &str) -> Result<(&str, &str), &'static str> {
    for (index, character) in text.char_indices() {
        match character {
            'a'..='z' | 'A'..='Z' => {}
            '0'..='9' | '+' | '-' | '.' if index > 0 => {}
            ':' if index == 0 => return Err("missing protocol scheme"),
            ':' => return Ok((&text[..index], &text[index + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

fn check_host(host: &str) -> Result<(), String> {
    let after = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').ok_or("missing ']' in host")?.1,
        None => host.rfind(':').map_or("", |colon| &host[colon..]),
    };
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    if !after.is_empty() && !after.strip_prefix(':').is_some_and(is_port) {
        return Err(format!("invalid port {after:?} after host"));
    }
    match host.chars().find(|c| c.is_ascii() && " \"<>\\^`{|}".contains(*c)) {
        Some(character) => {
            Err(format!("invalid character {:?} in host name", character.to_string()))
        }
        None => Ok(()),
    }
}

fn bad_escape(path: &str) -> &str {
    let escapes = path.match_indices('%').map(|(start, _)| {
        let end = (start + 3).min(path.len());
        path.get(start..end).unwrap_or("%")
    });
    let mut bad = escapes.filter(|escape| decode(escape, false).is_none());
    bad.next().unwrap_or("%")
}

/// Replaces `%41` and, in queries, `+`. `None` if an escape is malformed.
pub(crate) fn decode(text: &str, is_query: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match byte {
            b'%' => {
                let digits = tail.get(..2).filter(|pair| pair.iter().all(u8::is_ascii_hexdigit))?;
                let digits = std::str::from_utf8(digits).ok()?;
                bytes.push(u8::from_str_radix(digits, 16).ok()?);
                rest = &tail[2..];
            }
            b'+' if is_query => bytes.push(b' '),
            other => bytes.push(*other),
        }
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Escapes what may not stand in a path; what is escaped already stays so.
fn encode(path: &str) -> String {
    let mut encoded = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@%!'()*[]".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}
