//! Which containers restart, and that no container runs twice.

use expect_test::expect;

use super::*;

#[test]
fn container_in_unknown_state_is_stopped_before_restart() {
    for (declared, name) in [
        ("main web", "web"),
        ("init setup\nmain web", "setup"),
        ("init proxy sidecar\nmain web", "proxy"),
    ] {
        let world = format!("pod restart=Always\n{declared}\nsandbox s0 ready");
        let actions = |state: &str| {
            let world = World::read(&format!("{world}\ncontainer {name}/0 s0 {state}"));
            let World { pod, runtime, state } = &world;
            describe(&plan(PlanInput { pod, runtime, state, now: at(NOW) }))
        };
        assert_eq!(actions("unknown"), format!("kill {name}/0 within 30 s: Unknown\n"));
        assert_eq!(actions("exited code=255 ago=1"), format!("start {name}/1\n"));
    }
}

#[test]
fn older_duplicate_of_running_container_is_stopped() {
    check(
        "
        pod restart=Always
        main web
        sandbox s0 notready
        sandbox s1 ready
        container web/0 s0 running
        container web/1 s1 running
        ",
        expect![[r#"
            kill web/0 within 30 s: SandboxChanged
        "#]],
    );
}

#[test]
fn container_restart_policy_overrides_pod() {
    let pod = "
        pod restart=Always
        main web restart=Never
        sandbox s0 ready
        ";
    check(
        &format!(
            "{pod}\nmain log\ncontainer web/0 s0 exited code=1 ago=1\ncontainer log/0 s0 running"
        ),
        expect![""],
    );
    check(
        &format!("{pod}\ncontainer web/0 s0 exited code=1 ago=1"),
        expect![[r#"
            stop sandbox s0
            Finished: stopped
        "#]],
    );
}

#[test]
fn restart_all_rule_restarts_init_containers_too() {
    let pod = "
        pod restart=Never
        init setup
        main web restart=Never all-on=42
        main log
        sandbox s0 ready
        container setup/0 s0 exited code=0 ago=300
        container web/0 s0 exited code=42 ago=10
        ";
    check(
        &format!("{pod}\ncontainer log/0 s0 running"),
        expect![[r#"
            kill log/0 within 0 s: RestartAll
        "#]],
    );
    check(
        &format!("{pod}\ncontainer log/0 s0 exited code=137 ago=9"),
        expect![[r#"
            start setup/1
        "#]],
    );
}

#[test]
fn evicted_pod_has_one_second_and_releases_volumes() {
    let pod = "
        main web
        evicted
        ";
    check(
        &format!("pod restart=Always\n{pod}\nsandbox s0 ready\ncontainer web/0 s0 running"),
        expect![[r#"
            kill web/0 within 1 s: PodEnds
            Evicted: stopping
        "#]],
    );
    check(
        &format!("pod restart=Always phase=Failed\n{pod}\nsandbox s0 notready"),
        expect![[r#"
            release volumes
            Finished: stopped
        "#]],
    );
    check(
        &format!("pod restart=Always\n{pod}"),
        expect![[r#"
            Evicted: stopped
        "#]],
    );
}

#[test]
fn first_restart_is_immediate_then_backs_off() {
    check(
        "
        pod restart=Always
        main web
        sandbox s0 ready
        container web/0 s0 exited code=1 ago=1
        ",
        expect![[r#"
            start web/1
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        sandbox s0 ready
        container web/1 s0 exited code=1 ago=4
        container web/0 s0 exited code=1 ago=9
        backoff web delay=10 started=8
        ",
        expect![[r#"
            web waits: CrashLoopBackOff back-off 10s restarting failed container=web pod=web_default(u1)
            look again in 6 s
        "#]],
    );
}

#[test]
fn failed_probes_stop_the_container() {
    let pod = "
        pod restart=Always
        main web liveness startup
        sandbox s0 ready
        container web/0 s0 running
        ";
    check(
        &format!("{pod}\nfailed-probe web/0 liveness"),
        expect![[r#"
            kill web/0 within 30 s: Liveness
        "#]],
    );
    check(
        &format!("{pod}\nfailed-probe web/0 startup"),
        expect![[r#"
            kill web/0 within 30 s: Startup
        "#]],
    );
}

#[test]
fn lost_sandbox_is_replaced_and_counts_as_restart() {
    check(
        "
        pod restart=Always
        main web
        sandbox s0 notready
        container web/0 s0 exited code=255 ago=3
        ",
        expect![[r#"
            create sandbox 1
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        sandbox s0 notready
        sandbox s1 ready
        container web/0 s0 exited code=255 ago=3
        ",
        expect![[r#"
            start web/1
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        sandbox s0 notready
        container web/0 s0 running
        ",
        expect![[r#"
            kill web/0 within 30 s: SandboxChanged
        "#]],
    );
}
