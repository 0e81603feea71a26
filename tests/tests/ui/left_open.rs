//! Logs that follow, and a page that stays open while things happen to it.

use anyhow::{Result, ensure};
use kontiki_tests::eventually;

use super::{
    browser::Imported,
    fixture::{Fixture, MARKUP},
};

const LINES: &str = "#log > div";

#[tokio::test(flavor = "multi_thread")]
async fn open_page_follows_the_cluster_at_a_bounded_cost() -> Result<()> {
    let mut fixture = Fixture::start(Imported::AdminCertificate, &[]).await?;
    log_is_text_and_resumes_after_a_restart(&mut fixture).await?;
    log_keeps_its_newest_lines(&fixture).await?;
    fixture.browser.check_quiet(&["net::ERR_", "status of 503"])
}

async fn log_is_text_and_resumes_after_a_restart(fixture: &mut Fixture) -> Result<()> {
    fixture.kubelet.write([MARKUP, "\u{1b}[31mred\u{1b}[0m \u{1b}]0;title\u{7}bell\u{7}"]);
    fixture.browser.open("object/Pod/shop/api-abc-1/logs")?;
    let mut lines = vec![MARKUP, "red bell␇"];
    fixture.browser.lists(LINES, &lines).await?;
    fixture.kubelet.write(["before"]);
    lines.push("before");
    fixture.browser.lists(LINES, &lines).await?;

    fixture.server.kill()?;
    fixture.browser.sees("#connection", "The server does not answer.").await?;
    fixture.start_server().await?;
    // At the same time as the line before.
    fixture.kubelet.write(["after"]);
    lines.push("after");
    fixture.browser.lists(LINES, &lines).await?;
    fixture.set_pod_ready("api-abc-1", false).await?;
    fixture.browser.sees(".title", "CrashLoopBackOff").await?;
    fixture.browser.lists("#connection p", &[]).await?;

    fixture.browser.set_hidden(true).await?;
    eventually("a hidden page to stop following", || async {
        ensure!(fixture.kubelet.followers() == 0, "it follows");
        Ok(())
    })
    .await?;
    fixture.kubelet.write(["while hidden"]);
    lines.push("while hidden");
    fixture.browser.set_hidden(false).await?;
    fixture.browser.lists(LINES, &lines).await
}

async fn log_keeps_its_newest_lines(Fixture { browser, kubelet, .. }: &Fixture) -> Result<()> {
    kubelet.write((1..=20_000).map(|number| format!("line {number}")));
    kubelet.write(["x".repeat(1 << 20)]);
    browser.sees("#log > :last-child", "xxx…").await?;
    browser.lists("#log > :first-child", &["line 15002"]).await?;
    let facts = "const log = document.getElementById('log');
        const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 5;
        return [log.childElementCount, log.lastChild.innerText.length <= 2001, atEnd]";
    assert_eq!(browser.run(facts)?, kontiki_json::json!([5000, true, true]));
    browser.click("//label[.='Previous run']").await?;
    browser.lists(LINES, &["the run before"]).await?;
    browser.sees("main", "End of the log").await
}
