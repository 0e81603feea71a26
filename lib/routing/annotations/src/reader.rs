//! Reads the annotations of one Ingress or route, and collects what is wrong with them.

use std::{
    collections::BTreeMap,
    fmt::{self, Display},
    str::FromStr,
};

use k8s_openapi::{
    api::networking::v1::{Ingress, IngressClass},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::default_class;
use kontiki_routing::{ObjectKey, action::Template};

use crate::{
    catalog::{self, Support},
    defaults, values,
};

/// Kontiki's prefix, which takes precedence over [`NGINX`]. Other parts of Kontiki use it too.
pub(crate) const OWN: &str = "kontiki.dev/";
const NGINX: &str = "nginx.ingress.kubernetes.io/";

/// The annotation that lists the restrictions whose loss is accepted: by the annotation's key, or by
/// the name of a middleware or plugin.
pub const ACCEPT: &str = "kontiki.dev/accept-unenforced";

/// The maximum length of a value that is quoted in an Event.
const QUOTED_MAX: usize = 200;

/// A problem that a warning Event reports to the owner of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub reason: &'static str,
    pub message: String,
}

/// Whether an annotation key may restrict access. Only such annotations are read from Gateway API
/// routes.
pub fn is_guard(key: &str) -> bool {
    key.strip_prefix(OWN).or_else(|| key.strip_prefix(NGINX)).is_some_and(|name| {
        catalog::restricts(name)
            || catalog::resembles_restriction(name)
            || name.starts_with("limit-")
            || name == "satisfy"
    })
}

/// Whether an Ingress sets an annotation. Unlike a [`Reader`], this is cheap enough for every pair
/// of a host's Ingresses.
pub(crate) fn is_set(ingress: &Ingress, name: &str) -> bool {
    ingress.metadata.annotations.iter().flatten().any(|(key, value)| {
        matches!(key.strip_suffix(name), Some(NGINX | OWN)) && !value.trim().is_empty()
    })
}

/// Whether an object's [`ACCEPT`] lists a name.
pub(crate) fn accepts(object: &ObjectMeta, name: &str) -> bool {
    let accepted = object.annotations.as_ref().and_then(|all| all.get(ACCEPT));
    accepted.is_some_and(|names| values::list(names).any(|accepted| accepted == name))
}

pub(crate) struct Reader<'a> {
    object: &'a ObjectMeta,
    /// The annotations, keyed by name without the prefix.
    found: BTreeMap<&'a str, Found<'a>>,
    pub(crate) problems: Vec<Problem>,
    /// Whether all requests are refused, because a restriction cannot be enforced.
    pub(crate) is_closed: bool,
    /// Whether the unenforceable restriction applies to whole hosts.
    pub(crate) closes_hosts: bool,
}

#[derive(Clone, Copy)]
struct Found<'a> {
    key: &'a str,
    value: &'a str,
    is_of_class: bool,
}

impl Display for Found<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.key, if self.is_of_class { " of the IngressClass" } else { "" })
    }
}

fn annotations(object: &ObjectMeta, is_of_class: bool) -> BTreeMap<&str, Found<'_>> {
    let mut found = BTreeMap::new();
    for prefix in [NGINX, OWN] {
        for (key, value) in object.annotations.iter().flatten() {
            if let Some(name) = key.strip_prefix(prefix).filter(|_| !value.trim().is_empty()) {
                found.insert(name, Found { key, value: value.trim(), is_of_class });
            }
        }
    }
    found
}

impl<'a> Reader<'a> {
    pub(crate) fn new(ingress: &'a Ingress) -> Reader<'a> {
        Reader::for_object(&ingress.metadata)
    }

    pub(crate) fn for_route(route: &'a ObjectMeta) -> Reader<'a> {
        let mut reader = Reader::for_object(route);
        reader.found.retain(|_, found| is_guard(found.key));
        reader.refuse_class_annotations();
        reader
    }

    pub(crate) fn for_object(object: &'a ObjectMeta) -> Reader<'a> {
        let found = annotations(object, false);
        Reader { object, found, problems: Vec::new(), is_closed: false, closes_hosts: false }
    }

    /// Adds the class's defaults for the annotations that the Ingress does not set.
    pub(crate) fn inherit(&mut self, class: Option<&'a IngressClass>) {
        self.refuse_class_annotations();
        let wants_service = self.flag("enable-global-auth");
        let has_service = self.text("auth-url").is_some();
        let defaults = class.map(|class| annotations(&class.metadata, true)).unwrap_or_default();
        let takes_service = !has_service && wants_service != Some(false);
        if takes_service && defaults.contains_key("auth-url") {
            self.found.retain(|name, _| !defaults::is_about_service(name));
        } else if takes_service && wants_service == Some(true) {
            self.close("enable-global-auth", "the IngressClass has no auth-url");
        }
        for (name, found) in defaults {
            if !defaults::is_default(name) {
                self.refuse_default(name, found);
            } else if (takes_service || !defaults::is_about_service(name))
                && !self.is_own(name)
                && !self.is_own(defaults::synonym(name))
            {
                self.found.insert(name, found);
            }
        }
    }

    fn refuse_class_annotations(&mut self) {
        for name in defaults::BINDINGS.into_iter().chain(["location-snippet"]) {
            if self.found.contains_key(name) {
                self.refuse(name, "it is only for an IngressClass");
            }
        }
    }

    fn refuse_default(&mut self, name: &str, found: Found<'_>) {
        let is_binding = defaults::BINDINGS.contains(&name) && found.key.starts_with(OWN);
        if is_binding || [default_class::YIELDED, ACCEPT].contains(&found.key) {
            return;
        }
        // A misspelt binding would leave an internal class public.
        let is_like_binding = ["addr", "node", "group"].iter().any(|part| name.contains(part))
            || values::ranges(found.value).is_some();
        let is_restriction =
            catalog::restricts(name) || catalog::resembles_restriction(name) || is_like_binding;
        let consequence = if is_restriction { "all requests get 503" } else { "it has no effect" };
        let message = format!("annotation {found} cannot be a default, so {consequence}");
        self.is_closed |= is_restriction;
        self.problems.push(Problem { reason: "UnsupportedAnnotation", message });
    }

    pub(crate) fn name(&self) -> &'a str {
        self.object.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &'a str {
        self.object.namespace.as_deref().unwrap_or_default()
    }

    /// The names of all annotations, without their prefix.
    pub(crate) fn names(&self) -> Vec<&'a str> {
        self.found.keys().copied().collect()
    }

    /// Whether the annotation is set on the object itself, rather than inherited from its class.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.found.get(name).is_some_and(|found| !found.is_of_class)
    }

    /// Returns an annotation's value, or `None` if it is missing or blank.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        debug_assert_eq!(catalog::support(name), Some(Support::Works), "{name}");
        self.found.get(name).map(|found| found.value)
    }

    /// Parses an annotation. An invalid value is reported as "... is not `expected`", and closes
    /// the Ingress if the annotation restricts access.
    pub(crate) fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let text = self.text(name)?;
        let value = parse(text);
        if value.is_none() {
            let why = format!("{} is not {expected}", quote(text));
            if catalog::restricts(name) { self.close(name, why) } else { self.report(name, why) }
        }
        value
    }

    pub(crate) fn flag(&mut self, name: &str) -> Option<bool> {
        self.parse(name, "true or false", values::boolean)
    }

    pub(crate) fn number<T: FromStr>(&mut self, name: &str) -> Option<T> {
        self.parse(name, "a number in the allowed range", |text| text.parse().ok())
    }

    /// Parses a value that must be one of `choices`, ignoring case.
    pub(crate) fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Option<T> {
        self.text(name)?;
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        self.parse(name, &words.join(" or "), |text| {
            choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)).map(|choice| choice.1)
        })
    }

    /// An object of the Ingress's namespace, as `NAME` or `NAMESPACE/NAME`.
    pub(crate) fn reference(&mut self, name: &str) -> Option<ObjectKey> {
        let namespace = self.namespace();
        self.parse(name, "the name of an object in the namespace of the Ingress", |text| {
            values::local_name(namespace, text).map(|name| ObjectKey::new(namespace, name))
        })
    }

    /// Parses an annotation as a template with nginx variables. `known` has the values of
    /// rule-specific variables.
    pub(crate) fn template_with(&mut self, name: &str, known: &[(&str, &str)]) -> Option<Template> {
        let text = self.parse(name, "one line of text", |text| {
            (!text.contains(char::is_control)).then_some(text)
        })?;
        let own = [("namespace", self.namespace()), ("ingress_name", self.name())];
        let template = Template::parse_with(text, &[&own[..], known].concat());
        template.map_err(|error| self.report(name, error)).ok()
    }

    pub(crate) fn template(&mut self, name: &str) -> Option<Template> {
        self.template_with(name, &[])
    }

    /// Estimates how many bytes of annotation values are copied for each rule. Restrictions count
    /// only a sixteenth, because the rules of a host share them.
    pub(crate) fn size(&self) -> usize {
        let is_shared = |name: &str| catalog::restricts(name) && !name.ends_with("-snippet");
        let share = |name| if is_shared(name) { 16 } else { 1 };
        self.found.iter().map(|(name, found)| found.value.len() / share(name)).sum()
    }

    /// Closes the Ingress and leaves its annotations unread. A canary remains a canary, without
    /// routes.
    pub(crate) fn give_up(&mut self, message: String) {
        self.is_closed = true;
        self.closes_hosts =
            ["auth-tls-secret", "server-snippet"].iter().any(|name| self.found.contains_key(name));
        self.found.retain(|name, _| *name == "canary");
        self.problems.push(Problem { reason: "InvalidAnnotation", message });
    }

    pub(crate) fn report(&mut self, name: &str, why: impl Display) {
        let key = self.found.get(name).map_or_else(|| name.to_owned(), Found::to_string);
        let message = format!("annotation {key}: {why}");
        self.problems.push(Problem { reason: "InvalidAnnotation", message });
    }

    pub(crate) fn close(&mut self, name: &str, why: impl Display) {
        self.is_closed = true;
        self.closes_hosts |= name.starts_with("auth-tls-") || name == "server-snippet";
        self.report(name, format_args!("{why}, so all requests get 503"));
    }

    /// Closes the object, and leaves the annotation unread so that it is reported only once.
    pub(crate) fn refuse(&mut self, name: &str, why: &str) {
        self.close(name, why);
        self.found.remove(name);
    }

    /// Reports unsupported and unknown annotations. If such an annotation may restrict access, the
    /// Ingress is closed.
    pub(crate) fn check_support(&mut self) {
        for (name, found @ Found { key, value, .. }) in &self.found {
            let asks_nothing = name.starts_with("enable-") && values::boolean(value) == Some(false)
                || (*name, *value) == ("proxy-http-version", "1.1");
            // A name that merely resembles a restriction closes the Ingress only under Kontiki's
            // prefix. Under nginx's prefix it gets just an Event, because ingress-nginx serves such
            // an Ingress.
            let is_misspelt = key.starts_with(OWN) && catalog::resembles_restriction(name);
            let consequence = match catalog::support(name) {
                Some(Support::Works) => continue,
                _ if asks_nothing || accepts(self.object, key) => continue,
                Some(Support::NoMeaning) => "has no meaning here; it can be removed",
                _ if catalog::restricts(name) || is_misspelt => {
                    self.is_closed = true;
                    "is not supported and may restrict access, so all requests get 503; remove it, \
                     or use another controller"
                }
                None if key.starts_with(OWN) => continue,
                _ => "is not supported and has no effect",
            };
            let message = format!("annotation {found} {consequence}");
            self.problems.push(Problem { reason: "UnsupportedAnnotation", message });
        }
    }
}

/// Quotes user input for an Event.
pub(crate) fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_MAX).collect::<String>())
}
