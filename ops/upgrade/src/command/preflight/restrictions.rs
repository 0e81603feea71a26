//! Routes, Gateways and backends with a restriction for another controller.

use std::collections::BTreeSet;

use anyhow::Result;
use kontiki_annotations::foreign::{self, Restriction};
use kontiki_api::{Object, ingress};
use kontiki_client::Client;

use super::{
    Finding,
    objects::{self, name_of},
    routes::Routes,
};

pub(super) async fn find(client: &Client) -> Result<BTreeSet<Finding>> {
    let routes = Routes::read(client).await?;
    let mut findings = BTreeSet::new();
    let mut add = |object: String, restrictions: Vec<Restriction<'_>>| {
        findings.extend(restrictions.iter().map(|restriction| Finding {
            object: object.clone(),
            problem: restriction.to_string(),
            remedy: restriction.remedy(),
        }));
    };
    for object in &routes.ingresses {
        let class =
            routes.classes.iter().find(|class| ingress::class(object) == Some(class.name()));
        add(name_of(object), foreign::on_ingress(object, class.map(|class| &**class)));
    }
    for route in &routes.attached {
        let key = route.key();
        let name = objects::name(route.kind().name(), &key.namespace, &key.name);
        add(name, foreign::on_object(route.meta()));
    }
    for accepted in &routes.gateways {
        let gateway = &*accepted.gateway;
        add(name_of(gateway), foreign::on_object(&gateway.metadata));
        for set in &accepted.sets {
            add(name_of(&**set), foreign::on_object(&set.metadata));
        }
        let mut classes = routes.gateway_classes.iter();
        if let Some(class) = classes.find(|class| class.name() == gateway.spec.gateway_class_name) {
            add(name_of(&**class), foreign::on_object(&class.metadata));
        }
    }
    for backend in routes.backends.iter().filter(|backend| !backend.is_by_url) {
        if let Some(service) = routes.services.get(&backend.service) {
            add(name_of(service), foreign::on_service(service));
        }
    }
    Ok(findings)
}
