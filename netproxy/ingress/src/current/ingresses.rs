//! The Ingresses of each host, and their translation.

use std::{
    cell::RefCell,
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::Service,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::{Object, ingress};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Change, Client, Informer, ListOptions, ObjectKey, Store};
use kontiki_routing::Host;
use parking_lot::Mutex;

use super::model::{Connections, Model};
use crate::observed::{Changes, Input, Pending, Unit};

/// Lists come in pages, so that their text is never in memory at once.
const PAGE: u32 = 250;

/// The Ingresses of all classes that affect a host.
type ByHost = HashMap<Host, Vec<Arc<Ingress>>>;

pub(super) struct Ingresses {
    store: Store<Ingress>,
    classes: Store<IngressClass>,
    by_host: Arc<Mutex<ByHost>>,
    /// The classes that this node serves.
    ours: BTreeSet<String>,
    external_names: bool,
    #[cfg(test)]
    pub(super) injected: Option<kontiki_routing::Route>,
}

impl Ingresses {
    pub(super) async fn start(
        client: &Client,
        changes: &Arc<Changes>,
        external_names: bool,
        tasks: &Tasks,
    ) -> Ingresses {
        let all = || ListOptions { limit: Some(PAGE), ..ListOptions::default() };
        let ingresses = Ingresses {
            store: Informer::start(client.clone(), all(), tasks),
            classes: Informer::start(client.clone(), all(), tasks),
            by_host: Arc::default(),
            ours: BTreeSet::new(),
            external_names,
            #[cfg(test)]
            injected: None,
        };
        let (wake, by_host) = (changes.clone(), ingresses.by_host.clone());
        ingresses.store.on_change(move |change| {
            let hosts = index(&mut by_host.lock(), change);
            if change.old.as_deref().map(meaning) != change.new.as_deref().map(meaning) {
                wake.record(|pending| {
                    pending.inputs.extend(hosts.iter().cloned().map(Input::Host));
                    pending.units.extend(hosts.into_iter().map(Unit::Host));
                });
            }
        });
        let wake = changes.clone();
        ingresses.classes.on_change(move |_| wake.record(|pending| pending.classes = true));
        ingresses.store.synced().await;
        ingresses.classes.synced().await;
        ingresses
    }

    pub(super) fn update(&mut self, pending: &mut Pending, is_serving: bool) {
        if !pending.classes && !pending.nodes {
            return;
        }
        let classes = self.classes.list();
        let ours = classes.iter().filter(|class| is_serving && ingress::is_ours(class));
        let ours: BTreeSet<String> = ours.map(|class| class.name().to_owned()).collect();
        if ours != self.ours {
            self.ours = ours;
            pending.units.extend(self.by_host.lock().keys().cloned().map(Unit::Host));
        }
    }

    fn is_served(&self, one: &Ingress) -> bool {
        ingress::class(one).is_some_and(|class| self.ours.contains(class))
    }

    pub(super) fn served(&self) -> impl Iterator<Item = Arc<Ingress>> {
        self.store.list().into_iter().filter(|one| self.is_served(one))
    }

    pub(super) fn translate(&self, host: &Host, services: &Store<Service>) -> Model {
        let inputs = RefCell::new(BTreeSet::new());
        let service = |key: &ObjectKey| {
            inputs.borrow_mut().insert(Input::Service(key.clone()));
            services.get(key)
        };
        let ingresses = |wanted: &Host| {
            if wanted != host {
                inputs.borrow_mut().insert(Input::Host(wanted.clone()));
            }
            let mut all = self.by_host.lock().get(wanted).cloned().unwrap_or_default();
            all.retain(|one| self.is_served(one));
            all
        };
        let external_names = self.external_names;
        let sources = kontiki_annotations::Sources {
            ingresses: &ingresses,
            service: &service,
            external_names,
        };
        let site = kontiki_annotations::site(host, &sources);
        let routes = site.routes.into_iter();
        #[cfg(test)]
        let routes = routes.chain(self.injected.clone().filter(|_| *host == Host::Any));
        Model {
            routes: routes.collect(),
            connections: site.tls.map(|tls| Box::new(Connections::Ingress(tls))),
            inputs: inputs.into_inner(),
        }
    }

    #[cfg(test)]
    pub(super) fn has_passed(&self, revision: u64) -> bool {
        self.store.revision().min(self.classes.revision()) >= revision
    }
}

/// What routes depend on, which the status is not.
fn meaning(one: &Ingress) -> impl PartialEq {
    (&one.spec, &one.metadata.annotations, &one.metadata.creation_timestamp)
}

/// Returns the hosts that the Ingress had or has.
fn index(by_host: &mut ByHost, change: &Change<Ingress>) -> Vec<Host> {
    let mut hosts = Vec::new();
    if let Some(old) = &change.old {
        for host in kontiki_annotations::hosts(old) {
            let all = by_host.entry(host.clone()).or_default();
            all.retain(|one| (one.name(), one.namespace()) != (old.name(), old.namespace()));
            if all.is_empty() {
                by_host.remove(&host);
            }
            hosts.push(host);
        }
    }
    if let Some(new) = &change.new {
        for host in kontiki_annotations::hosts(new) {
            let all = by_host.entry(host.clone()).or_default();
            all.push(new.clone());
            hosts.push(host);
        }
    }
    hosts
}
