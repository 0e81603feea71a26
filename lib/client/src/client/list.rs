//! Decodes the response to a list request.

use kontiki_api::typed::DecodeError;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{Error, Unreadable};

/// One page of a list.
#[derive(Clone, Debug)]
pub struct List<T> {
    pub items: Vec<T>,
    /// Objects that could not be decoded. They do not make the list fail.
    pub unreadable: Vec<Unreadable>,
    pub revision: u64,
    /// The token of the next page, if there is one.
    pub continue_token: Option<String>,
}

#[derive(Deserialize)]
struct ListBody<'a> {
    #[serde(default)]
    metadata: ListMetadata,
    #[serde(borrow, default)]
    items: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    #[serde(default)]
    resource_version: String,
    #[serde(default, rename = "continue")]
    continue_token: String,
}

fn parse<'a, B: Deserialize<'a>>(kind: &'static str, json: &'a [u8]) -> Result<B, Error> {
    serde_json::from_slice(json)
        .map_err(|error| Error::Decode(DecodeError { kind, reason: error.to_string() }))
}

impl<T> List<T> {
    pub(crate) fn decode(
        json: &[u8],
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<List<T>, Error> {
        let body: ListBody<'_> = parse("list", json)?;
        let mut list = List {
            items: Vec::new(),
            unreadable: Vec::new(),
            revision: body.metadata.resource_version.parse().unwrap_or(0),
            continue_token: Some(body.metadata.continue_token).filter(|token| !token.is_empty()),
        };
        for item in body.items.unwrap_or_default() {
            list.add(item.get().as_bytes(), decode);
        }
        Ok(list)
    }

    pub(crate) fn add(&mut self, item: &[u8], decode: fn(&[u8]) -> Result<T, DecodeError>) {
        match decode(item) {
            Ok(object) => self.items.push(object),
            Err(error) => self.unreadable.push(Unreadable::new(item, &error)),
        }
    }
}

pub(super) fn revision(json: &[u8]) -> Result<Option<u64>, Error> {
    Ok(parse::<ListBody<'_>>("list", json)?.metadata.resource_version.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_with_the_private_key_of_the_parser_does_not_fail_the_list() {
        let json = br#"{"items":[{"attributes":{"$serde_json::private::RawValue":"x"}},{}]}"#;
        let list = List::decode(json, |item| Ok(item.len())).unwrap();
        assert_eq!(list.items.len(), 2);
    }
}
