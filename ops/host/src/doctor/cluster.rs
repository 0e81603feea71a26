//! Fetches the data for the cluster checks of `kontiki doctor`. [`members`] and [`objects`] turn
//! the responses into findings.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures::{FutureExt, future::join_all};
use http::{Method, Request, header};
use jiff::Timestamp;
use kontiki_base::tls::{Identity, Roots};
use kontiki_client::{
    Body, Client, ConnectOptions, Error, ServerList,
    client::{escape, segment},
};
use kontiki_command::{
    object::{items, ready_endpoints},
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_json::Value;
use kontiki_membership::join::wire::MemberStatusList;
use kontiki_routes::paths::MEMBER_STATUS_PATH;

use super::{
    Environment, backups, members, objects,
    report::{Check, Finding, Outcome},
};

const NO_SERVER: &str =
    "check that the servers run (`kontiki doctor` there), and that no firewall is in between";

pub(super) async fn checks(environment: &Environment, timeout: Duration) -> Vec<Check> {
    let host = environment.host.as_ref().and_then(|host| host.as_ref().ok());
    let state = host.and_then(|host| host.state.as_ref());
    if state.is_some_and(|state| state.cluster.store_only) {
        let why = "it is a store only; see `kontiki member status`";
        return vec![Check::new("cluster", Outcome::Skipped(why.to_owned()))];
    }
    if !environment.connection.has_kubeconfig() {
        let why = "there is no kubeconfig; name one with --kubeconfig";
        let mut checks = vec![Check::new("cluster", Outcome::Skipped(why.to_owned()))];
        if let Some((host, state)) = host.zip(state).filter(|(host, _)| host.server.is_none()) {
            let reached = reach_as_node(&host.data_dir, &state.servers);
            checks.insert(0, run("servers", timeout, reached).await);
        }
        return checks;
    }
    let failed = |finding| vec![Check::new("api", Outcome::Found(vec![finding]))];
    let session = match environment.connection.open() {
        Ok(session) => session,
        Err(error) => {
            return failed(Finding::error(format!("{error:#}"), "correct the kubeconfig"));
        }
    };
    let probed = tokio::time::timeout(timeout, probe(&session.client)).await;
    let probed = probed.unwrap_or_else(|_| Err(anyhow::anyhow!("no response within {timeout:?}")));
    let probe = match probed {
        Ok(probe) if probe.status == 401 => {
            return failed(Finding::error(
                "the servers refuse the kubeconfig's credentials",
                "use a current kubeconfig",
            ));
        }
        Ok(probe) => probe,
        Err(why) => return failed(Finding::error(format!("no server responds: {why}"), NO_SERVER)),
    };
    let cluster = Cluster {
        session: &session,
        flags: &environment.connection,
        now: probe.time.unwrap_or_else(Timestamp::now),
        began: Instant::now(),
    };
    let mut wanted = vec![
        ("members", cluster.members().boxed_local()),
        ("servers", cluster.servers().boxed_local()),
    ];
    let mut checks = Vec::new();
    if probe.status == 200 {
        checks.push(Check::new("api", Outcome::Found(Vec::new())));
        wanted.extend([
            ("nodes", cluster.nodes().boxed_local()),
            ("apiservices", cluster.api_services().boxed_local()),
            ("webhooks", cluster.webhooks().boxed_local()),
            ("pods", cluster.stuck("pods", objects::pod_problem).boxed_local()),
            ("claims", cluster.claims().boxed_local()),
            ("namespaces", cluster.stuck("namespaces", objects::namespace_problem).boxed_local()),
        ]);
    } else {
        let message =
            "the API is not ready: its server is starting, or reaches no majority of the members";
        checks = failed(Finding::error(message, "if that lasts, start the other servers"));
    }
    let others = join_all(wanted.into_iter().map(|(name, check)| run(name, timeout, check)));
    let backups = cluster.backups(probe.status == 200, timeout).boxed_local();
    let (others, backups) = futures::join!(others, backups);
    checks.extend(others.into_iter().chain(backups));
    checks
}

/// Runs a check with a timeout. The check is reported as skipped if it gets 403 Forbidden.
async fn run(
    name: &'static str,
    timeout: Duration,
    check: impl Future<Output = Result<Vec<Finding>>>,
) -> Check {
    let failed = |why: String| {
        let remedy = "repair what the other checks report, or raise --timeout";
        Outcome::Found(vec![Finding::error(format!("the check has failed: {why}"), remedy)])
    };
    let outcome = match tokio::time::timeout(timeout, check).await {
        Ok(Ok(findings)) => Outcome::Found(findings),
        Ok(Err(error)) if error.downcast_ref().is_some_and(Error::is_forbidden) => {
            Outcome::Skipped(error.to_string())
        }
        Ok(Err(error)) => failed(format!("{error:#}")),
        Err(_) => failed(format!("no result within {timeout:?}")),
    };
    Check::new(name, outcome)
}

/// A response of `/readyz`.
struct Probe {
    status: u16,
    /// The server's clock.
    time: Option<Timestamp>,
    /// The server's clock minus this host's clock, in seconds. Any difference that the duration of
    /// the request could explain is not counted.
    skew: i64,
}

async fn probe(client: &Client) -> Result<Probe> {
    let request = Request::get("/readyz").body(Body::empty())?;
    let sent = Timestamp::now();
    let response = client.send_request(request).await.map_err(anyhow::Error::from_boxed)?;
    let date = response.headers().get(header::DATE).and_then(|date| date.to_str().ok());
    let time =
        date.and_then(|date| jiff::fmt::rfc2822::parse(date).ok()).map(|time| time.timestamp());
    let own = |time: Timestamp| time.clamp(sent, Timestamp::now().max(sent));
    let skew = time.map_or(0, |time| time.as_second() - own(time).as_second());
    Ok(Probe { status: response.status().as_u16(), time, skew })
}

/// Reports a server on which a permanent loop is down.
async fn failed_loops(client: &Client, name: &str) -> Result<Option<Finding>> {
    let request = Request::get("/healthz/loops").body(Body::empty())?;
    let response = client.send_request(request).await.map_err(anyhow::Error::from_boxed)?;
    let message = format!("an internal loop of server {name} is down");
    let remedy = "its /healthz/loops names the loop, and its log has the cause";
    match response.status().as_u16() {
        // Servers before 0.4.0 lack this check and respond with 404, or as witnesses with 400.
        200 | 400 | 404 => Ok(None),
        500 => Ok(Some(Finding::error(message, remedy))),
        status => anyhow::bail!("HTTP {status}"),
    }
}

/// On a worker, which has no kubeconfig: whether it reaches its servers with its own certificate.
async fn reach_as_node(data_dir: &Path, servers: &[String]) -> Result<Vec<Finding>> {
    let file = |name: &str| data_dir.join("pki").join(name);
    let roots = Roots::load(&file("ca.crt"))?;
    let identity = Identity::load(&file("kubelet-client.crt"), &file("kubelet-client.key")).ok();
    let mut clients = Vec::new();
    for server in servers {
        let (servers, roots, identity) =
            (ServerList::new(vec![server.clone()]), roots.clone(), identity.clone());
        clients.push(Client::remote(ConnectOptions { servers, roots, identity })?);
    }
    let probes = join_all(clients.iter().map(probe)).await;
    let has_one = probes.iter().flatten().any(|probe| probe.status == 200);
    let severity = if has_one { Finding::warning } else { Finding::error };
    let of_server = |(server, probe): (&String, Result<Probe>)| match probe {
        Ok(Probe { status: 200, skew, .. }) => members::clock(server, skew),
        Ok(Probe { status, .. }) => {
            Some(severity(format!("{server} is not ready (HTTP {status})"), NO_SERVER))
        }
        Err(why) => Some(severity(format!("cannot reach {why}"), NO_SERVER)),
    };
    Ok(servers.iter().zip(probes).filter_map(of_server).collect())
}

struct Cluster<'a> {
    session: &'a Session,
    flags: &'a ConnectionArguments,
    /// The time at which the checks began, according to the server if it sent a `Date` header.
    now: Timestamp,
    began: Instant,
}

impl Cluster<'_> {
    async fn statuses(&self) -> Result<MemberStatusList> {
        Ok(kontiki_json::from_value(self.session.get(MEMBER_STATUS_PATH, Accept::Json).await?)?)
    }

    async fn members(&self) -> Result<Vec<Finding>> {
        Ok(members::findings(&self.statuses().await?))
    }

    /// Checks clock, alarms and loops of each member that the cluster reports as reachable.
    async fn servers(&self) -> Result<Vec<Finding>> {
        let examine = async |name: &str, address: &str| -> Result<Vec<Finding>> {
            let client = self.flags.with_server(address).open()?.client;
            let skew = probe(&client).await.map_err(anyhow::Error::msg)?.skew;
            let metrics = client.call(Method::GET, "/metrics", None).await?.body;
            let alarms = members::alarms(name, &String::from_utf8_lossy(&metrics));
            let loops = failed_loops(&client, name).await.unwrap_or_else(|error| {
                let message = format!("the loops of server {name} were not checked: {error:#}");
                Some(Finding::warning(message, "read its /healthz"))
            });
            Ok(alarms.into_iter().chain(members::clock(name, skew)).chain(loops).collect())
        };
        let statuses = self.statuses().await?;
        let reachable =
            statuses.members.iter().filter(|status| status.reachable).map(|status| &status.member);
        let all = reachable.map(|member| {
            examine(&member.name, member.witness_address.as_ref().unwrap_or(&member.api_address))
                .map(|findings| {
                    findings.unwrap_or_else(|error| {
                        let message = format!("server {} was not checked: {error:#}", member.name);
                        vec![Finding::warning(message, "run `kontiki doctor` on it")]
                    })
                })
        });
        Ok(join_all(all).await.concat())
    }

    /// Runs the backup check. Returns `None` if the check does not apply, or if the members cannot
    /// be listed, which another check reports.
    async fn backups(&self, is_api_ready: bool, timeout: Duration) -> Option<Check> {
        let members = tokio::time::timeout(timeout, self.statuses()).await.ok()?.ok()?;
        let mut applies = true;
        let findings = async {
            let mut coverage = backups::Coverage::default();
            if is_api_ready {
                self.each("/api/v1/persistentvolumes", |volume| coverage.add_volume(volume))
                    .await?;
                self.each("/api/v1/persistentvolumeclaims", |claim| coverage.add_claim(claim))
                    .await?;
            }
            let found = backups::check(self.flags, &members, &coverage, self.now).await?;
            applies = found.is_some();
            anyhow::Ok(found.unwrap_or_default())
        };
        let check = run("backups", timeout, findings).await;
        applies.then_some(check)
    }

    /// Visits the objects of a collection, page by page.
    async fn each(&self, collection: &str, mut visit: impl FnMut(&Value)) -> Result<()> {
        let mut token = String::new();
        loop {
            let uri = format!("{collection}?limit=500&continue={}", escape(&token));
            let page = self.session.get(&uri, Accept::Json).await?;
            items(&page["items"]).iter().for_each(&mut visit);
            match page["metadata"]["continue"].as_str().filter(|next| !next.is_empty()) {
                Some(next) => next.clone_into(&mut token),
                None => return Ok(()),
            }
        }
    }

    async fn nodes(&self) -> Result<Vec<Finding>> {
        let version = self.session.get("/version", Accept::Json).await?;
        let mut nodes = objects::Nodes::new(&version, self.now);
        let visit =
            |lease: &Value| nodes.add_lease(lease, self.began.elapsed().as_secs().cast_signed());
        self.each("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", visit).await?;
        self.each("/api/v1/nodes", |node| nodes.add(node)).await?;
        Ok(nodes.findings())
    }

    async fn api_services(&self) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        let visit = |service: &Value| findings.extend(objects::api_service(service));
        self.each("/apis/apiregistration.k8s.io/v1/apiservices", visit).await?;
        Ok(findings)
    }

    async fn webhooks(&self) -> Result<Vec<Finding>> {
        let mut webhooks = Vec::new();
        for kind in ["mutating", "validating"] {
            let collection =
                format!("/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations");
            self.each(&collection, |object| webhooks.extend_from_slice(items(&object["webhooks"])))
                .await?;
        }
        let mut findings = Vec::new();
        for webhook in &webhooks {
            let service = &webhook["clientConfig"]["service"];
            let Some((namespace, name)) =
                service["namespace"].as_str().zip(service["name"].as_str())
            else {
                continue;
            };
            let scope = format!("namespaces/{}", segment(namespace));
            let labels = escape(&format!("kubernetes.io/service-name={name}"));
            let uri =
                format!("/apis/discovery.k8s.io/v1/{scope}/endpointslices?labelSelector={labels}");
            if ready_endpoints(items(&self.session.get(&uri, Accept::Json).await?["items"])) > 0 {
                continue;
            }
            let service =
                self.session.find(&format!("/api/v1/{scope}/services/{}", segment(name))).await?;
            if service.is_none_or(|service| service["spec"]["type"] != "ExternalName") {
                findings.push(objects::webhook_without_endpoints(webhook, namespace, name));
            }
        }
        Ok(findings)
    }

    async fn claims(&self) -> Result<Vec<Finding>> {
        let claims = self.stuck("persistentvolumeclaims", objects::claim_problem).await?;
        let volumes = match self.stuck("persistentvolumes", objects::volume_problem).await {
            // The findings about claims need no right to volumes.
            Err(error) if error.downcast_ref().is_some_and(Error::is_forbidden) => Vec::new(),
            found => found?,
        };
        Ok([claims, volumes].concat())
    }

    async fn stuck(&self, resource: &str, problem: objects::Problem) -> Result<Vec<Finding>> {
        let mut stuck = objects::Groups::default();
        let visit = |object: &Value| {
            if let Some(problem) = problem(object, self.now) {
                stuck.add(problem, object);
            }
        };
        self.each(&format!("/api/v1/{resource}"), visit).await?;
        Ok(stuck.warnings())
    }
}
