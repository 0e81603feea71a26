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

use super::{controller::Controller, settings};

const PASSTHROUGH: &str = "nginx.ingress.kubernetes.io/ssl-passthrough";

pub(super) fn render(
    controller: &Controller,
    config: &BTreeMap<String, String>,
    classes: &[IngressClass],
    ingresses: &[Ingress],
    services: &[Service],
) -> String {
    let settings::Translation { defaults, mut remarks } = settings::translate(controller, config);
    let own_services = services.iter().filter(|service| controller.is_behind(service));
    remarks.extend(own_services.filter_map(settings::source_ranges));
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
    let mut unchanged = 0;
    for object in &served {
        let mut changes = changes(controller, object, &class, &served);
        changes.extend(services.iter().filter_map(|service| external_name(object, service)));
        if has_snippet(object) && !settings::allows_snippets(config) {
            changes.push(
                "its snippets will act, although allow-snippet-annotations is not on".to_owned(),
            );
        }
        unchanged += usize::from(changes.is_empty());
        section(&mut lines, &format!("Ingress {}/{}", object.namespace(), object.name()), &changes);
    }
    lines.extend([
        String::new(),
        format!("Understood in full: {unchanged} of {}.", count(served.len(), "Ingress object")),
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
    text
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
    changes.extend(super::lost_guards::remarks(object, served));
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
            ("enable-modsecurity", "false"),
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
        let report = render(&controller, &config, &[], &ingresses, &[]);
        expect_test::expect![[r##"
            # ingress-nginx edge/nginx
            #
            # Settings that the classes below do not cover:
            #   - allow-snippet-annotations: is not on, but snippets that are understood will act
            #   - --disable-catch-all=true: A defaultBackend OR A RULE WITHOUT A HOST WILL BE SERVED; refuse them with a ValidatingAdmissionPolicy
            #   - --tcp-services-configmap=edge/tcp: use a Service of type LoadBalancer, or a TCPRoute
            #   - block-cidrs: ENDS, AND MAY HAVE RESTRICTED ACCESS; use denylist-source-range on the class
            #   - limit-req-status-code: has no effect here
            #   - use-gzip: has no effect here
            #   - use-http2: HTTP/2 is always offered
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
                kontiki.dev/hsts: "true"
                kontiki.dev/location-snippet: "more_set_headers \"A: b\";\n"
                kontiki.dev/proxy-body-size: "1m"
                kontiki.dev/proxy-request-buffering: "on"
                kontiki.dev/whitelist-source-range: "10.0.0.0/8"
            spec: {controller: kontiki.dev/ingress}
        "##]].assert_eq(&report);
        let class = IngressClass::read(&yaml(&report)).unwrap();
        assert!(ingress::is_ours(&class));
    }

    #[test]
    fn source_ranges_and_external_names_of_services_are_named() {
        let workload = yaml(
            "{metadata: {namespace: edge}, spec: {template: {metadata: {labels: {app: nginx}}, \
             spec: {containers: [{args: [/nginx-ingress-controller]}]}}}}",
        );
        let controller = Controller::read(&workload).unwrap();
        let object = yaml(
            "{metadata: {namespace: shop, name: web}, \
             spec: {ingressClassName: nginx, defaultBackend: {service: {name: web}}}}",
        );
        let ingresses = [Ingress::read(&object).unwrap()];
        let report = |metadata: &str, spec: &str| {
            let service = format!("{{metadata: {{name: web, {metadata}}}, spec: {{{spec}}}}}");
            let services = [Service::read(&yaml(&service)).unwrap()];
            render(&controller, &BTreeMap::new(), &[], &ingresses, &services)
        };
        let guarded = "selector: {app: nginx}, loadBalancerSourceRanges: [10.0.0.0/8]";
        let annotated = "namespace: edge, \
            annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}";
        assert!(report("namespace: edge", guarded).contains("admit only 10.0.0.0/8"));
        assert!(report(annotated, "selector: {app: nginx}").contains("admit only 10.0.0.0/8"));
        assert!(!report(annotated, "selector: {app: other}").contains("admit only"));
        assert!(!report("namespace: shop", guarded).contains("admit only"));
        assert!(report("namespace: shop", "type: ExternalName").contains("in full: 0 of 1"));
        assert!(report("namespace: blog", "type: ExternalName").contains("in full: 1 of 1"));
    }
}
