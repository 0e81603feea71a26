//! Paths of objects and collections.

use std::borrow::Cow;

use kontiki_api::Object;

use crate::Error;

/// The path of a kind's collection; a namespace is ignored for cluster-scoped kinds.
pub fn collection<T: Object>(namespace: Option<&str>) -> String {
    let root = if T::GROUP.is_empty() {
        format!("/api/{}", T::VERSION)
    } else {
        format!("/apis/{}/{}", T::GROUP, T::VERSION)
    };
    match namespace {
        Some(namespace) if T::NAMESPACED => {
            format!("{root}/namespaces/{}/{}", segment(namespace), T::RESOURCE)
        }
        _ => format!("{root}/{}", T::RESOURCE),
    }
}

/// The path of an object, or of a subresource of it.
pub fn path<T: Object>(namespace: Option<&str>, name: &str, subresource: &str) -> String {
    let object = format!("{}/{}", collection::<T>(namespace), segment(name));
    if subresource.is_empty() { object } else { format!("{object}/{subresource}") }
}

/// The path of one object. An empty name would address the whole collection.
pub(super) fn object_path<T: Object>(
    namespace: &str,
    name: &str,
    subresource: &str,
) -> Result<String, Error> {
    if name.is_empty() {
        return Err(Error::InvalidRequest("resource name may not be empty".to_owned()));
    }
    Ok(path::<T>(Some(namespace), name, subresource))
}

/// Percent-encodes a query value (RFC 3986, section 2.3).
pub fn escape(value: &str) -> String {
    escape_but(value, b"-._~")
}

/// Percent-encodes a path segment (RFC 3986, section 3.3). The server validates the name.
pub fn segment(name: &str) -> Cow<'_, str> {
    const KEPT: &[u8] = b"-._~:@!$&'()*+,;=";
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || KEPT.contains(&byte);
    if name.bytes().all(plain) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(escape_but(name, KEPT))
}

/// Percent-encodes everything but letters, digits and the given bytes.
fn escape_but(value: &str, kept: &[u8]) -> String {
    let mut escaped = String::with_capacity(value.len());
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || kept.contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use kontiki_api::k8s_openapi::api::{apps::v1::Deployment, core::v1::Node};

    use super::*;

    #[test]
    fn paths_follow_group_and_scope() {
        assert_eq!(path::<Node>(Some("ignored"), "w1", "status"), "/api/v1/nodes/w1/status");
        assert_eq!(
            path::<Deployment>(Some("shop"), "web", ""),
            "/apis/apps/v1/namespaces/shop/deployments/web"
        );
        assert_eq!(collection::<Deployment>(None), "/apis/apps/v1/deployments");
    }

    #[test]
    fn names_are_percent_encoded_in_paths() {
        let path = path::<Node>(None, "Jürgen a/b", "");
        assert_eq!(path, "/api/v1/nodes/J%C3%BCrgen%20a%2Fb");
        assert!(path.parse::<http::Uri>().is_ok());
        assert_eq!(segment("system:node-reader"), "system:node-reader");
    }
}
