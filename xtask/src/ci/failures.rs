//! Says at the end of a run why tests have failed. A cluster's test prints hundreds of lines, and
//! nextest does not repeat those of a test that passed at its second try.

/// How many tests are shown, and how much of each.
const TESTS_MAX: usize = 5;
const LINES_MAX: usize = 20;
const PANIC_LINES: usize = 4;
const LINE_LENGTH_MAX: usize = 240;

/// Returns the failed tests of nextest's JUnit report, each with the last panic of a failed try
/// and the end of its standard error. The cause of a returned error is at that end.
pub(super) fn describe(report: &str) -> String {
    let has_failed = |case: &&str| case.contains("<failure") || case.contains("<error");
    let failed: Vec<&str> = report.split("<testcase").skip(1).filter(has_failed).collect();
    let shown: String = failed.iter().take(TESTS_MAX).map(|case| describe_case(case)).collect();
    match failed.len().saturating_sub(TESTS_MAX) {
        0 => shown,
        others => format!("{shown}{others} more have failed\n"),
    }
}

fn describe_case(case: &str) -> String {
    let name = between(case, " name=\"", "\"");
    let errors = unescape(between(case, "<system-err>", "</system-err>"));
    let lines = without_backtraces(&errors);
    let mut text = format!("{name} has failed, and ended with:\n");
    let (start, end) = lines.split_at(lines.len().saturating_sub(LINES_MAX));
    // The logs of a test's servers follow its panic.
    let panic = start.iter().rposition(|line| line.contains("panicked at")).unwrap_or(start.len());
    for line in start[panic..].iter().take(PANIC_LINES).chain(end) {
        text.push_str("    ");
        text.extend(line.chars().take(LINE_LENGTH_MAX));
        text.push('\n');
    }
    text
}

/// Returns the lines that say something. The frames of a backtrace are indented.
fn without_backtraces(text: &str) -> Vec<&str> {
    let mut is_backtrace = false;
    let is_kept = |line: &&str| {
        is_backtrace = line.eq_ignore_ascii_case("stack backtrace:")
            || (is_backtrace && line.starts_with(' '));
        !is_backtrace && !line.trim().is_empty()
    };
    text.lines().filter(is_kept).collect()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let rest = text.split_once(start).map_or("", |(_, rest)| rest);
    rest.split_once(end).map_or("", |(inner, _)| inner)
}

fn unescape(text: &str) -> String {
    let entities =
        [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    entities.iter().fold(text.to_owned(), |text, (entity, sign)| text.replace(entity, sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flaky_test_is_shown_with_the_end_of_its_failed_try() {
        let progress = "stack backtrace:\n   0: task\nprogress\n".repeat(100);
        let report = format!(
            r#"<testsuite name="lab">
            <testcase name="good" classname="lab" time="0.1"/>
            <testcase name="flaky" classname="lab" time="0.2">
                <failure message="test passed on attempt 2/2" type="flaky failure"/>
                <flakyFailure message="Error" type="test failure with exit code 101">Error
                    <system-out>running 1 test</system-out>
                    <system-err>thread panicked at a.rs
{progress}Error: &quot;a &lt;b&gt; &amp;lt;&quot;

Stack backtrace:
   0: main
                    </system-err>
                </flakyFailure>
            </testcase>"#
        );
        let text = describe(&report);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "flaky has failed, and ended with:");
        assert_eq!(lines[1], "    thread panicked at a.rs");
        assert_eq!(lines[PANIC_LINES + LINES_MAX..], ["    Error: \"a <b> &lt;\""]);
    }
}
