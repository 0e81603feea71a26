//! The bearer token of a request: from the `Authorization` header or, for browsers, which cannot
//! set it for a WebSocket, from the offered subprotocols.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderValue, header};
use kontiki_api::Status;

use crate::upgrade::is_websocket;

/// The prefix of a subprotocol that contains a token.
const PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// The bearer token, if there is one.
///
/// # Errors
/// 401 if the subprotocols contain several tokens, an invalid one, or nothing but a token.
pub fn token(headers: &HeaderMap) -> Result<Option<Cow<'_, str>>, Status> {
    if let Some(token) = authorization(headers) {
        return Ok(Some(token.into()));
    }
    if !is_websocket(headers) {
        return Ok(None);
    }
    let (tokens, others): (Vec<&str>, Vec<&str>) =
        protocols(headers).partition(|protocol| protocol.starts_with(PROTOCOL_PREFIX));
    match tokens.as_slice() {
        [] => Ok(None),
        // The server must select a subprotocol, which must not be the token.
        [token] if !others.is_empty() => {
            let encoded = token.strip_prefix(PROTOCOL_PREFIX).unwrap_or_default();
            let decoded = URL_SAFE_NO_PAD.decode(encoded).ok();
            let token = decoded.and_then(|token| String::from_utf8(token).ok());
            token.map(|token| Some(token.into())).ok_or_else(Status::unauthorized)
        }
        _ => Err(Status::unauthorized()),
    }
}

/// Removes tokens from the subprotocols, so that they are not forwarded to backends.
pub fn remove_from_subprotocols(headers: &mut HeaderMap) {
    if !protocols(headers).any(|protocol| protocol.starts_with(PROTOCOL_PREFIX)) {
        return;
    }
    let others: Vec<&str> =
        protocols(headers).filter(|protocol| !protocol.starts_with(PROTOCOL_PREFIX)).collect();
    match HeaderValue::from_bytes(others.join(",").as_bytes()) {
        Ok(others) => drop(headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others)),
        Err(_) => drop(headers.remove(header::SEC_WEBSOCKET_PROTOCOL)),
    }
}

fn authorization(headers: &HeaderMap) -> Option<&str> {
    let header = headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim();
    let (scheme, token) = header.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    values.filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(',')).map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn tokens_are_read_from_the_authorization_header_or_subprotocols() {
        let websocket = |protocols: &str| {
            headers(&[
                ("connection", "Upgrade"),
                ("upgrade", "websocket"),
                ("sec-websocket-protocol", protocols),
            ])
        };
        let encoded = format!("{PROTOCOL_PREFIX}{}", URL_SAFE_NO_PAD.encode("secret"));
        let both = format!("v5.channel.k8s.io, {encoded}");
        for (headers, expected) in [
            (headers(&[]), Ok(None)),
            (headers(&[("authorization", "bearer  secret ")]), Ok(Some("secret"))),
            (headers(&[("authorization", "Basic secret")]), Ok(None)),
            (headers(&[("sec-websocket-protocol", &both)]), Ok(None)),
            (websocket("v5.channel.k8s.io"), Ok(None)),
            (websocket(&both), Ok(Some("secret"))),
            (websocket(&encoded), Err(401)),
            (websocket(&format!("{both},{encoded}")), Err(401)),
            (websocket(&format!("{both}!")), Err(401)),
        ] {
            let found = token(&headers).map_err(|status| status.code);
            assert_eq!(found.as_ref().map(Option::as_deref), expected.as_ref().copied());
        }
        let mut forwarded = websocket(&both);
        remove_from_subprotocols(&mut forwarded);
        assert_eq!(forwarded["sec-websocket-protocol"], "v5.channel.k8s.io");
    }
}
