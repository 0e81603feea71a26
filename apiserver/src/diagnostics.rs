//! `/statusz` and `/flagz`: the versions, uptime and settings of this server.
//!
//! Both are text for people, unless the client asks for an object of `config.k8s.io` by its kind.

use http::{Response, StatusCode, header};
use kontiki_api::{GIT_VERSION, Status, meta};
use kontiki_json::{Value, json};

use crate::{
    request_context::RequestContext,
    response::{self, Body},
    server_state::ServerState,
    verbs::{negotiation, response_body},
};

const COMPONENT: &str = "apiserver";
const GROUP: &str = "config.k8s.io";
const VERSION: &str = "v1beta1";
const DEPRECATED_VERSION: &str = "v1alpha1";
const MEDIA_TYPES: [&str; 3] = ["application/json", "application/yaml", "text/plain"];
const PATHS: [&str; 6] = ["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/version"];

pub(crate) fn serve_status(
    state: &ServerState,
    context: &RequestContext,
) -> Result<Response<Body>, Status> {
    let started = meta::time(state.started);
    let uptime = context.now.duration_since(state.started).as_secs().max(0);
    let version = GIT_VERSION.trim_start_matches('v');
    let release = version.split('.').take(2).collect::<Vec<_>>().join(".");
    let text = format!(
        "Started: {started}\nUp: {} hr {:02} min {:02} sec\nBinary version: {version}\n\
         Emulation version: {release}\nPaths: {}\n",
        uptime / 3600,
        uptime / 60 % 60,
        uptime % 60,
        PATHS.join(" "),
    );
    let object = json!({
        "startTime": started,
        "uptimeSeconds": uptime,
        "goVersion": "none",
        "binaryVersion": version,
        "emulationVersion": release,
        "paths": PATHS,
    });
    respond(context, "Statusz", &text, object)
}

pub(crate) fn serve_flags(
    state: &ServerState,
    context: &RequestContext,
) -> Result<Response<Body>, Status> {
    let flags = &state.options.shown_flags;
    let text: String = flags.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    respond(context, "Flagz", &text, json!({"flags": flags}))
}

fn respond(
    context: &RequestContext,
    kind: &str,
    text: &str,
    mut object: Value,
) -> Result<Response<Body>, Status> {
    match negotiate(context.header(header::ACCEPT), kind) {
        None => Err(Status::not_acceptable(&MEDIA_TYPES)),
        Some(Format::Text) => {
            let page = kind.to_lowercase();
            let text = format!("{COMPONENT} {page}\nThe format of this text may change.\n\n{text}");
            Ok(response::text(StatusCode::OK, text))
        }
        Some(Format::Object { media_type, version }) => {
            if version == DEPRECATED_VERSION {
                let warning = format!("{GROUP}/{version} {kind} is deprecated; use {VERSION}");
                context.annotations.warn(warning);
            }
            object["kind"] = kind.into();
            object["apiVersion"] = format!("{GROUP}/{version}").into();
            object["metadata"] = json!({"name": COMPONENT});
            let format = negotiation::negotiate(media_type)?;
            response_body::encode(StatusCode::OK, object.to_string().into(), format)
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Format<'a> {
    Text,
    Object { media_type: &'a str, version: &'a str },
}

fn negotiate<'a>(accept: &'a str, kind: &str) -> Option<Format<'a>> {
    if accept.trim().is_empty() {
        return Some(Format::Text);
    }
    let mut ranges: Vec<&str> = accept.split(',').collect();
    ranges.sort_by_key(|range| {
        let quality = parameter(range, "q").map_or(1000, negotiation::thousandths);
        (std::cmp::Reverse(quality), range.contains('*'))
    });
    ranges.into_iter().find_map(|range| {
        let media_type = range.split(';').next()?.trim();
        match (media_type, ["g", "v", "as"].map(|name| parameter(range, name))) {
            ("text/plain" | "text/*" | "*/*", [None, None, None]) => Some(Format::Text),
            (
                "application/json" | "application/yaml" | "application/*" | "*/*",
                [Some(GROUP), Some(version @ (VERSION | DEPRECATED_VERSION)), Some(asked)],
            ) if asked == kind => Some(Format::Object { media_type, version }),
            _ => None,
        }
    })
}

fn parameter<'a>(range: &'a str, name: &str) -> Option<&'a str> {
    range.split(';').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_must_be_asked_for_by_group_version_and_kind() {
        let json = |version| Some(Format::Object { media_type: "application/json", version });
        for (accept, expected) in [
            ("", Some(Format::Text)),
            ("application/json, */*", Some(Format::Text)),
            ("application/json;v=foo;g=config.k8s.io;as=Statusz,text/plain", Some(Format::Text)),
            ("*/*,application/json;v=v1beta1;g=config.k8s.io;as=Statusz", json("v1beta1")),
            (
                "text/plain;q=0.5,application/json;v=v1alpha1;g=config.k8s.io;as=Statusz",
                json("v1alpha1"),
            ),
            ("application/json;v=v1beta1;g=config.k8s.io;as=Flagz", None),
            ("application/json;v=v1beta1;g=config.k8s.io", None),
            ("application/json", None),
            ("application/xml", None),
        ] {
            assert_eq!(negotiate(accept, "Statusz"), expected, "{accept}");
        }
    }
}
