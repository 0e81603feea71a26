//! The report for one installation: the new IngressClasses as YAML, with all remarks as YAML
//! comments.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::{
    Object,
    default_class::INGRESS_MARK,
    ingress,
    k8s_openapi::api::{
        core::v1::Service,
        networking::v1::{Ingress, IngressClass},
    },
};
use kontiki_command::render::count;
use kontiki_json::Value;

use super::{balancers, controller::Controller, loss::Loss, lost_guards, settings};

const PASSTHROUGH: &str = "nginx.ingress.kubernetes.io/ssl-passthrough";

pub(super) struct Report {
    /// The classes, with comments.
    pub(super) text: String,
    /// One sentence for the terminal.
    pub(super) summary: String,
    pub(super) losses: Vec<Loss>,
}

pub(super) fn render(
    controller: &Controller,
    config: &BTreeMap<String, String>,
    classes: &[IngressClass],
    ingresses: &[Ingress],
    services: &[Service],
) -> Report {
    let mut translation = settings::translate(controller, config);
    let admitted = balancers::translate(controller, config, services, &mut translation);
    let settings::Translation { defaults, remarks, mut losses } = translation;
    let names = class_names(controller, classes, ingresses);
    let takes_classless = controller.flag("watch-ingress-without-class").is_some();
    let is_served = |object: &&Ingress| {
        ingress::class(object).map_or(takes_classless, |name| names.contains(name))
    };
    let served: Vec<&Ingress> = ingresses.iter().filter(is_served).collect();
    let mut class = IngressClass::default();
    class.metadata.annotations = Some(defaults.clone());

    let mut lines = vec![format!("ingress-nginx {}/{}", controller.namespace, controller.name)];
    section(&mut lines, "Settings that the classes below do not cover", &remarks);
    section(&mut lines, "Restrictions that end", &Vec::from_iter(losses.iter().map(Loss::line)));
    let mut unchanged = 0;
    for object in &served {
        let mut changes = changes(controller, object, &class, &served);
        changes.extend(services.iter().filter_map(|service| external_name(object, service)));
        if has_snippet(object) && !settings::allows_snippets(config) {
            changes.push(
                "its snippets will act, although allow-snippet-annotations is not on".to_owned(),
            );
        }
        let service = |name: &str| {
            let key = (object.namespace(), name);
            services.iter().find(|service| (service.namespace(), service.name()) == key)
        };
        let of_services = kontiki_annotations::backend_problems(object, service);
        changes.extend(of_services.into_iter().map(|problem| problem.message));
        let mut lost = lost_guards::remarks(object, &served);
        lost.extend(lost_guards::evades(object, &admitted));
        let name = format!("ingress/{}/{}", object.namespace(), object.name());
        losses.extend(lost.iter().map(|remark| Loss::new(&name, remark)));
        changes.extend(lost);
        unchanged += usize::from(changes.is_empty());
        section(&mut lines, &format!("Ingress {}/{}", object.namespace(), object.name()), &changes);
    }
    let summary =
        format!("Understood in full: {unchanged} of {}.", count(served.len(), "Ingress object"));
    lines.extend([
        String::new(),
        summary.clone(),
        "A class is served at ALL ADDRESSES OF ALL NODES. If it is internal, add the annotation"
            .to_owned(),
        "kontiki.dev/node-groups or kontiki.dev/addresses.".to_owned(),
    ]);
    // A line break in a value from the cluster must not end the YAML comment.
    let comment =
        |line: &String| format!("# {}", line.replace(is_break, " ")).trim_end().to_owned() + "\n";
    let mut text: String = lines.iter().map(comment).collect();
    for name in names {
        let old = classes.iter().find(|class| class.name() == name);
        let is_default =
            old.and_then(|old| old.metadata.annotations.as_ref()?.get_key_value(INGRESS_MARK));
        text += &manifest(name, defaults.iter().chain(is_default));
    }
    Report { text, summary, losses }
}

fn is_break(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}')
}

/// Returns the names of the controller's IngressClasses. Its legacy `--ingress-class` is included
/// if an Ingress uses it and no IngressClass has that name.
pub(super) fn class_names<'a>(
    controller: &'a Controller,
    classes: &'a [IngressClass],
    ingresses: &[Ingress],
) -> BTreeSet<&'a str> {
    let own = controller.flag("controller-class").unwrap_or("k8s.io/ingress-nginx");
    let is_own = |class: &&IngressClass| {
        class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(own)
    };
    let mut names: BTreeSet<&str> = classes.iter().filter(is_own).map(Object::name).collect();
    let annotated = controller.flag("ingress-class").unwrap_or("nginx");
    let is_used = ingresses.iter().any(|object| ingress::class(object) == Some(annotated));
    if is_used && classes.iter().all(|class| class.name() != annotated) {
        names.insert(annotated);
    }
    names
}

fn changes(
    controller: &Controller,
    object: &Ingress,
    class: &IngressClass,
    served: &[&Ingress],
) -> Vec<String> {
    let mut problems = kontiki_annotations::problems(object, Some(class));
    problems.extend(kontiki_annotations::all_conflicts(object, served));
    problems.extend(kontiki_annotations::hidden_paths(object, served));
    problems.extend(kontiki_annotations::ambiguous_paths(object, served));
    let mut changes: Vec<String> = problems.into_iter().map(|problem| problem.message).collect();
    changes.extend(super::paths::remarks(object, served));
    if ingress::class(object).is_none() {
        changes.push("it has no class, so it will not be served".to_owned());
    }
    let passthrough = object.metadata.annotations.as_ref().and_then(|all| all.get(PASSTHROUGH));
    if passthrough.is_some_and(|value| value == "true")
        && controller.flag("enable-ssl-passthrough").is_none()
    {
        changes.push("ssl-passthrough is ignored now, and will act".to_owned());
    }
    changes
}

fn has_snippet(object: &Ingress) -> bool {
    let mut annotations = object.metadata.annotations.iter().flatten();
    annotations.any(|(key, _)| {
        key.starts_with("nginx.ingress.kubernetes.io/") && key.ends_with("-snippet")
    })
}

/// Returns the remark about a Service of type `ExternalName` that is a backend of the Ingress.
fn external_name(object: &Ingress, service: &Service) -> Option<String> {
    let name = service.name();
    let mut backends = ingress::backends(object).filter_map(|backend| backend.service.as_ref());
    let is_affected = service.spec.as_ref()?.type_.as_deref() == Some("ExternalName")
        && service.namespace() == object.namespace()
        && backends.any(|backend| backend.name == name);
    is_affected.then(|| {
        format!("the ExternalName Service {name} will answer 503 without --ingress-external-names")
    })
}

fn section(lines: &mut Vec<String>, title: &str, items: &[String]) {
    if !items.is_empty() {
        lines.extend([String::new(), format!("{title}:")]);
        lines.extend(items.iter().map(|item| format!("  - {item}")));
    }
}

fn manifest<'a>(name: &str, annotations: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let quoted = |text: &str| Value::from(text).to_string();
    let annotations: Vec<String> =
        annotations.map(|(key, value)| format!("    {key}: {}\n", quoted(value))).collect();
    format!(
        "---\napiVersion: networking.k8s.io/v1\nkind: IngressClass\nmetadata:\n  name: {}\n  annotations:\n{}\
         spec: {{controller: {}}}\n",
        quoted(name),
        annotations.concat(),
        ingress::CONTROLLER
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml;

    #[test]
    fn the_report_names_what_closes_and_what_opens_and_is_the_new_class() {
        let workload = yaml(
            "{metadata: {namespace: edge, name: nginx}, spec: {template: {spec: {containers: [{args: [\
             /nginx-ingress-controller, '--configmap=$(POD_NAMESPACE)/nginx', \
             --disable-catch-all, --tcp-services-configmap, edge/tcp, \
             --watch-ingress-without-class=false]}]}}}}",
        );
        let controller = Controller::read(&workload).unwrap();
        assert_eq!(controller.flag("configmap"), Some("edge/nginx"));
        let config = [
            ("block-cidrs", "203.0.113.0/24"),
            ("denylist-source-range", "192.0.2.1"),
            ("enable-modsecurity", "false"),
            ("enable-owasp-modsecurity-crs", "true"),
            ("global-auth-url", "https://sso.example/auth"),
            ("limit-req-status-code", "429"),
            ("location-snippet", "more_set_headers \"A: b\";\n"),
            ("use-gzip", "true"),
            ("use-http2", "false"),
            ("whitelist-source-range", "10.0.0.0/8"),
        ];
        let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let ingress = |name: &str, class: &str, annotation: &str| {
            let object = format!(
                "{{metadata: {{namespace: shop, name: {name}, annotations: {{nginx.ingress.kubernetes.io/{annotation}}}}}, \
                 spec: {{ingressClassName: {class}}}}}"
            );
            Ingress::read(&yaml(&object)).unwrap()
        };
        let ingresses = [
            ingress("plain", "nginx", "proxy-body-size: 8m"),
            ingress("scripted", "nginx", "configuration-snippet: 'rewrite ^ /a;'"),
            ingress("foreign", "traefik", "auth-type: digest"),
        ];
        let report = render(&controller, &config, &[], &ingresses, &[]).text;
        expect_test::expect![[r##"
            # ingress-nginx edge/nginx
            #
            # Settings that the classes below do not cover:
            #   - allow-snippet-annotations: is not on, but snippets that are understood will act
            #   - --tcp-services-configmap=edge/tcp: use a Service of type LoadBalancer, or a TCPRoute
            #   - limit-req-status-code: has no effect here
            #   - use-gzip: has no effect here
            #   - use-http2: HTTP/2 is always offered
            #
            # Restrictions that end:
            #   - disable-catch-all: a defaultBackend or a rule without a host will be served; refuse them with a ValidatingAdmissionPolicy
            #   - enable-owasp-modsecurity-crs: there is no application firewall
            #
            # Ingress shop/scripted:
            #   - annotation nginx.ingress.kubernetes.io/configuration-snippet: the directive "rewrite" is not supported here, so all requests get 503
            #   - its snippets will act, although allow-snippet-annotations is not on
            #
            # Understood in full: 1 of 2 Ingress objects.
            # A class is served at ALL ADDRESSES OF ALL NODES. If it is internal, add the annotation
            # kontiki.dev/node-groups or kontiki.dev/addresses.
            ---
            apiVersion: networking.k8s.io/v1
            kind: IngressClass
            metadata:
              name: "nginx"
              annotations:
                kontiki.dev/auth-url: "https://sso.example/auth"
                kontiki.dev/denylist-source-range: "203.0.113.0/24,192.0.2.1"
                kontiki.dev/hsts: "true"
                kontiki.dev/location-snippet: "more_set_headers \"A: b\";\n"
                kontiki.dev/proxy-body-size: "1m"
                kontiki.dev/whitelist-source-range: "10.0.0.0/8"
            spec: {controller: kontiki.dev/ingress}
        "##]].assert_eq(&report);
        let class = IngressClass::read(&yaml(&report)).unwrap();
        assert!(ingress::is_ours(&class));
    }

    /// The report for one Ingress with these annotations, and one Service that is its backend.
    fn report(config: &[(&str, &str)], annotations: &str, metadata: &str, spec: &str) -> Report {
        let workload = yaml(
            "{metadata: {namespace: edge}, spec: {template: {metadata: {labels: {app: nginx}}, \
             spec: {containers: [{args: [/nginx-ingress-controller]}]}}}}",
        );
        let object = yaml(&format!(
            "{{metadata: {{namespace: shop, name: web, annotations: {{{annotations}}}}}, \
             spec: {{ingressClassName: nginx, defaultBackend: {{service: {{name: web}}}}}}}}"
        ));
        let service = format!("{{metadata: {{name: web, {metadata}}}, spec: {{{spec}}}}}");
        let config = config.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        render(
            &Controller::read(&workload).unwrap(),
            &config.collect(),
            &[],
            &[Ingress::read(&object).unwrap()],
            &[Service::read(&yaml(&service)).unwrap()],
        )
    }

    #[test]
    fn restrictions_of_the_load_balancer_are_carried_over_or_need_consent() {
        const EDGE: &str = "namespace: edge";
        const OPEN: &str = "type: LoadBalancer, selector: {app: nginx}";
        let guarded = &*format!("{OPEN}, loadBalancerSourceRanges: [10.0.0.0/8]");
        let with = |annotation: &str| {
            format!("{EDGE}, annotations: {{service.beta.kubernetes.io/{annotation}}}")
        };
        let own = |annotation: &str| format!("nginx.ingress.kubernetes.io/{annotation}");
        let listed = [("whitelist-source-range", "10.1.0.0/16,192.0.2.0/24")];
        let forwarded = [("use-forwarded-headers", "true")];
        for (report, expected) in [
            (report(&[], "", EDGE, OPEN), ""),
            (report(&[], "", EDGE, guarded), "10.0.0.0/8"),
            (report(&[], "", "namespace: shop", guarded), ""),
            (report(&[], "", &with("load-balancer-source-ranges: 10.0.0.0/8"), OPEN), "10.0.0.0/8"),
            (report(&listed, "", EDGE, guarded), "10.1.0.0/16"),
            (report(&forwarded, "", EDGE, guarded), "load-balancer-source-ranges"),
            (
                report(&[], "", &with("load-balancer-source-ranges: x"), OPEN),
                "load-balancer-source-ranges",
            ),
            (report(&[], "", &with("aws-load-balancer-scheme: internal"), OPEN), "internal"),
            (report(&[], "", EDGE, "selector: {app: nginx}"), "internal"),
            (report(&[], &own("whitelist-source-range: 10.2.0.0/16"), EDGE, guarded), "10.0.0.0/8"),
            (
                report(&[], &own("whitelist-source-range: 0.0.0.0/0"), EDGE, guarded),
                "10.0.0.0/8 ingress/shop/web",
            ),
            (report(&[], &own("satisfy: any"), EDGE, guarded), "10.0.0.0/8 ingress/shop/web"),
        ] {
            let class = IngressClass::read(&yaml(&report.text)).unwrap();
            let annotations = class.metadata.annotations.unwrap();
            let ranges = annotations.iter().filter(|(key, _)| key.ends_with("-source-range"));
            let names = report.losses.iter().map(|loss| loss.name.as_str());
            let seen: Vec<&str> = ranges.map(|(_, value)| value.as_str()).chain(names).collect();
            assert_eq!(seen.join(" "), expected, "{}", report.text);
        }
    }

    #[test]
    fn external_names_are_named() {
        let summary = |metadata| report(&[], "", metadata, "type: ExternalName").summary;
        assert!(summary("namespace: shop").contains("in full: 0 of 1"));
        assert!(summary("namespace: blog").contains("in full: 1 of 1"));
    }
}
