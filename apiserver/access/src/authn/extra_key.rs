//! The keys of a user's extra attributes.

use kontiki_api::names;

/// Returns whether a key is a domain and a path in lowercase, such as `example.com/tenant`.
pub fn is_valid(key: &str) -> bool {
    let (domain, path) = key.split_once('/').unwrap_or_default();
    let fits = |c: char| matches!(c, 'a'..='z' | '0'..='9') || "/-._~%!$&'()*+,;=:".contains(c);
    !path.is_empty() && path.chars().all(fits) && names::dns1123_subdomain(domain).is_empty()
}
