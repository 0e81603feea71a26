//! The parsed annotations of one Ingress, and the resulting action for each of its rules.

use std::sync::{Arc, LazyLock};

use http::HeaderName;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kontiki_api::{Object, ingress};
use kontiki_routing::{
    ObjectKey, Pattern, Protocol,
    access::Access,
    action::{Action, Destination, ErrorPages, Filter, Settings, Template},
    normal_path,
};

use crate::{
    access,
    backends::{Sources, Transport},
    canary::Share,
    class::{self, Binding},
    filters, foreign, names,
    paths::{self, PathRule},
    reader::{Problem, Reader},
    settings,
    snippet::Snippet,
    values,
};

/// The limit on copied bytes. Filters are copied for each rule, and rules for each alias, so
/// without a limit one Ingress could exhaust the memory of all nodes.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// The default settings, which most Ingresses share.
static DEFAULT_SETTINGS: LazyLock<Arc<Settings>> = LazyLock::new(Arc::default);

pub(crate) struct Profile<'a> {
    pub(crate) ingress: &'a Ingress,
    pub(crate) settings: Arc<Settings>,
    pub(crate) access: Access,
    pub(crate) transport: Transport<'a>,
    pub(crate) canary: Option<Share<'a>>,
    pub(crate) app_root: Option<Filter>,
    pub(crate) passes_tls: bool,
    pub(crate) is_closed: bool,
    /// Whether the Ingress has a host-wide restriction that is not understood.
    pub(crate) closes_hosts: bool,
    pub(crate) problems: Vec<Problem>,
    pub(crate) binding: Binding,
    /// The Ingress's own `server-snippet`, until the snippets of its host replace it.
    pub(crate) server: Snippet,
    pub(crate) server_text: Option<&'a str>,
    /// The size limits and timeouts that the Ingress sets itself, by annotation name. Snippets of
    /// its host or class do not override them.
    own_limits: Vec<&'static str>,
    /// The snippet for this Ingress's rules, combined from the class's snippet and its own.
    location: Snippet,
    /// Whether the Ingress has client ranges that do not come from its class or its host.
    has_own_sources: bool,
    filters: Vec<Filter>,
    use_regex: bool,
    rewrite: Option<Template>,
    forwarded_prefix: Option<Template>,
    vhost: Option<&'a str>,
    ssl_redirect: bool,
    pub(crate) force_ssl_redirect: bool,
    default_backend: Option<ObjectKey>,
    error_statuses: Vec<u16>,
    intercepts_errors: bool,
}

impl<'a> Profile<'a> {
    pub(crate) fn read(ingress: &'a Ingress, class: Option<&'a IngressClass>) -> Profile<'a> {
        let mut reader = Reader::new(ingress);
        reader.inherit(class);
        check_size(ingress, &mut reader);
        reader.check_support();
        for restriction in foreign::on_ingress(ingress, class) {
            reader.is_closed = true;
            reader.closes_hosts |= restriction.covers_hosts();
            reader.problems.push(restriction.problem(None));
        }
        let binding = class.map(class::binding).unwrap_or_default();
        let unbound = binding.problem.clone();
        reader
            .problems
            .extend(unbound.map(|message| Problem { reason: "InvalidAnnotation", message }));
        let mut settings = settings::read(&mut reader);
        let of_class = Snippet::read(&mut reader, "location-snippet");
        let server = Snippet::read(&mut reader, "server-snippet");
        let own = Snippet::read(&mut reader, "configuration-snippet");
        let own_limits = own.own_limits(&reader);
        of_class.apply_limits(&mut settings, &own_limits);
        own.apply_limits(&mut settings, &[]);
        let lists = ["allowlist-source-range", "denylist-source-range", "whitelist-source-range"];
        let has_own_sources =
            !own.sources.is_empty() || lists.iter().any(|list| reader.is_own(list));
        let location = own.over(&of_class);
        let mut access = access::read(&mut reader);
        access.sources.ordered.extend(location.ranges());
        let mut transport = Transport::read(&mut reader);
        let passes_tls = reader.flag("ssl-passthrough") == Some(true);
        if passes_tls {
            let is_grpc = transport.protocol == Some(Protocol::H2);
            transport.protocol = Some(if is_grpc { Protocol::H2 } else { Protocol::Https });
            if access != Access::default()
                || location.guards()
                || server.guards()
                || binding.limits_addresses()
            {
                reader.close("ssl-passthrough", "it would bypass the restrictions of access");
            }
        }
        let settings = Some(settings).filter(|own| *own != **DEFAULT_SETTINGS);
        let vhost =
            reader.template_with("upstream-vhost", &[("service_name", ""), ("service_port", "")]);
        Profile {
            ingress,
            settings: settings.map_or_else(|| DEFAULT_SETTINGS.clone(), Arc::new),
            access,
            transport,
            canary: Share::read(&mut reader),
            app_root: filters::app_root(&mut reader),
            passes_tls,
            filters: filters::read(&mut reader),
            use_regex: reader.flag("use-regex") == Some(true),
            rewrite: reader.template("rewrite-target"),
            forwarded_prefix: reader.template("x-forwarded-prefix"),
            vhost: vhost.and(reader.text("upstream-vhost")),
            ssl_redirect: reader.flag("ssl-redirect").unwrap_or(true),
            force_ssl_redirect: reader.flag("force-ssl-redirect") == Some(true),
            default_backend: reader.reference("default-backend"),
            error_statuses: error_statuses(&mut reader).unwrap_or_default(),
            intercepts_errors: reader.flag("disable-proxy-intercept-errors") != Some(true),
            server_text: reader.text("server-snippet"),
            own_limits,
            is_closed: reader.is_closed,
            closes_hosts: reader.closes_hosts,
            problems: reader.problems,
            binding,
            server,
            location,
            has_own_sources,
        }
    }

    /// Whether the namespace's other Ingresses for its hosts are closed too. Of a canary's
    /// restrictions, only client certificates act on them.
    pub(crate) fn closes_neighbors(&self) -> bool {
        if self.canary.is_none() {
            return self.closes_hosts;
        }
        let mut reader = Reader::new(self.ingress);
        access::certificate(&mut reader);
        (reader.closes_hosts || self.access.certificate.is_none())
            && reader.text("auth-tls-secret").is_some()
    }

    /// Applies the server snippets of the host, which are ordered oldest first.
    pub(crate) fn add_server_snippets(&mut self, snippets: &[Snippet]) {
        let Some((oldest, younger)) = snippets.split_first() else { return };
        self.server = younger.iter().fold(oldest.clone(), Snippet::over);
        self.server.apply_limits(Arc::make_mut(&mut self.settings), &self.own_limits);
        self.is_closed |= self.passes_tls && self.server.guards();
        // As in nginx, the ranges of a server count only where a location has none.
        if self.has_own_sources {
            return;
        }
        // ingress-nginx would ignore the newer snippets, and all snippets if the class has ranges.
        // Here those snippets can deny clients, but cannot exempt a client from the password.
        let sources = &mut self.access.sources;
        if *sources == Access::default().sources {
            sources.ordered.extend(oldest.ranges());
        } else {
            sources.vetoes.extend(oldest.ranges());
        }
        sources.vetoes.extend(younger.iter().filter_map(Snippet::ranges));
    }

    /// Returns a rule's rewrite target. As in ingress-nginx, a target that equals the path means no
    /// rewrite.
    fn rewrite(&self, rule: &PathRule<'_>) -> Option<&Template> {
        let target = self.rewrite.as_ref().filter(|_| rule.kind.is_some());
        target.filter(|target| **target != Template::literal(rule.text))
    }

    /// Whether a rule causes its host's paths to be treated as regular expressions.
    pub(crate) fn wants_regex(&self, rule: &PathRule<'_>) -> bool {
        self.use_regex || self.rewrite(rule).is_some()
    }

    /// Whether the Ingress keeps some clients from its pods. Rate limits exclude no client.
    pub(crate) fn restricts(&self) -> bool {
        self.is_closed
            || self.location.guards()
            || Access { limits: Default::default(), ..self.access.clone() } != Access::default()
    }

    /// Returns the action for requests that no rule matches, if the Ingress answers all of them
    /// itself. An Ingress with rules for the host applies only the host's server snippets to them.
    pub(crate) fn answer_without_rule(&self, has_rules: bool) -> Option<Action> {
        if self.closes_hosts || self.is_closed && !has_rules {
            return Some(Action { closed: true, ..Action::default() });
        }
        let mut filters = self.server.filters_for(None);
        if !has_rules {
            filters.extend(self.filters.iter().cloned());
            filters.extend(self.location.filters_for(None));
        }
        filters.iter().any(answers_all).then(|| self.answer(filters))
    }

    /// Returns an action that answers by its filters. Of the restrictions, nginx checks only the
    /// client's certificate before a `return`.
    pub(crate) fn answer(&self, filters: Vec<Filter>) -> Action {
        let certificate = self.access.certificate.clone();
        let access =
            certificate.is_some().then(|| Arc::new(Access { certificate, ..Access::default() }));
        Action { filters, access, ..Action::default() }
    }

    /// Whether the Ingress redirects all its requests to another address.
    pub(crate) fn redirects(&self) -> bool {
        self.filters.iter().any(answers_all)
    }

    pub(crate) fn redirects_to_https(&self, host_has_tls: bool) -> bool {
        self.force_ssl_redirect || self.ssl_redirect && host_has_tls
    }

    pub(crate) fn destination(&self, rule: &PathRule<'_>, sources: &Sources<'_>) -> Destination {
        let backend = self.transport.backend(rule.backend, sources).filter(|_| !self.is_closed);
        let missing = || Destination::Missing { service: service_of(rule).0.to_owned() };
        backend.map_or_else(missing, Destination::Backend)
    }

    /// The action of a rule, without what depends on the other Ingresses of its host.
    pub(crate) fn action(
        &self,
        rule: &PathRule<'_>,
        pattern: Option<&Pattern>,
        sources: &Sources<'_>,
    ) -> Action {
        let destination = self.destination(rule, sources);
        let is_restricted = matches!(&destination, Destination::Missing { service }
            if sources.is_restricted(&ObjectKey::new(self.ingress.namespace(), service)));
        let forward = Action::forward(destination);
        if self.is_closed || is_restricted {
            return Action { closed: true, ..forward };
        }
        let settings = match settings::for_path(&self.settings.balance, rule.text) {
            Some(balance) => Arc::new(Settings { balance, ..(*self.settings).clone() }),
            None => self.settings.clone(),
        };
        let error_pages = self.error_pages(rule, sources);
        Action { filters: self.filters(rule, pattern), settings, error_pages, ..forward }
    }

    fn filters(&self, rule: &PathRule<'_>, pattern: Option<&Pattern>) -> Vec<Filter> {
        // nginx does not normalize a rule, so one with `//` or `%` overrides no `location` block.
        let is_normal = rule.kind.is_none() || normal_path(rule.text) == rule.text;
        let plain_path = (pattern.is_none() && is_normal).then(|| rule.plain());
        let mut filters = self.server.filters_for(plain_path.as_ref());
        filters.extend(self.filters.iter().cloned());
        filters.extend(self.location.filters_for(plain_path.as_ref()));
        if let Some((target, pattern)) = self.rewrite(rule).zip(pattern) {
            filters.push(Filter::Rewrite { pattern: pattern.clone(), target: target.clone() });
            let name = HeaderName::from_static("x-forwarded-prefix");
            filters.extend(self.forwarded_prefix.clone().map(|to| Filter::RequestHeader(name, to)));
        }
        if let Some(text) = self.vhost {
            let (service, port) = service_of(rule);
            let known = [
                ("namespace", self.ingress.namespace()),
                ("ingress_name", self.ingress.name()),
                ("service_name", service),
                ("service_port", &port),
            ];
            filters.extend(Template::parse_with(text, &known).map(Filter::Host));
        }
        // Filters may use the path's capture groups (`$1`), so these are captured first. A rewrite
        // captures them itself.
        if !matches!(filters.first(), None | Some(Filter::Rewrite { .. }))
            && let Some(pattern) = pattern.filter(|_| rule.text.contains('('))
        {
            filters.insert(0, Filter::Groups(pattern.clone()));
        }
        filters
    }

    fn error_pages(&self, rule: &PathRule<'_>, sources: &Sources<'_>) -> Option<Box<ErrorPages>> {
        let backend = self.default_backend.clone().and_then(|key| sources.backend(key, None));
        if backend.is_none() && self.error_statuses.is_empty() {
            return None;
        }
        let (service, port) = service_of(rule);
        let headers = [
            ("x-namespace", self.ingress.namespace()),
            ("x-ingress-name", self.ingress.name()),
            ("x-service-name", service),
            ("x-service-port", &port),
        ];
        let header = |(name, value): (_, &str)| {
            Some((HeaderName::from_static(name), value.as_bytes().try_into().ok()?))
        };
        Some(Box::new(ErrorPages {
            backend,
            statuses: self.error_statuses.clone(),
            intercept: self.intercepts_errors,
            headers: headers.into_iter().filter_map(header).collect(),
        }))
    }
}

fn answers_all(filter: &Filter) -> bool {
    match filter {
        Filter::DirectResponse(answer) => answer.path.is_none(),
        Filter::RedirectTo { only_root, .. } => !only_root,
        _ => false,
    }
}

fn error_statuses(reader: &mut Reader<'_>) -> Option<Vec<u16>> {
    reader.parse("custom-http-errors", "a list of statuses", |text| {
        let status = |text: &str| text.parse().ok().filter(|code| (300..600).contains(code));
        values::list(text).map(status).collect()
    })
}

fn check_size(ingress: &Ingress, reader: &mut Reader<'_>) {
    let aliases =
        names::other_names(ingress, reader).iter().filter(|other| !other.redirects).count();
    let rules = ingress::backends(ingress).count().max(paths::rules(ingress).count());
    let copies = rules * (1 + aliases);
    if reader.size().saturating_mul(copies) > COPIED_BYTES_MAX {
        let message = format!(
            "the annotations are too long for {copies} rules, so all requests get 503; split the \
             Ingress"
        );
        reader.give_up(message);
    }
}

/// The name of a rule's Service, and the name or number of its port.
fn service_of<'a>(rule: &PathRule<'a>) -> (&'a str, String) {
    let Some(service) = &rule.backend.service else { return ("", String::new()) };
    let port = service.port.as_ref().and_then(|port| {
        port.name.clone().filter(|name| !name.is_empty()).or_else(|| Some(port.number?.to_string()))
    });
    (&service.name, port.unwrap_or_default())
}
