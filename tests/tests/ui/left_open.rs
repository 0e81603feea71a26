//! Logs that follow, and a page that stays open while things happen to it.

use anyhow::{Result, ensure};
use kontiki_tests::eventually;

use super::{
    browser::Imported,
    site::{MARKUP, Site},
};

const LINES: &str = "#log > div";

#[tokio::test(flavor = "multi_thread")]
async fn open_page_follows_the_cluster_at_a_bounded_cost() -> Result<()> {
    let mut site = Site::start(Imported::AdminCertificate, &[]).await?;
    log_is_text_and_resumes_after_a_restart(&mut site).await?;
    log_keeps_its_newest_lines(&site).await?;
    site.browser.check_quiet(&["net::ERR_", "status of 503"])
}

async fn log_is_text_and_resumes_after_a_restart(site: &mut Site) -> Result<()> {
    site.kubelet.write([MARKUP, "\u{1b}[31mred\u{1b}[0m \u{1b}]0;title\u{7}bell\u{7}"]);
    site.browser.open("object/Pod/shop/api-abc-1/logs")?;
    let mut lines = vec![MARKUP, "red bell␇"];
    site.browser.lists(LINES, &lines).await?;
    site.kubelet.write(["before"]);
    lines.push("before");
    site.browser.lists(LINES, &lines).await?;

    site.server.kill()?;
    site.browser.sees("#connection", "The server does not answer.").await?;
    site.start_server().await?;
    // At the same time as the line before.
    site.kubelet.write(["after"]);
    lines.push("after");
    site.browser.lists(LINES, &lines).await?;
    site.set_pod_ready("api-abc-1", false).await?;
    site.browser.sees(".title", "CrashLoopBackOff").await?;
    site.browser.lists("#connection p", &[]).await?;

    site.browser.set_hidden(true).await?;
    eventually("a hidden page to stop following", || async {
        ensure!(site.kubelet.followers() == 0, "it follows");
        Ok(())
    })
    .await?;
    site.kubelet.write(["while hidden"]);
    lines.push("while hidden");
    site.browser.set_hidden(false).await?;
    site.browser.lists(LINES, &lines).await
}

async fn log_keeps_its_newest_lines(Site { browser, kubelet, .. }: &Site) -> Result<()> {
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
