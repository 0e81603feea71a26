//! Content negotiation by the `Accept` header.
//!
//! Objects are stored as JSON, so JSON is sent unless the client accepts only protobuf or gives it
//! a higher quality (`q`).

use std::cmp::Reverse;

use kontiki_api::Status;
use kontiki_resources::protobuf::MEDIA_TYPE as PROTOBUF;

/// API version of tables and partial objects.
const META: &str = "meta.k8s.io/v1";
/// The older version, equal but for its name.
const META_BETA: &str = "meta.k8s.io/v1beta1";
/// Media types of responses.
const OFFERED: [&str; 3] = ["application/json", "application/yaml", PROTOBUF];
/// Media types of watches.
const OFFERED_STREAMS: [&str; 2] =
    ["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];

/// The shape of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The object or list itself.
    Object,
    /// A table with printed columns.
    Table,
    /// `PartialObjectMetadata`.
    Metadata,
}

/// The encoding of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Json,
    Yaml,
    Protobuf,
}

/// A negotiated response format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NegotiatedFormat {
    pub form: Form,
    pub encoding: Encoding,
    /// API version of the shapes other than the object's own.
    pub meta: &'static str,
}

impl NegotiatedFormat {
    /// The object as JSON, as it is stored.
    const PLAIN: NegotiatedFormat =
        NegotiatedFormat { form: Form::Object, encoding: Encoding::Json, meta: META };
}

/// The format for an `Accept` header. Without the header everything is acceptable.
pub fn negotiate(header: &str) -> Result<NegotiatedFormat, Status> {
    find(header, |_| true).ok_or_else(|| Status::not_acceptable(&OFFERED))
}

/// The same for a watch, which cannot be YAML.
pub fn negotiate_stream(header: &str) -> Result<NegotiatedFormat, Status> {
    let found = find(header, |format| format.encoding != Encoding::Yaml);
    found.ok_or_else(|| Status::not_acceptable(&OFFERED_STREAMS))
}

/// The same for objects that are not stored, such as reviews, which have no table.
pub fn negotiate_object(header: &str) -> Result<NegotiatedFormat, Status> {
    let found = find(header, |format| format.form != Form::Table);
    found.ok_or_else(|| Status::not_acceptable(&OFFERED))
}

/// Whether the client gets protobuf.
pub fn prefers_protobuf(header: &str) -> bool {
    header.contains(PROTOBUF)
        && find(header, |_| true).is_some_and(|format| format.encoding == Encoding::Protobuf)
}

/// The header without protobuf, for kinds that have no message; 406 if nothing else is acceptable.
pub fn without_protobuf(header: &str) -> Result<String, Status> {
    let is_other = |offer: &&str| offer.split(';').next().map(str::trim) != Some(PROTOBUF);
    let rest = header.split(',').filter(is_other).collect::<Vec<_>>().join(",");
    let left = !rest.trim().is_empty() && find(&rest, |_| true).is_some();
    left.then_some(rest).ok_or_else(|| Status::not_acceptable(&OFFERED[..2]))
}

fn find(header: &str, serves: fn(NegotiatedFormat) -> bool) -> Option<NegotiatedFormat> {
    if header.trim().is_empty() {
        return Some(NegotiatedFormat::PLAIN);
    }
    let can_be = |offer: &MediaRange| {
        // Tables have no protobuf message.
        let is_message = offer.format.form != Form::Table;
        serves(offer.format) && (is_message || offer.format.encoding != Encoding::Protobuf)
    };
    let mut offers: Vec<MediaRange> = header.split(',').filter_map(read).filter(can_be).collect();
    // By quality, named media types before wildcards, then in the order of the header.
    offers.sort_by_key(|offer| (Reverse(offer.quality), offer.is_wildcard));
    let best = offers.first()?.quality;
    let mut liked = offers.iter().take_while(|offer| offer.quality == best);
    let other = liked.find(|offer| offer.format.encoding != Encoding::Protobuf);
    Some(other.unwrap_or(&offers[0]).format)
}

/// One media range of the header.
struct MediaRange {
    format: NegotiatedFormat,
    /// The quality `q` in thousandths.
    quality: u16,
    is_wildcard: bool,
}

/// Parses a media range; `None` if it cannot be served.
fn read(offer: &str) -> Option<MediaRange> {
    let mut parts = offer.split(';').map(str::trim);
    let media_type = parts.next().unwrap_or_default();
    let encoding = match media_type {
        "application/json" | "*/*" | "application/*" => Encoding::Json,
        "application/yaml" => Encoding::Yaml,
        PROTOBUF => Encoding::Protobuf,
        _ => return None,
    };
    let parameters: Vec<(&str, &str)> =
        parts.filter_map(|parameter| parameter.split_once('=')).collect();
    let value = |name: &str| parameters.iter().find(|(key, _)| *key == name).map(|(_, v)| *v);
    let meta = if value("v") == Some("v1beta1") { META_BETA } else { META };
    let form = match value("as") {
        None => Form::Object,
        Some(_) if value("g") != Some("meta.k8s.io") => return None,
        Some(_) if !matches!(value("v"), Some("v1" | "v1beta1")) => return None,
        Some("Table") => Form::Table,
        Some("PartialObjectMetadata" | "PartialObjectMetadataList") => Form::Metadata,
        Some(_) => return None,
    };
    let quality = value("q").map_or(1000, thousandths);
    let format = NegotiatedFormat { form, encoding, meta };
    Some(MediaRange { format, quality, is_wildcard: media_type.ends_with('*') })
}

/// Parses a quality; an invalid one is 0, as upstream.
pub(crate) fn thousandths(quality: &str) -> u16 {
    let number = quality.parse::<f64>().unwrap_or(0.0).clamp(0.0, 1.0);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is between 0 and 1000"
    )]
    let thousandths = (number * 1000.0) as u16;
    thousandths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negotiation_prefers_json_to_protobuf() {
        let form =
            |header: &str| negotiate(header).map(|format| (format.form, format.encoding)).ok();
        assert_eq!(form(""), Some((Form::Object, Encoding::Json)));
        assert_eq!(form("application/yaml"), Some((Form::Object, Encoding::Yaml)));
        assert_eq!(
            form("application/json;as=Table;v=v1;g=meta.k8s.io,application/json"),
            Some((Form::Table, Encoding::Json))
        );
        assert_eq!(
            form("application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"),
            Some((Form::Metadata, Encoding::Json))
        );
        assert_eq!(
            form("application/vnd.kubernetes.protobuf, application/json"),
            Some((Form::Object, Encoding::Json))
        );
        let protobuf = "application/vnd.kubernetes.protobuf";
        assert_eq!(form(protobuf), Some((Form::Object, Encoding::Protobuf)));
        assert_eq!(
            form(&format!(
                "{protobuf};as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json;\
                 as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json"
            )),
            Some((Form::Metadata, Encoding::Json))
        );
        assert_eq!(form(&format!("{protobuf};as=Table;g=meta.k8s.io;v=v1")), None);
        let encoding = |header: &str| form(header).map(|(_, encoding)| encoding);
        let liked = format!("application/json;q=0.5,{protobuf}");
        assert_eq!(encoding(&liked), Some(Encoding::Protobuf));
        assert_eq!(encoding(&format!("{protobuf};q=0.9,*/*;q=0.9")), Some(Encoding::Json));
        assert_eq!(encoding("application/json;q=0.8,application/yaml"), Some(Encoding::Yaml));
        assert_eq!(encoding("*/*,application/yaml"), Some(Encoding::Yaml));
        assert_eq!(encoding("application/yaml;q=x,application/json;q=0.1"), Some(Encoding::Json));
        assert_eq!(without_protobuf(&liked).as_deref(), Ok("application/json;q=0.5"));
        assert!(without_protobuf(protobuf).is_err());
        assert_eq!(form("text/html"), None);
        assert_eq!(form("application/cbor"), None);
    }

    #[test]
    fn reviews_have_no_table() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        let refused = negotiate_object(table).unwrap_err();
        assert_eq!(
            (refused.code, refused.message.as_str()),
            (
                406,
                "only the following media types are accepted: application/json, \
                 application/yaml, application/vnd.kubernetes.protobuf"
            )
        );
        let format = negotiate_object(&format!("{table},application/json")).unwrap();
        assert_eq!(format.form, Form::Object);
    }

    #[test]
    fn tables_have_the_requested_version() {
        let meta = |version: &str| {
            let accept = format!("application/json;as=Table;v={version};g=meta.k8s.io");
            negotiate(&accept).map(|format| format.meta).ok()
        };
        assert_eq!(meta("v1"), Some("meta.k8s.io/v1"));
        assert_eq!(meta("v1beta1"), Some("meta.k8s.io/v1beta1"));
        assert_eq!(meta("v2"), None);
    }

    #[test]
    fn watch_as_yaml_is_not_acceptable() {
        let refused = negotiate_stream("application/yaml").unwrap_err();
        assert_eq!(
            refused.message,
            "only the following media types are accepted: application/json;stream=watch, \
             application/vnd.kubernetes.protobuf;stream=watch"
        );
        let format = negotiate_stream("application/vnd.kubernetes.protobuf;stream=watch").unwrap();
        assert_eq!(format.encoding, Encoding::Protobuf);
    }
}
