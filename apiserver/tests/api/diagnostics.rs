//! `/statusz` and `/flagz`.

use crate::support::Cluster;

#[tokio::test]
async fn status_and_flags_are_for_the_monitoring_group() {
    let flags = [("api-port".to_owned(), "443".to_owned())];
    let cluster = Cluster::start_with(|options| options.shown_flags = flags.into()).await;
    for (path, line) in [("/statusz", "Emulation version: 1.36\n"), ("/flagz", "api-port=443\n")] {
        assert_eq!(cluster.user("eve", &[]).get(path).await.code, 403);
        let page = cluster.user("ann", &["system:monitoring"]).get(path).await.ok();
        assert!(page.as_str().unwrap().contains(line), "{page}");
    }
    cluster.stop().await;
}
