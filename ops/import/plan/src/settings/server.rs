//! What a server carries over from the flags of its control node.

use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use kontiki_access::serving::CipherSuites;

use super::{
    Settings, Translation, encryption, gates, is_among, k3s, refused, tables, unknown,
    validate_server,
};
use crate::{
    findings::{Finding, accept, listed},
    flags::Flags,
    source::ControlPlane,
};

/// Translates the flags of one control node, except for its keys, names and addresses, and for the
/// settings of the whole cluster, which the plan has.
pub fn server_settings(control_plane: &ControlPlane) -> (Settings, Vec<Finding>) {
    let control_plane = &control_plane.expanded();
    let ControlPlane { api_server, controller_manager, scheduler, .. } = control_plane;
    let mut translation = Translation::default();
    if api_server.is_empty() {
        return (translation.settings, translation.findings);
    }
    translation.carry_all(api_server, tables::API_SERVER_CARRIED);
    translation.carry_all(controller_manager, tables::CONTROLLERS_CARRIED);
    translation.carry(scheduler, "config", "scheduler-config");
    listener(control_plane, &mut translation);
    authorization(api_server, &mut translation);
    admission(api_server, &mut translation);
    auditing(api_server, &mut translation);
    let programs = [api_server, controller_manager, scheduler];
    let gates = gates::taken(&programs, "the control plane", &mut translation.findings);
    if !gates.is_empty() {
        translation.set("feature-gates", gates);
    }

    translation.findings.extend(gates::apis_turned_on(api_server));
    translation.findings.extend(encryption::findings(control_plane));
    translation.findings.extend(lost_flags(control_plane));
    translation.note_files();
    if let Err(error) = validate(control_plane, &translation.settings) {
        translation.findings.push(refused(&error));
    }
    (translation.settings, translation.findings)
}

/// The address and the TLS settings of the API's port.
fn listener(control_plane: &ControlPlane, translation: &mut Translation) {
    let flags = &control_plane.api_server;
    // The API server of k3s listens on loopback, behind the port of k3s itself.
    let listening = if control_plane.is_k3s() { &control_plane.k3s } else { flags };
    let address = listening.given("bind-address");
    if address.is_some_and(|text| !text.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())) {
        translation.carry(listening, "bind-address", "bind-address");
    }
    // Leaving out the suites and versions that Kontiki lacks only refuses more clients.
    let suites = flags.items("tls-cipher-suites");
    let is_supported =
        |name: &&str| CipherSuites::select("VersionTLS12", &[(*name).to_owned()]).is_ok();
    let supported: Vec<&str> = suites.iter().copied().filter(is_supported).collect();
    let has_no_suite_left = !suites.is_empty() && supported.is_empty();
    if flags.get("tls-min-version") == Some("VersionTLS13") || has_no_suite_left {
        translation.set("tls-min-version", "VersionTLS13");
    }
    if !supported.is_empty() {
        translation.set("tls-cipher-suites", supported);
    }
}

fn authorization(flags: &Flags, translation: &mut Translation) {
    let mut modes = flags.items("authorization-mode");
    if modes.contains(&"ABAC") {
        modes.retain(|mode| *mode != "ABAC");
        translation.findings.push(Finding::opens(
            accept::AUTHORIZATION,
            "Kontiki has no authorizer ABAC, so its users lose their rights.",
            "Give them roles.",
        ));
    } else if modes.is_empty() && flags.given("authorization-config").is_none() {
        translation.findings.push(Finding::opens(
            accept::AUTHORIZATION,
            "The API server allows every request, and Kontiki asks for roles.",
            "Give your users and pods roles, or set authorization-mode: AlwaysAllow.",
        ));
    }
    // Kubernetes ignores flags that have no effect, and Kontiki refuses them.
    if !modes.contains(&"Webhook") {
        translation.remove_all("authorization-webhook-*");
    }
    if flags.given("authentication-token-webhook-config-file").is_none() {
        translation.remove_all("authentication-token-webhook-*");
    }
    if flags.given("oidc-issuer-url").is_none() {
        translation.remove_all("oidc-*");
    }
    if !modes.is_empty() && modes != ["Node", "RBAC"] {
        translation.set("authorization-mode", modes);
    }
}

fn admission(flags: &Flags, translation: &mut Translation) {
    let is_known = |name: &&str| is_among(tables::ADMISSION_PLUGINS, name);
    for key in ["enable-admission-plugins", "disable-admission-plugins"] {
        let known: Vec<&str> = flags.items(key).into_iter().filter(is_known).collect();
        if !known.is_empty() {
            translation.set(key, known);
        }
    }
    let enabled = flags.items("enable-admission-plugins");
    if let Some(names) = listed(enabled.into_iter().filter(|name| !is_known(name))) {
        translation.findings.push(Finding::opens(
            accept::ADMISSION,
            format!("Kontiki lacks these admission plugins: {names}."),
            "Put admission policies in their place.",
        ));
    }
    if !flags.is_true("allow-privileged") {
        translation.findings.push(Finding::opens(
            accept::PRIVILEGED,
            "The API server refuses privileged containers, and Kontiki has no such switch.",
            "Enforce the level baseline of Pod Security.",
        ));
    }
}

fn auditing(flags: &Flags, translation: &mut Translation) {
    let has_log = flags.given("audit-log-path").is_some();
    let has_webhook = flags.given("audit-webhook-config-file").is_some();
    // Kubernetes records nothing without both a policy and a destination.
    if flags.given("audit-policy-file").is_none() || !(has_log || has_webhook) {
        translation.remove_all("audit-*");
        return;
    }
    if !has_webhook {
        translation.remove_all("audit-webhook-*");
    }
    if flags.given("audit-webhook-mode").is_some_and(|mode| mode != "batch") {
        translation.remove_all("audit-webhook-batch-*");
    }
    if flags.switch("audit-webhook-batch-throttle-enable") == Some(false) {
        translation
            .remove_all("audit-webhook-batch-throttle-qps audit-webhook-batch-throttle-burst");
    }
    if !flags.is_true("audit-webhook-truncate-enabled") {
        translation.remove_all("audit-webhook-truncate-*");
    }
    if !has_log {
        translation.remove_all("audit-log-*");
        return;
    }
    for (name, value, text, remedy) in [
        (
            "audit-log-format",
            "legacy",
            "Kontiki writes the audit log as JSON, not in the format legacy.",
            "Adapt what reads it.",
        ),
        (
            "audit-log-mode",
            "blocking-strict",
            "Kontiki does not refuse requests when it cannot write the audit log.",
            "Use an audit webhook in the mode blocking-strict.",
        ),
    ] {
        if flags.get(name) == Some(value) {
            translation.findings.push(Finding::opens(accept::AUDIT, text, remedy));
        }
    }
}

fn lost_flags(control_plane: &ControlPlane) -> Vec<Finding> {
    let mut findings = k3s::findings(&control_plane.k3s);
    let api_server = &control_plane.api_server;
    let known = [
        tables::PROCESS,
        tables::API_SERVER_CARRIED,
        tables::API_SERVER_TRANSLATED,
        tables::API_SERVER_HARMLESS,
    ];
    if let Some(names) = unknown(api_server, &known) {
        findings.push(Finding::opens(
            accept::FLAGS,
            format!("Kontiki has no equivalent of these flags of the API server: {names}."),
            "Make sure that you can do without them.",
        ));
    }
    if api_server.given("service-account-signing-endpoint").is_some() {
        findings.push(Finding::blocker(
            "Another program signs the tokens of service accounts, which Kontiki cannot ask.",
            "Give the API server a --service-account-signing-key-file first.",
        ));
    }
    let known = [tables::PROCESS, tables::CONTROLLERS_CARRIED, tables::CONTROLLERS_KNOWN];
    for (program, flags) in [
        ("controller manager", &control_plane.controller_manager),
        ("scheduler", &control_plane.scheduler),
    ] {
        findings.extend(unknown(flags, &known).map(|names| {
            Finding::note(
                format!("These flags of the {program} are dropped: {names}."),
                "Make sure that their defaults will do.",
            )
        }));
    }
    findings
}

/// Validates the settings. Where their files can be read, it also checks that those exist, and that
/// the settings of admission name only plugins that are on, which Kubernetes does not require.
fn validate(control_plane: &ControlPlane, settings: &Settings) -> Result<()> {
    let mut settings = settings.clone();
    let file = |settings: &Settings, key: &str| control_plane.file(settings.get(key)?.as_str()?);
    let scheduler = file(&settings, "scheduler-config");
    settings.remove("scheduler-config");
    settings.extend(
        scheduler.map(|path| {
            ("scheduler-config".to_owned(), path.to_string_lossy().into_owned().into())
        }),
    );
    validate_server(&settings)?;

    for key in tables::FILES.split_whitespace() {
        if let Some(path) = file(&settings, key) {
            ensure!(path.exists(), "--{key} {} does not exist", path.display());
        }
    }
    if let Some(path) = file(&settings, "admission-control-config-file") {
        let place = || format!("--admission-control-config-file {}", path.display());
        let configuration = kontiki_admission::Configuration::load(&path).with_context(place)?;
        let flags = &control_plane.api_server;
        for plugin in &configuration.plugins {
            let is_in = |flag: &str| flags.items(flag).contains(&plugin.as_str());
            let is_on = is_in("enable-admission-plugins")
                || !(is_in("disable-admission-plugins") || is_among(OPTIONAL_PLUGINS, plugin));
            ensure!(is_on, "{} names the plugin {plugin}, which is off", place());
        }
    }
    Ok(())
}

/// The admission plugins that have settings and are off by default.
const OPTIONAL_PLUGINS: &str =
    "EventRateLimit ImagePolicyWebhook PodNodeSelector PodTolerationRestriction";
