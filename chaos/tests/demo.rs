//! The end of the demonstration after a step has failed.

use kontiki_chaos::scenario;
use kontiki_lab::cluster::Cluster;

#[test]
fn demo_hands_over_a_cluster_whose_first_server_is_off() {
    let cluster = Cluster::builder().binary("/bin/sleep").build().unwrap();
    cluster.start("s1", &["1000".to_owned()]).unwrap();
    cluster.lab().power_off("s1").unwrap();
    let commands = scenario::hand_over(&cluster).unwrap();
    let init = cluster.lab().host("s1").unwrap().init_pid().unwrap();
    assert_eq!(commands, format!("nsenter --target {init} --all    # on s1"));
    assert_eq!(cluster.daemon("s1").unwrap().exit_status(), None);
}
