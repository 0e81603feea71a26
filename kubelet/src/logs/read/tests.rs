//! Reading and following log files.

use super::*;

const LOG: &str = "2026-11-20T10:00:00Z stdout F one\n\
        2026-11-20T10:00:01Z stderr P tw\n\
        2026-11-20T10:00:01Z stderr F o\n\
        2026-11-20T10:00:02Z stdout F three\n";

#[tokio::test]
async fn output_need_not_be_utf8() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("0.log");
    std::fs::write(&log, b"2026-11-20T10:00:00Z stdout F caf\xe9 \xff\n").unwrap();
    for (limit_bytes, expected) in [(None, &b"caf\xe9 \xff\n"[..]), (Some(4), b"caf\xe9")] {
        let (sender, mut receiver) = mpsc::channel(100);
        let options = LogOptions { limit_bytes, ..LogOptions::default() };
        read(log.clone(), options, sender, async || false).await.unwrap();
        assert_eq!(receiver.recv().await.unwrap(), expected);
    }
}

#[tokio::test]
async fn tail_of_a_growing_log_has_no_more_lines_than_asked() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("0.log");
    std::fs::write(&log, LOG).unwrap();
    let (sender, mut receiver) = mpsc::channel(1);
    let options = LogOptions { tail_lines: Some(4), ..LogOptions::default() };
    let client = async {
        let mut last = receiver.recv().await;
        std::fs::write(&log, format!("{LOG}2026-11-20T10:00:03Z stdout F four\n")).unwrap();
        while let Some(line) = receiver.recv().await {
            last = Some(line);
        }
        last
    };
    let (outcome, last) = tokio::join!(read(log.clone(), options, sender, async || true), client);
    outcome.unwrap();
    assert_eq!(last.unwrap(), "three\n");
}

#[tokio::test]
async fn follower_reads_all_lines_across_rotation() {
    let line = |text: &str| format!("2026-11-20T10:00:00Z stdout F {text}\n");
    let dir = tempfile::tempdir().unwrap();
    let [log, old] = ["0.log", "0.log.1"].map(|name| dir.path().join(name));
    std::fs::write(&log, line("one")).unwrap();
    let mut source = LogFile::new(File::open(&log).await.unwrap()).await.unwrap();
    let (sender, mut receiver) = mpsc::channel(100);
    let mut selection = LineFilter::new(LogOptions::default());
    assert!(source.forward_lines(&mut selection, &sender).await.unwrap());
    assert!(source.next_after_rotation(&log).await.is_none());
    // The container still writes to the renamed log until it opens the new one.
    std::fs::rename(&log, &old).unwrap();
    assert!(source.next_after_rotation(&log).await.is_none(), "the new file does not exist yet");
    std::fs::write(&old, line("one") + &line("two")).unwrap();
    std::fs::write(&log, line("three")).unwrap();
    let is_alive = async || false;
    let follow = LogOptions { follow: true, ..LogOptions::default() };
    assert!(source.next_after_rotation(&log).await.is_some());
    assert!(source.forward_lines(&mut selection, &sender).await.unwrap());
    read(log, follow, sender, is_alive).await.unwrap();
    let mut seen = Vec::new();
    while let Some(part) = receiver.recv().await {
        seen.extend_from_slice(&part);
    }
    assert_eq!(String::from_utf8(seen).unwrap(), "one\ntwo\nthree\n");
}

async fn check(options: LogOptions, expected: &str) {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("0.log");
    std::fs::write(&log, LOG).unwrap();
    let (sender, mut receiver) = mpsc::channel(100);
    read(log, options, sender, || async { false }).await.unwrap();
    let mut text = String::new();
    while let Some(part) = receiver.recv().await {
        text.push_str(std::str::from_utf8(&part).unwrap());
    }
    assert_eq!(text, expected);
}

#[tokio::test]
async fn log_options_are_applied() {
    let all = LogOptions::default();
    check(all.clone(), "one\ntwo\nthree\n").await;
    check(LogOptions { tail_lines: Some(1), ..all.clone() }, "three\n").await;
    check(LogOptions { tail_lines: Some(0), ..all.clone() }, "").await;
    check(LogOptions { tail_lines: Some(99), ..all.clone() }, "one\ntwo\nthree\n").await;
    check(LogOptions { limit_bytes: Some(6), ..all.clone() }, "one\ntw").await;
    check(LogOptions { stream: Some("stderr".to_owned()), ..all.clone() }, "two\n").await;
    let since = Some("2026-11-20T10:00:02Z".parse().unwrap());
    check(LogOptions { since, ..all.clone() }, "three\n").await;
    check(
        LogOptions { timestamps: true, ..all.clone() },
        "2026-11-20T10:00:00Z one\n2026-11-20T10:00:01Z two\n2026-11-20T10:00:02Z three\n",
    )
    .await;
    check(LogOptions { follow: true, ..all }, "one\ntwo\nthree\n").await;
}
