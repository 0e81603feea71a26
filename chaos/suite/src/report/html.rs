//! The report as one page without scripts or external files.

use super::{Checked, Percentiles, Report, timeline};
use crate::{
    history::{History, Injected, Outage},
    invariants::Violation,
};

const STYLE: &str = include_str!("style.css");

pub(super) fn render(report: &Report<'_>, history: &History) -> String {
    let Report { verdict, plan, operations, .. } = report;
    let (name, seed, scenario) = (escape(&plan.name), plan.seed, &plan.scenario);
    let note = |title, text: &Option<String>| {
        text.iter().map(|text| format!("<p>{title}: {}</p>", escape(text))).collect::<String>()
    };
    format!(
        r#"<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{verdict:?}: {name}, seed {seed}</title><style>{STYLE}</style>
<header class="{verdict:?}"><h1>{verdict:?}: {name}</h1><p>{description}</p>
<p>Seed {seed} · {servers} servers · {workers} workers · {seconds:.0} s · {operations} operations checked</p>
{mutation}{error}<pre>{replay}</pre></header>
{violations}
<h2>Timeline</h2><div class="scroll">{timeline}</div>
<p class="legend"><i class="fault"></i>fault <i class="recovery"></i>recovery
<i class="good"></i>all succeed or are ready <i class="mixed"></i>some <i class="bad"></i>none
<i class="leader"></i>leader, with its term <i class="follower"></i>follower
<i class="track"></i>no observation</p>
<h2>Invariants</h2>{invariants}
<h2>Faults</h2>{faults}{outages}
<h2>Recovery</h2><p>From the end of a step until writes succeed on every server, nodes and pods are
ready, and requests succeed on every path.</p>{recovery}
</html>
"#,
        description = escape(&scenario.description),
        servers = scenario.servers,
        workers = scenario.workers,
        seconds = history.ended,
        mutation = note("Deliberate bug", &plan.mutation),
        error = note("Ended early", &report.error),
        replay = escape(&report.replay),
        violations = report.invariants.iter().map(violations).collect::<String>(),
        timeline = timeline::render(report, history),
        invariants = table(
            ["Invariant", "Result", "Observations", "What must hold"],
            report.invariants.iter().map(invariant)
        ),
        faults = table(
            ["Fault", "Hosts", "Start", "Duration", "Longest write pause", "Recovery", "Details"],
            report.faults.iter().map(|injected| fault(injected, history))
        ),
        outages = report.outages.iter().map(outage).collect::<String>(),
        recovery = table(
            ["Fault", "Count", "p50", "p99", "Max"],
            report.recovery.iter().map(|(name, times)| recovery(name, times))
        ),
    )
}

fn violations(Checked { name, violation_count, violations, .. }: &Checked) -> String {
    if violations.is_empty() {
        return String::new();
    }
    let items = violations.iter().enumerate().map(|(index, Violation { at, message, evidence })| {
        let (message, evidence) = (escape(message), escape(&evidence.join("\n")));
        let open = if index == 0 { " open" } else { "" };
        format!("<details{open}><summary>{at:.1} s: {message}</summary><pre>{evidence}</pre></details>")
    });
    format!("<h2>Violations of {name}: {violation_count}</h2>{}", items.collect::<String>())
}

fn invariant(checked: &Checked) -> [String; 4] {
    let result = match (checked.violation_count, checked.observations) {
        (0, 0) => "not exercised",
        (0, _) => "holds",
        _ => "VIOLATED",
    };
    [checked.name, result, &checked.observations.to_string(), checked.description]
        .map(str::to_owned)
}

fn fault(fault: &Injected, history: &History) -> [String; 7] {
    [
        fault.fault.clone(),
        fault.hosts.join(", "),
        seconds(fault.began),
        seconds(fault.ended - fault.began),
        seconds(history.longest_write_pause(fault.began, fault.settled)),
        fault.recovery.map_or_else(|| "not recovered".to_owned(), seconds),
        fault.details.join("; "),
    ]
}

fn outage(outage: &Outage) -> String {
    format!("<p>{}</p>", escape(&outage.to_string()))
}

fn recovery(name: &str, times: &Percentiles) -> [String; 5] {
    [
        name.to_owned(),
        times.count.to_string(),
        seconds(times.p50),
        seconds(times.p99),
        seconds(times.max),
    ]
}

fn seconds(time: f64) -> String {
    format!("{time:.1} s")
}

fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let row =
        |cells: [String; N]| format!("<tr><td>{}\n", cells.map(|cell| escape(&cell)).join("<td>"));
    format!(
        "<div class=\"scroll\"><table><tr><th>{}\n{}</table></div>",
        head.join("<th>"),
        rows.map(row).collect::<String>()
    )
}

/// For text between tags.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
