//! Finds the expressions that match other requests here than in nginx, and get no Event for it.

use kontiki_api::k8s_openapi::api::networking::v1::Ingress;

use super::lost_guards::hosts;

/// Returns a remark for each such rule of an Ingress.
pub(super) fn remarks(ingress: &Ingress, served: &[&Ingress]) -> Vec<String> {
    // Any Ingress of a host turns all its paths into expressions.
    let sharing = served
        .iter()
        .filter(|other| hosts(other).any(|host| hosts(ingress).any(|own| own == host)));
    let has_expressions =
        sharing.flat_map(|other| &other.metadata.annotations).flatten().any(|(key, value)| {
            key.ends_with("/rewrite-target") || key.ends_with("/use-regex") && value == "true"
        });
    let rules = ingress.spec.iter().flat_map(|spec| &spec.rules).flatten();
    let paths = rules.flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
    let remark = |path: &str| {
        let difference = difference(path, has_expressions)?;
        Some(format!("the path {path:?} {difference}; check that the right pods get its requests"))
    };
    paths.filter_map(|path| remark(path.path.as_deref()?)).collect()
}

fn difference(path: &str, is_expression: bool) -> Option<&'static str> {
    let has_any = |parts: &[&str]| parts.iter().any(|part| path.contains(part));
    let has_single_dot = || {
        [r"\.", ".*", ".+"]
            .iter()
            .fold(path.to_owned(), |rest, part| rest.replace(part, ""))
            .contains('.')
    };
    if has_any(&["&&", r"\<", r"\>"]) {
        Some(r"has &&, \< or \>, which are operators in expressions here")
    } else {
        (is_expression && has_single_dot())
            .then_some("has a dot, which may match fewer characters here")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_nginx_reads_differently_get_a_remark() {
        for path in ["/v.beta/admin", "/q[a&&b]", r"/k\<", "/x.y$"] {
            assert!(difference(path, true).is_some(), "{path}");
        }
        assert_eq!(difference(r"/app(/|$)(.*)\.php", true), None);
        assert_eq!(difference("/.well-known/a.json", false), None);
    }
}
