//! `kontiki-chaos` from outside, on real clusters. These need root.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::Result;
use kontiki_json::{Value, json};

/// Runs the suite in a directory; returns its exit code and all that it printed.
fn chaos(directory: &Path, arguments: &str) -> Result<(i32, String)> {
    let mut command = Command::new(kontiki_testkit::programs::built("kontiki-chaos")?);
    command.args(arguments.split(' ')).current_dir(directory);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let lab = format!("kontiki-lab-{}-", child.id());
    let output = child.wait_with_output()?;
    assert_eq!(kontiki_lab::left_behind(&lab), [""; 0]);
    let text = String::from_utf8([output.stderr, output.stdout].concat())?;
    Ok((output.status.code().unwrap_or(-1), text))
}

fn report(run: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(run.join("report.json"))?)?)
}

/// What Chromium shows of a report.
fn rendered(run: &Path) -> Result<Value> {
    const SCRIPT: &str = "<script>
        const all = selector => [...document.querySelectorAll(selector)];
        const visible = selector => all(selector).filter(e => e.getBoundingClientRect().width > 0);
        document.body.textContent = JSON.stringify({
            heading: all('h1')[0].innerText,
            faults: visible('rect.fault').length,
            hasLeader: visible('rect.leader').length > 0,
            hasViolation: visible('details[open] summary').length > 0,
            overflows: document.documentElement.scrollWidth > innerWidth,
            external: all('[src], [href]').length,
        });</script>";
    let page = run.join("measured.html");
    fs::write(&page, fs::read_to_string(run.join("report.html"))? + SCRIPT)?;
    // `unshare --net` keeps Chromium off the network. As root, Chromium needs `--no-sandbox`.
    let output = Command::new("unshare")
        .args([
            "--net",
            "chromium",
            "--headless",
            "--disable-gpu",
            "--disable-background-networking",
        ])
        .args(rustix::process::geteuid().is_root().then_some("--no-sandbox"))
        .arg(format!("--user-data-dir={}", run.join("chromium").display()))
        .args(["--dump-dom", &format!("file://{}", page.display())])
        .output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let dom = String::from_utf8(output.stdout)?;
    let body = dom.split("<body>").nth(1).and_then(|rest| rest.split("</body>").next());
    Ok(serde_json::from_str(body.unwrap_or(&dom))?)
}

#[test]
fn the_cluster_survives_a_partition_a_crash_and_a_power_loss() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (code, text) = chaos(directory.path(), "run smoke --seed 1")?;
    assert_eq!(code, 0, "{text}\nThe report is in {}", directory.keep().display());
    let run = directory.path().join("chaos-reports/smoke-1");
    for invariant in report(&run)?["invariants"].as_array().unwrap() {
        // These invariants have scenarios of their own.
        let is_unused =
            ["containment", "failover", "leaks", "staleness", "verdicts", "witness", "writers"]
                .contains(&invariant["name"].as_str().unwrap());
        assert_eq!(invariant["observations"] == 0, is_unused, "{invariant}");
    }
    let expected = json!({
        "heading": "Passed: smoke", "faults": 4, "hasLeader": true, "hasViolation": false,
        "overflows": false, "external": 0,
    });
    assert_eq!(rendered(&run)?, expected);
    Ok(())
}

#[test]
fn a_deliberate_bug_is_found_and_replayed() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let scenario = "workers: 0\nload: 25\nsteps: [[{fault: pause, target: follower, seconds: 8}]]";
    fs::write(directory.path().join("own.yaml"), scenario)?;
    for arguments in
        ["run own.yaml --seed 7 --mutation ignore-compare", "replay chaos-reports/own-7"]
    {
        let (code, text) = chaos(directory.path(), arguments)?;
        assert_eq!(code, 1, "{text}");
        assert!(text.contains("a conditional write contradicts"), "{text}");
    }
    let [first, replay] =
        ["own-7", "own-7.2"].map(|run| directory.path().join("chaos-reports").join(run));
    assert_eq!(report(&first)?["plan"], report(&replay)?["plan"]);
    let page = rendered(&replay)?;
    assert_eq!([&page["heading"], &page["hasViolation"]], [&json!("Failed: own"), &json!(true)]);
    Ok(())
}

#[test]
fn wrong_arguments_are_explained_before_anything_starts() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for (arguments, expected_code, expected) in [
        ("list", 0, "leader-killed"),
        ("run", 2, "--random"),
        ("run fire", 2, "fire is neither a scenario"),
        ("run worker-lost --workers 0", 2, "needs workers"),
        ("run --random --duration 0s", 2, "use 1s to 1h"),
        ("run --pairs 25h", 2, "use 1s to 24h"),
        ("run --pairs 2h --binary absent", 2, "find absent"),
        ("run smoke --binary absent", 2, "find absent"),
        ("run failpoints --binary /bin/true", 2, "needs a binary with failpoints"),
        ("run mixed-releases --binary /bin/true", 2, "give --upgrade-from"),
        ("replay absent", 2, "read absent/report.json"),
    ] {
        let (code, text) = chaos(directory.path(), arguments)?;
        assert!(code == expected_code && text.contains(expected), "{arguments}: {code}, {text}");
    }
    assert_eq!(fs::read_dir(directory.path())?.count(), 0);
    Ok(())
}
