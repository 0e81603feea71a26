//! Targets without a server: decoders, patches, ownership, selectors, quantities, strategies.

use bytes::{Bytes, BytesMut};
use http::Method;
use kontiki_access::request_info::RequestInfo;
use kontiki_api::{
    Catalogue,
    fieldpath::{self, TypeRef},
    managed_fields::{self, FieldFilter, RequestScope},
    patch::{self, JsonPatch},
    quantity::Quantity,
    schema::{Schema, TypeId},
    selector::{FieldSelector, Selector},
    user::UserInfo,
    yaml,
};
use kontiki_apiserver::{
    storage::envelope,
    streams::{spdy, websocket},
    verbs::negotiation,
};
use kontiki_base::query::Query;
use kontiki_json::{Value, json};
use kontiki_raft::types::Revision;
use kontiki_resources::{
    kinds, protobuf,
    schema::{self, FieldValidation, GroupVersionKind},
    strategy::Context,
};

use super::{Target, generator::Generator};

pub(crate) const TARGETS: &[Target] = &[
    Target { name: "bodies", run: bodies },
    Target { name: "envelopes", run: envelopes },
    Target { name: "json-patches", run: json_patches },
    Target { name: "merge-patches", run: merge_patches },
    Target { name: "ownership", run: owners },
    Target { name: "protobuf", run: messages },
    Target { name: "quantities", run: quantities },
    Target { name: "requests", run: requests },
    Target { name: "selectors", run: selectors },
    Target { name: "strategies", run: strategies },
    Target { name: "streams", run: streams },
    Target { name: "yaml", run: yaml },
];

fn quantities(generator: &mut Generator) {
    let pieces =
        ["0", "1", "9", "12345678901234567890", ".", "-", "+", "e", "E", "m", "Ki", "Gi", "n", "u"];
    let text = generator.text_of(&pieces);
    if let Ok(canonical) = Quantity::canonical(&text) {
        let quantity = Quantity::parse(&text).expect("what has a canonical form can be read");
        let again = Quantity::parse(&canonical).expect("and so can the canonical form");
        assert_eq!(quantity.units(), again.units(), "{text} and {canonical}");
        assert_eq!(Quantity::canonical(&canonical).as_ref(), Ok(&canonical), "of {text}");
    }
}

fn selectors(generator: &mut Generator) {
    let pieces =
        ["a", "b", "x.y/z", "=", "==", "!=", "!", ",", " ", "in", "notin", "(", ")", "<", ">", "1"];
    let text = generator.text_of(&pieces);
    let labels = std::collections::BTreeMap::from([("a".to_owned(), "1".to_owned())]);
    if let Ok(selector) = Selector::parse(&text) {
        let _ = selector.matches(&labels);
    }
    let text = generator.text_of(&["metadata.name", "=", "!=", "==", ",", "a", "\\", "\\,", " "]);
    if let Ok(selector) = FieldSelector::parse(&text) {
        let _ = selector.matches(|_| Some("a".to_owned()));
    }
}

/// An object of some kind as JSON text, now and then damaged.
fn body_of(generator: &mut Generator, id: TypeId) -> Vec<u8> {
    let mut body = generator.object(id, 5).to_string().into_bytes();
    if generator.once_in(3) {
        generator.damage(&mut body);
    }
    body
}

fn validation(generator: &mut Generator) -> FieldValidation {
    *generator.pick(&[FieldValidation::Ignore, FieldValidation::Warn, FieldValidation::Strict])
}

fn bodies(generator: &mut Generator) {
    let (group, version, kind, id) = generator.kind();
    let expected = GroupVersionKind { group: &group, version: &version, kind: &kind };
    let body = body_of(generator, id);
    if let Ok(decoded) = schema::decode(expected, &body, validation(generator)) {
        let text = decoded.object.to_string();
        let again = schema::decode(expected, text.as_bytes(), FieldValidation::Strict);
        assert_eq!(again.expect("what conforms conforms").object, decoded.object);
    }
}

fn yaml(generator: &mut Generator) {
    let pieces = [
        "a: ", "b:\n  ", "- ", "\n", "  ", "&x ", "*x", "{", "}", "[", "]", "'", "\"", "|", ">",
        "#", "!!str ", "? ", ": ", "---\n", "0x1F", "~", "yes", "<<: *x", "\t", "1e3",
    ];
    let _ = yaml::first(&generator.text_of(&pieces));
    let (.., id) = generator.kind();
    let mut text = serde_json::to_vec_pretty(&generator.object(id, 4)).expect("JSON is YAML");
    generator.damage(&mut text);
    let _ = yaml::text(&text).and_then(|text| yaml::first(&text));
}

fn messages(generator: &mut Generator) {
    let field = |number: u8, bytes: &[u8]| -> Vec<u8> {
        let mut out = vec![number << 3 | 2];
        let mut length = bytes.len();
        while length >= 0x80 {
            out.push((length as u8) | 0x80);
            length >>= 7;
        }
        out.push(length as u8);
        out.extend_from_slice(bytes);
        out
    };
    let (group, version, kind, _) = generator.kind();
    let api_version = if group.is_empty() { version } else { format!("{group}/{version}") };
    let meta = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
    let mut raw = Vec::new();
    for _ in 0..generator.below(6) {
        let number = u8::try_from(1 + generator.below(15)).expect("small");
        let inner = if generator.once_in(2) {
            let text = generator.word();
            field(u8::try_from(1 + generator.below(15)).expect("small"), text.as_bytes())
        } else {
            generator.bytes(30)
        };
        raw.extend(field(number, &inner));
    }
    let mut message = [b"k8s\0".as_slice(), &field(1, &meta), &field(2, &raw)].concat();
    if generator.once_in(3) {
        generator.damage(&mut message);
    }
    let _ = protobuf::to_json(&message);
}

fn json_patches(generator: &mut Generator) {
    let (.., id) = generator.kind();
    let mut document = generator.object(id, 4);
    let mut operations = Vec::new();
    for _ in 0..generator.below(12) {
        let verb =
            *generator.pick(&["add", "remove", "replace", "move", "copy", "test", "nothing"]);
        let path = pointer(generator, &document);
        let from = pointer(generator, &document);
        operations
            .push(json!({"op": verb, "path": path, "from": from, "value": generator.json(2)}));
    }
    let mut text = Value::Array(operations).to_string().into_bytes();
    if generator.once_in(4) {
        generator.damage(&mut text);
    }
    if let Ok(patch) = JsonPatch::parse(&text) {
        let before = document.clone();
        if patch.apply(&mut document).is_err() {
            assert_eq!(document, before, "a patch that fails changes nothing");
        }
    }
}

/// A JSON pointer into a document, or to a missing value.
fn pointer(generator: &mut Generator, document: &Value) -> String {
    let (mut at, mut path) = (document, String::new());
    while !generator.once_in(4) {
        match at {
            Value::Object(map) if !map.is_empty() => {
                let (name, value) =
                    map.iter().nth(generator.below(map.len())).expect("one of them");
                path.push('/');
                path.push_str(&name.replace('~', "~0").replace('/', "~1"));
                at = value;
            }
            Value::Array(items) if !items.is_empty() => {
                let index = generator.below(items.len() + 1);
                path.push_str(&format!("/{index}"));
                at = items.get(index).unwrap_or(&Value::Null);
            }
            _ => break,
        }
    }
    if generator.once_in(6) {
        path.push_str(generator.one_of(&["/-", "/x", "/0", "/~2", "/99999999999999999999", "x"]));
    }
    path
}

fn merge_patches(generator: &mut Generator) {
    let (group, version, kind, id) = generator.kind();
    let document = generator.object(id, 4);
    let change = if generator.once_in(3) { generator.json(4) } else { generator.object(id, 4) };
    let mut merged = document.clone();
    patch::merge(&mut merged, &change);
    let mut twice = merged.clone();
    patch::merge(&mut twice, &change);
    assert_eq!(merged, twice, "a merge patch says what is to be");
    let mut strategic = document;
    if patch::strategic_merge(Schema::builtin(), id, &mut strategic, change.clone()).is_ok() {
        let expected = GroupVersionKind { group: &group, version: &version, kind: &kind };
        let _ = schema::conform_patched(expected, strategic, &change, &[], validation(generator));
    }
}

fn owners(generator: &mut Generator) {
    let (group, version, kind, id) = generator.kind();
    let expected = GroupVersionKind { group: &group, version: &version, kind: &kind };
    let conforming = |generator: &mut Generator| {
        let object = generator.object(id, 4);
        let decoded =
            schema::conform_patched(expected, object, &Value::Null, &[], FieldValidation::Ignore);
        decoded.ok().map(|decoded| decoded.object)
    };
    let (Some(live), Some(config)) = (conforming(generator), conforming(generator)) else { return };
    let schema = Schema::builtin();
    let place = TypeRef::root(schema, id);
    if fieldpath::validate(place, &live).is_ok() && fieldpath::validate(place, &config).is_ok() {
        let set = fieldpath::to_field_set(place, &live);
        let encoded = fieldpath::encode(&set);
        assert_eq!(fieldpath::decode(&encoded).as_ref(), Ok(&set), "{encoded}");
        let _ = fieldpath::remove_items(place, &live, &fieldpath::to_field_set(place, &config));
        let merged = fieldpath::merge(place, &live, &config);
        assert!(fieldpath::compare(place, &merged, &merged).is_empty());
    }
    let api_version = if group.is_empty() { version.clone() } else { format!("{group}/{version}") };
    let scope = RequestScope {
        schema,
        type_id: id,
        api_version: &api_version,
        kind: &kind,
        subresource: "",
        filter: FieldFilter::Exclude(&[&["status"]]),
        convert: &managed_fields::no_conversion,
    };
    let wanted = managed_fields::ApplyConfiguration {
        config: &config,
        manager: "fuzz",
        force: generator.once_in(2),
        now: jiff::Timestamp::UNIX_EPOCH,
    };
    let _ = managed_fields::apply(&scope, Some(&live), &wanted);
    let mut changed = config.clone();
    managed_fields::update(&scope, Some(&live), &mut changed, "fuzz", jiff::Timestamp::UNIX_EPOCH);
    let _ = fieldpath::decode(&generator.json(4));
}

/// Defaults and validation accept every object that conforms to its schema.
fn strategies(generator: &mut Generator) {
    let catalogue = Catalogue::builtin();
    let resource = generator.pick(catalogue.resources());
    let strategy = kinds::strategy(&resource.group, &resource.resource);
    let expected = GroupVersionKind {
        group: &resource.group,
        version: &resource.version,
        kind: &resource.kind,
    };
    let Some(id) = Schema::builtin().kind(&resource.group, &resource.version, &resource.kind)
    else {
        return;
    };
    let made = |generator: &mut Generator| {
        let body = generator.object(id, 7).to_string();
        let decoded = schema::decode(expected, body.as_bytes(), FieldValidation::Ignore).ok()?;
        let mut object = decoded.object;
        if !object["metadata"].is_object() {
            object["metadata"] = json!({"name": "a", "namespace": "default"});
        }
        Some(object)
    };
    let (Some(mut old), Some(mut new)) = (made(generator), made(generator)) else { return };
    let user = UserInfo::new("fuzz", &[]);
    let context = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user };
    strategy.set_defaults(&mut old);
    let once = old.clone();
    strategy.set_defaults(&mut old);
    assert_eq!(once, old, "defaults of {} are idempotent", resource.kind);
    strategy.prepare_for_create(&mut old, &context);
    let _ = strategy.validate(&old).aggregate();
    strategy.set_defaults(&mut new);
    let mut status = new.clone();
    strategy.prepare_for_update(&mut new, &old, &context);
    let _ = strategy.validate_update(&new, &old).aggregate();
    strategy.prepare_for_status_update(&mut status, &old, &context);
    let _ = strategy.validate_status_update(&status, &old).aggregate();
}

fn envelopes(generator: &mut Generator) {
    let (group, version, kind, id) = generator.kind();
    let mut object = generator.object(id, 4);
    object["apiVersion"] =
        if group.is_empty() { version.into() } else { format!("{group}/{version}").into() };
    object["kind"] = kind.into();
    object["metadata"] = json!({"name": "a", "labels": {"a": generator.word()}});
    let mut sealed = envelope::seal(&object);
    let opened = envelope::open(&Bytes::from(sealed.clone())).expect("what was sealed opens");
    let spliced: Value =
        serde_json::from_slice(&opened.with_revision(Revision(7))).expect("and is JSON");
    object["metadata"]["resourceVersion"] = "7".into();
    assert_eq!(spliced, object);
    generator.damage(&mut sealed);
    if let Ok(opened) = envelope::open(&Bytes::from(sealed)) {
        let _ = opened.with_revision(Revision(u64::MAX));
    }
}

fn requests(generator: &mut Generator) {
    let pieces = [
        "/",
        "api",
        "apis",
        "v1",
        "apps",
        "namespaces",
        "default",
        "pods",
        "a",
        "status",
        "watch",
        "proxy",
        "%2F",
        "%",
        "..",
        ":",
        "https:a:80",
        "?",
        "//",
    ];
    let path = format!("/{}", generator.text_of(&pieces));
    let raw =
        generator.text_of(&["watch", "=", "1", "&", "true", "limit", "%", "%41", "+", "pretty"]);
    let query = Query::parse(&raw);
    let method =
        generator.pick(&[Method::GET, Method::POST, Method::PATCH, Method::DELETE]).clone();
    let info = RequestInfo::parse(&method, &path, &query);
    let _ = (info.is_long_running(), info.group_resource().to_string(), info.scope());
    let header = generator.text_of(&[
        "application/json",
        ",",
        ";",
        "as=Table",
        "g=meta.k8s.io",
        "v=v1",
        "q=0.5",
        "*/*",
        " ",
        "=",
    ]);
    let _ = negotiation::negotiate(&header);
}

/// Frames in pieces of any size.
fn streams(generator: &mut Generator) {
    let mut frames = Vec::new();
    for _ in 0..generator.below(6) {
        match generator.below(4) {
            0 => frames
                .extend_from_slice(&spdy::data(generator.below(9) as u32, &generator.bytes(40))),
            1 => frames.extend_from_slice(&spdy::ping(generator.below(9) as u32)),
            2 => {
                // A client's frame, masked.
                let payload = generator.bytes(100);
                let opcode = *generator.pick(&[0u8, 1, 2, 8, 9, 10, 3]);
                let last = if generator.once_in(4) { 0 } else { 0x80 };
                frames.push(last | opcode);
                frames.push(0x80 | u8::try_from(payload.len()).expect("short"));
                frames.extend_from_slice(&[1, 2, 3, 4]);
                frames.extend(payload);
            }
            _ => frames.extend(generator.bytes(30)),
        }
    }
    let (mut first, mut second) = (websocket::Decoder::default(), spdy::Decoder::default());
    let (mut one, mut two) = (BytesMut::new(), BytesMut::new());
    let mut left = &frames[..];
    let (mut is_websocket, mut is_spdy) = (true, true);
    while !left.is_empty() {
        let (piece, rest) = left.split_at(1 + generator.below(left.len()));
        left = rest;
        one.extend_from_slice(piece);
        two.extend_from_slice(piece);
        while is_websocket {
            match first.next(&mut one) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => is_websocket = false,
            }
        }
        while is_spdy {
            match second.next(&mut two) {
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => is_spdy = false,
            }
        }
    }
}
