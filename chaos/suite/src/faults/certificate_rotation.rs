//! Forces certificates to be renewed.
//!
//! Certificates are renewed when they are about to expire, so the fault makes them look old: a
//! server's by its clock, an agent's by replacing it with one that expires within seconds.

use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::{
    pki::{Authority, CertificateRequest},
    tls::{self, peer::Validity},
};
use kontiki_lab::Signal;

use super::{Fault, Injection, Scope, Target, rolling_restart};
use crate::testbed::{
    DATA_DIR, Testbed,
    preload::{self, Setting},
};

pub(super) const FAULT: Fault = Fault {
    name: "certificate-rotation",
    description: "a running server or agent renews its certificates",
    scope: Scope::Cluster,
    targets: &[Target::Leader, Target::Follower, Target::Worker],
    effects: &[],
    inject,
};

/// Less than a third of the lifetime, so that renewal is due.
const SERVER_REMAINDER: Duration = Duration::from_secs(100 * 86_400);
/// The lifetime of the agent's short-lived certificate, which is long enough for the agent to
/// start.
const AGENT_REMAINDER: Duration = Duration::from_secs(12);

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (testbed, host) = (fault.testbed, &fault.hosts[0]);
    let renewals = || testbed.log(host).matches("are renewed").count();
    let before = renewals();
    let until_renewed = || {
        testbed.until("new certificates", || {
            ensure!(renewals() > before, "{host} has not renewed them");
            Ok(())
        })
    };
    if testbed.is_server(host) {
        let offset = remainder(testbed, host)?.saturating_sub(SERVER_REMAINDER).as_millis();
        preload::set(testbed, host, Setting::ClockOffsetMilliseconds, offset.try_into()?)?;
        until_renewed()?;
        preload::set(testbed, host, Setting::ClockOffsetMilliseconds, 0)
    } else {
        testbed.stop(host, Signal::Terminate);
        let expires = testbed.now() + AGENT_REMAINDER.as_secs_f64();
        replace_certificate(testbed, host)?;
        rolling_restart::start(testbed, host)?;
        until_renewed()?;
        // Wait until the old certificate expires. Its connections must be replaced by then.
        testbed.sleep(Duration::from_secs_f64((expires - testbed.now()).max(0.0)))
    }
}

/// The time until the certificates of a server expire.
pub(super) fn remainder(testbed: &Testbed, server: &str) -> Result<Duration> {
    let chain = fs::read_to_string(testbed.path(server, DATA_DIR)?.join("pki/admin.crt"))?;
    let validity = Validity::from_certificate(&tls::certificates(&chain)?[0]);
    let end = validity.context("admin.crt is no certificate")?.not_after;
    Ok(Duration::from_secs(end.as_secs()).saturating_sub(UNIX_EPOCH.elapsed()?))
}

fn replace_certificate(testbed: &Testbed, worker: &str) -> Result<()> {
    let pki = testbed.path(&testbed.servers[0], DATA_DIR)?.join("pki");
    let read = |name| fs::read_to_string(pki.join(name));
    let authority = Authority { certificate_pem: read("ca.crt")?, key_pem: read("ca.key")? };
    let request =
        CertificateRequest::client(&format!("system:node:{worker}"), Some("system:nodes"));
    let identity = authority.issue(&CertificateRequest { lifetime: AGENT_REMAINDER, ..request })?;
    let pki = testbed.path(worker, "/var/lib/kontiki/pki")?;
    fs::write(pki.join("kubelet-client.key"), identity.key_pem)?;
    Ok(fs::write(pki.join("kubelet-client.crt"), identity.chain_pem)?)
}
