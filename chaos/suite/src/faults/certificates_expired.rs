//! Keeps all hosts off until their certificates have expired. Their clocks stay ahead afterwards.

use std::time::Duration;

use anyhow::{Result, ensure};
use http::Method;
use kontiki_base::tls::Identity;
use kontiki_lab::Signal;

use super::{Fault, Injection, Scope, Target, certificate_rotation};
use crate::{
    history::Effect,
    testbed::{
        DATA_DIR, Testbed, bounded,
        preload::{self, Setting},
    },
};

pub(super) const FAULT: Fault = Fault {
    name: "certificates-expired",
    description: "the hosts are off for more than a year; workers have a valid token",
    scope: Scope::Cluster,
    targets: &[Target::Hosts],
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject: |fault| return_after_expiry(fault, NO_EXPIRY),
};

pub(super) const WITH_TOKEN: Fault = Fault {
    name: "token-expired",
    description: "the hosts are off for more than a year; workers have to ask for a new token",
    inject: inject_with_expired_token,
    ..FAULT
};

const NO_EXPIRY: &str = "0s";
/// How long the certificates have been expired when the hosts return.
const EXPIRED_FOR: Duration = Duration::from_secs(30 * 86_400);

fn return_after_expiry(fault: &Injection<'_>, token_ttl: &str) -> Result<()> {
    let testbed = fault.testbed;
    give_workers_token(testbed, token_ttl)?;
    let offset = certificate_rotation::remainder(testbed, &testbed.servers[0])? + EXPIRED_FOR;
    let offset = i64::try_from(offset.as_millis())?;
    testbed.power_off(fault.hosts)?;
    fault.each(|testbed, host| {
        preload::set(testbed, host, Setting::ClockOffsetMilliseconds, offset)
    })?;
    fault.hold()?;
    fault.each(Testbed::power_on)
}

fn inject_with_expired_token(fault: &mut Injection<'_>) -> Result<()> {
    let testbed = fault.testbed;
    let pki = testbed.path(&testbed.servers[0], DATA_DIR)?.join("pki");
    let former_admin = Identity::load(&pki.join("admin.crt"), &pki.join("admin.key"))?;
    let count_remedies = |worker: &String| testbed.log(worker).matches("token create").count();
    let remedies_before: Vec<usize> = testbed.workers.iter().map(count_remedies).collect();
    return_after_expiry(fault, "24h")?;
    for server in &testbed.servers {
        testbed.until_ready(server)?;
        let client = testbed.kubernetes_as(server, former_admin.clone())?;
        let reply =
            testbed.runtime.block_on(bounded(client.call(Method::GET, "/api/v1/nodes", None)));
        ensure!(reply.is_err(), "{server} accepts an expired certificate");
    }
    for (worker, before) in testbed.workers.iter().zip(remedies_before) {
        testbed.until("the expired token to be refused", || {
            ensure!(
                count_remedies(worker) > before,
                "{worker} does not name `kontiki token create`"
            );
            Ok(())
        })?;
        testbed.stop(worker, Signal::Kill);
    }
    give_workers_token(testbed, NO_EXPIRY)?;
    testbed.workers.iter().try_for_each(|worker| testbed.start(worker))
}

/// Sets the token that the workers have from their next start on.
fn give_workers_token(testbed: &Testbed, ttl: &str) -> Result<()> {
    let words = ["token", "create", "--ttl", ttl];
    let token = testbed.until("a join token", || testbed.kontiki(&testbed.servers[0], &words))?;
    for worker in &testbed.workers {
        testbed.service(worker).environment.insert("KONTIKI_TOKEN", token.trim().into());
    }
    Ok(())
}
