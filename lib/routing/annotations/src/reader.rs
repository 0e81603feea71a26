//! Reads the annotations of one Ingress, and collects what is wrong with them.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use k8s_openapi::api::networking::v1::Ingress;
use kontiki_api::Object;
use kontiki_routing::{ObjectKey, action::Template};

use crate::{
    catalog::{self, Support},
    values,
};

/// Counts before [`NGINX`]. Other parts of Kontiki have annotations with this prefix too.
const OWN: &str = "kontiki.dev/";
const NGINX: &str = "nginx.ingress.kubernetes.io/";

/// Characters of a value that an Event quotes.
const QUOTED_MAX: usize = 200;

/// What a warning Event tells the owner of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub reason: &'static str,
    pub message: String,
}

pub(crate) struct Reader<'a> {
    ingress: &'a Ingress,
    /// Key and value, by the name without its prefix.
    found: BTreeMap<&'a str, (&'a str, &'a str)>,
    pub(crate) problems: Vec<Problem>,
    /// Whether all requests are refused, because a restriction cannot be enforced.
    pub(crate) is_closed: bool,
    /// Whether that restriction is one for whole hosts.
    pub(crate) closes_hosts: bool,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(ingress: &'a Ingress) -> Reader<'a> {
        let mut found = BTreeMap::new();
        for prefix in [NGINX, OWN] {
            for (key, value) in ingress.metadata.annotations.iter().flatten() {
                if let Some(name) = key.strip_prefix(prefix).filter(|_| !value.trim().is_empty()) {
                    found.insert(name, (key.as_str(), value.trim()));
                }
            }
        }
        Reader { ingress, found, problems: Vec::new(), is_closed: false, closes_hosts: false }
    }

    pub(crate) fn ingress(&self) -> &'a Ingress {
        self.ingress
    }

    pub(crate) fn namespace(&self) -> &'a str {
        self.ingress.namespace()
    }

    /// The value, unless it is empty.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        debug_assert_eq!(catalog::support(name), Some(Support::Works), "{name}");
        self.found.get(name).map(|(_, value)| *value)
    }

    /// An invalid value is reported, where `expected` completes "... is not". It closes the Ingress
    /// if the annotation restricts access.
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

    /// One of a few words, in any case.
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

    /// A text with variables of nginx. `known` has those that depend on the rule.
    pub(crate) fn template_with(&mut self, name: &str, known: &[(&str, &str)]) -> Option<Template> {
        let text = self.parse(name, "one line of text", |text| {
            (!text.contains(char::is_control)).then_some(text)
        })?;
        let own = [("namespace", self.namespace()), ("ingress_name", self.ingress.name())];
        let template = Template::parse_with(text, &[&own[..], known].concat());
        template.map_err(|error| self.report(name, error)).ok()
    }

    pub(crate) fn template(&mut self, name: &str) -> Option<Template> {
        self.template_with(name, &[])
    }

    /// The bytes of the values that each rule may need a copy of. Restrictions, which may be long
    /// lists of ranges, count less: the rules of a host share them.
    pub(crate) fn size(&self) -> usize {
        let share = |name| if catalog::restricts(name) { 16 } else { 1 };
        self.found.iter().map(|(name, (_, value))| value.len() / share(name)).sum()
    }

    /// Closes the Ingress, and leaves its annotations unread. A canary stays one, without routes.
    pub(crate) fn give_up(&mut self, message: String) {
        self.is_closed = true;
        self.closes_hosts = self.found.contains_key("auth-tls-secret");
        self.found.retain(|name, _| *name == "canary");
        self.problems.push(Problem { reason: "InvalidAnnotation", message });
    }

    pub(crate) fn report(&mut self, name: &str, why: impl Display) {
        let key = self.found.get(name).map_or(name, |(key, _)| key);
        let message = format!("annotation {key}: {why}");
        self.problems.push(Problem { reason: "InvalidAnnotation", message });
    }

    pub(crate) fn close(&mut self, name: &str, why: impl Display) {
        self.is_closed = true;
        self.closes_hosts |= name.starts_with("auth-tls-");
        self.report(name, format_args!("{why}, so all requests get 503"));
    }

    /// Reports the annotations that are refused or unknown. Some are all that protects an
    /// application, so its Ingress must not be served without them.
    pub(crate) fn check_support(&mut self) {
        for (name, (key, value)) in &self.found {
            let asks_nothing = name.starts_with("enable-") && values::boolean(value) == Some(false)
                || (*name, *value) == ("proxy-http-version", "1.1");
            let consequence = match catalog::support(name) {
                Some(Support::Works) => continue,
                _ if asks_nothing => continue,
                Some(Support::NoMeaning) => "has no meaning here; it can be removed",
                _ if catalog::restricts(name) => {
                    self.is_closed = true;
                    "is not supported and may restrict access, so all requests get 503; remove it, \
                     or use another controller"
                }
                None if key.starts_with(OWN) => continue,
                _ => "is not supported and has no effect",
            };
            let message = format!("annotation {key} {consequence}");
            self.problems.push(Problem { reason: "UnsupportedAnnotation", message });
        }
    }
}

/// A user's text for an Event.
pub(crate) fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_MAX).collect::<String>())
}
