//! Image names and pull policies. Pure.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullPolicy {
    /// Whenever a container is created.
    Always,
    /// When the image is not on the node.
    IfNotPresent,
    /// Not at all.
    Never,
}

/// The pull policy of a container. The default is `Always` for `latest` and `IfNotPresent` for
/// other tags.
pub(crate) fn policy(wanted: Option<&str>, image: &str) -> PullPolicy {
    match wanted {
        Some("Always") => PullPolicy::Always,
        Some("IfNotPresent") => PullPolicy::IfNotPresent,
        Some("Never") => PullPolicy::Never,
        _ if is_latest(image) => PullPolicy::Always,
        _ => PullPolicy::IfNotPresent,
    }
}

fn is_latest(image: &str) -> bool {
    if image.contains('@') {
        return false;
    }
    match tag(image) {
        None => true,
        Some(tag) => tag == "latest",
    }
}

fn tag(image: &str) -> Option<&str> {
    let name = image.split('@').next().unwrap_or_default();
    let last = name.rsplit('/').next().unwrap_or_default();
    last.split_once(':').map(|(_, tag)| tag)
}

pub(crate) fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => "docker.io",
    }
}

/// An image's name with its registry, and without tag and digest: `nginx:1` is
/// `docker.io/library/nginx`.
pub(crate) fn full_name(image: &str) -> String {
    let name = image.split('@').next().unwrap_or_default();
    let name = tag(name).map_or(name, |tag| &name[..name.len() - tag.len() - 1]);
    let on_hub = name.strip_prefix("docker.io/").or_else(|| name.strip_prefix("index.docker.io/"));
    match on_hub.or((registry(name) == "docker.io").then_some(name)) {
        Some(path) if path.contains('/') => format!("docker.io/{path}"),
        Some(path) => format!("docker.io/library/{path}"),
        None => name.to_owned(),
    }
}

/// The name under which the runtime keeps an image: the full name with its digest or tag.
pub(crate) fn reference(image: &str) -> String {
    match image.split_once('@') {
        Some((_, digest)) => format!("{}@{digest}", full_name(image)),
        None => format!("{}:{}", full_name(image), tag(image).unwrap_or("latest")),
    }
}

pub(crate) fn is_valid(image: &str) -> bool {
    let (name, digest) = match image.split_once('@') {
        Some((name, digest)) => (name, Some(digest)),
        None => (image, None),
    };
    let digest_ok = digest.is_none_or(|digest| {
        digest.split_once(':').is_some_and(|(algorithm, hex)| {
            !algorithm.is_empty() && hex.len() >= 32 && hex.chars().all(|c| c.is_ascii_hexdigit())
        })
    });
    let tag_ok = tag(name).is_none_or(|tag| {
        !tag.is_empty()
            && tag.len() <= 128
            && !tag.starts_with(['.', '-'])
            && tag.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
    });
    let path = tag(name).map_or(name, |tag| &name[..name.len() - tag.len() - 1]);
    let mut parts = path.split('/').peekable();
    if registry(image) != "docker.io" || path.starts_with("docker.io/") {
        parts.next();
    }
    let parts_ok = parts.peek().is_some() && parts.all(is_path_part);
    digest_ok && tag_ok && parts_ok
}

fn is_path_part(part: &str) -> bool {
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    edge(part.chars().next())
        && edge(part.chars().last())
        && part
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_completed() {
        for (image, expected) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("index.docker.io/me/app", "docker.io/me/app:latest"),
            ("reg.io:5000/app:1@sha256:0", "reg.io:5000/app@sha256:0"),
        ] {
            assert_eq!(reference(image), expected);
        }
    }

    #[test]
    fn latest_tag_is_always_pulled_by_default() {
        let digest = "app@sha256:0123456789abcdef0123456789abcdef";
        for (image, valid, expected) in [
            ("nginx", true, PullPolicy::Always),
            ("nginx:1.27", true, PullPolicy::IfNotPresent),
            ("nginx:latest", true, PullPolicy::Always),
            ("localhost:5000/a/b", true, PullPolicy::Always),
            ("kontiki.dev/demo-web:v1", true, PullPolicy::IfNotPresent),
            (digest, true, PullPolicy::IfNotPresent),
            ("Nginx", false, PullPolicy::Always),
            ("", false, PullPolicy::Always),
            ("a b", false, PullPolicy::Always),
            ("nginx:", false, PullPolicy::IfNotPresent),
            ("registry.io/", false, PullPolicy::Always),
        ] {
            assert_eq!(is_valid(image), valid, "{image}");
            assert_eq!(policy(None, image), expected, "{image}");
        }
        assert_eq!(policy(Some("Never"), "nginx"), PullPolicy::Never);
    }
}
