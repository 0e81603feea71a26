//! How a pod stops, and what is removed afterwards.

use expect_test::expect;

use super::check;

#[test]
fn sidecar_stops_last_within_the_grace_period() {
    let pod = "
        pod restart=Always deleted=30 stopping=12
        init proxy sidecar
        init cache sidecar
        main web
        sandbox s0 ready
        container proxy/0 s0 running
        container cache/0 s0 running
        ";
    check(
        &format!("{pod}\ncontainer web/0 s0 running"),
        expect![[r#"
            kill web/0 within 30 s: PodEnds
            Deleted: stopping
        "#]],
    );
    check(
        &format!("{pod}\ncontainer web/0 s0 exited code=0 ago=1"),
        expect![[r#"
            kill cache/0 within 18 s: PodEnds
            Deleted: stopping
        "#]],
    );
}

#[test]
fn sidecar_is_not_killed_before_the_deadline() {
    check(
        "
        pod restart=Always deleted=30 stopping=12 uncharged-ms=500
        init proxy sidecar
        main web
        sandbox s0 ready
        container proxy/0 s0 running
        ",
        expect![[r#"
            kill proxy/0 within 19 s: PodEnds
            Deleted: stopping
        "#]],
    );
}

#[test]
fn sidecars_stop_together_when_the_grace_period_is_over() {
    check(
        "
        pod restart=Always deleted=30 stopping=30
        init proxy sidecar
        init cache sidecar
        main web
        sandbox s0 ready
        container proxy/0 s0 running
        container cache/0 s0 running
        ",
        expect![[r#"
            kill proxy/0 within 2 s: PodEnds
            kill cache/0 within 2 s: PodEnds
            Deleted: stopping
        "#]],
    );
}

#[test]
fn sidecar_of_a_deleted_and_evicted_pod_has_until_the_earlier_deadline() {
    let pod = "
        pod restart=Always deleted=30 stopping=12
        init proxy sidecar
        main web
        sandbox s0 ready
        container proxy/0 s0 running
        ";
    check(
        &format!("{pod}evicted shutdown grace=20 ago=5"),
        expect![[r#"
            kill proxy/0 within 15 s: PodEnds
            Deleted: stopping
        "#]],
    );
    check(
        &format!("{pod}evicted shutdown grace=20 ago=1"),
        expect![[r#"
            kill proxy/0 within 18 s: PodEnds
            Deleted: stopping
        "#]],
    );
}

#[test]
fn claims_are_released_after_the_containers_and_before_everything_else() {
    let deleted = "pod restart=Always deleted=30\nmain web\nsandbox s0 ready\nclaims\n";
    check(
        &format!("{deleted}container web/0 s0 running"),
        expect![[r#"
            kill web/0 within 30 s: PodEnds
            Deleted: stopping
        "#]],
    );
    check(
        &format!("{deleted}container web/0 s0 exited code=0 ago=1"),
        expect![[r#"
            unprepare claims
            Deleted: stopped
        "#]],
    );
    check(
        "pod restart=Never\nmain web\nsandbox s0 ready\nclaims\ncontainer web/0 s0 exited code=0 ago=1",
        expect![[r#"
            unprepare claims
            Finished: stopped
        "#]],
    );
}

#[test]
fn deleted_pod_is_removed_after_its_containers_have_stopped() {
    check(
        "
        pod restart=Always deleted=30
        main web
        sandbox s0 ready
        container web/0 s0 exited code=0 ago=1
        ",
        expect![[r#"
            tear down
            Deleted: stopped
        "#]],
    );
    check(
        "
        pod restart=Always deleted=30
        main web
        torn-down
        ",
        expect![[r#"
            Deleted: gone
        "#]],
    );
}

#[test]
fn termination_waits_for_starting_container() {
    check(
        "
        pod restart=Always deleted=30
        main web
        sandbox s0 ready
        starting web
        ",
        expect![[r#"
            Deleted: stopping
        "#]],
    );
}

#[test]
fn forced_deletion_has_two_seconds_of_grace() {
    check(
        "
        pod restart=Always removed deleted=0
        main web
        sandbox s0 ready
        container web/0 s0 running
        ",
        expect![[r#"
            kill web/0 within 2 s: PodEnds
            Removed: stopping
        "#]],
    );
}

#[test]
fn completed_pod_keeps_its_containers() {
    check(
        "
        pod restart=OnFailure
        main job
        sandbox s0 ready
        container job/0 s0 exited code=0 ago=1
        ",
        expect![[r#"
            stop sandbox s0
            Finished: stopped
        "#]],
    );
    check(
        "
        pod restart=Never
        main job
        main other
        sandbox s0 ready
        container job/0 s0 exited code=1 ago=1
        container other/0 s0 running
        ",
        expect![[r#""#]],
    );
    check(
        "
        pod restart=Never
        init setup
        main job
        sandbox s0 ready
        container setup/0 s0 exited code=1 ago=1
        ",
        expect![[r#"
            stop sandbox s0
            Finished: stopped
        "#]],
    );
}

#[test]
fn completed_pod_stays_completed_while_sandbox_stops() {
    for containers in [
        "init setup\ncontainer setup/0 s0 exited code=1 ago=1",
        "container job/0 s0 exited code=1 ago=1",
    ] {
        for sandbox in ["ready", "notready"] {
            check(
                &format!(
                    "
                    pod restart=Never
                    main job
                    {containers}
                    sandbox s0 {sandbox}
                    stopping-sandbox s0
                    "
                ),
                expect![[r#"
                    Finished: stopping
                "#]],
            );
        }
    }
}

#[test]
fn pod_stops_after_active_deadline() {
    check(
        "
        pod restart=Always deadline=60 started=61
        main web
        sandbox s0 ready
        container web/0 s0 running
        ",
        expect![[r#"
            kill web/0 within 30 s: PodEnds
            DeadlineExceeded: stopping
        "#]],
    );
    check(
        "
        pod restart=Always deadline=60 started=20
        main web
        sandbox s0 ready
        container web/0 s0 running
        ",
        expect![[r#"
            look again in 40 s
        "#]],
    );
}

#[test]
fn old_containers_and_empty_sandboxes_are_removed() {
    check(
        "
        pod restart=Always
        main web
        sandbox s0 notready
        sandbox s1 ready
        container web/0 s0 exited code=1 ago=300
        container web/1 s1 exited code=1 ago=200
        container web/2 s1 running
        ",
        expect![[r#"
            collect ["web/0"] ["s0"]
        "#]],
    );
}

#[test]
fn ephemeral_containers_do_not_keep_pod_running() {
    check(
        "
        pod restart=Never
        main job
        ephemeral shell
        sandbox s0 ready
        container job/0 s0 exited code=0 ago=1
        container shell/0 s0 running
        ",
        expect![[r#"
            kill shell/0 within 30 s: PodEnds
            Finished: stopping
        "#]],
    );
}
