//! The order in which a pod starts, and starts that fail.

use expect_test::expect;

use super::check;

#[test]
fn volumes_sandbox_and_containers_are_created_in_order() {
    check(
        "
        pod restart=Always
        main web
        volumes pending
        ",
        expect![[r#"
            prepare volumes
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        ",
        expect![[r#"
            create sandbox 0
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        main log
        sandbox s0 ready
        ",
        expect![[r#"
            start web/0
            start log/0
        "#]],
    );
    check(
        "
        pod restart=Always
        main web
        main log
        sandbox s0 ready
        container log/0 s0 running
        starting web
        ",
        expect![[r#""#]],
    );
}

#[test]
fn init_containers_run_in_order() {
    let pod = "
        pod restart=Always
        init first
        init second
        main web
        sandbox s0 ready
        ";
    check(
        pod,
        expect![[r#"
            start first/0
        "#]],
    );
    check(&format!("{pod}\ncontainer first/0 s0 running"), expect![[r#""#]]);
    check(
        &format!("{pod}\ncontainer first/0 s0 exited code=0 ago=1"),
        expect![[r#"
            start second/0
        "#]],
    );
    check(
        &format!("{pod}\ncontainer first/0 s0 exited code=3 ago=1"),
        expect![[r#"
            start first/1
        "#]],
    );
    check(
        &format!(
            "{pod}\ncontainer first/0 s0 exited ago=9\ncontainer second/0 s0 exited code=0 ago=1"
        ),
        expect![[r#"
            start web/0
        "#]],
    );
}

#[test]
fn sidecar_starts_in_order_and_is_restarted() {
    let pod = "
        pod restart=Never
        init proxy sidecar startup
        init migrate
        main job
        sandbox s0 ready
        ";
    check(&format!("{pod}\ncontainer proxy/0 s0 running"), expect![[r#""#]]);
    check(
        &format!("{pod}\ncontainer proxy/0 s0 running\npassed-probe proxy/0 startup"),
        expect![[r#"
            start migrate/0
        "#]],
    );
    check(
        &format!(
            "{pod}\ncontainer proxy/0 s0 exited code=1 ago=1\ncontainer migrate/0 s0 exited ago=9\ncontainer job/0 s0 running"
        ),
        expect![[r#"
            start proxy/1
        "#]],
    );
}

#[test]
fn post_start_hook_blocks_later_containers() {
    let pod = "
        pod restart=Always
        main proxy hook
        main web liveness
        main log
        sandbox s0 ready
        ";
    check(
        pod,
        expect![[r#"
            start proxy/0
        "#]],
    );
    check(&format!("{pod}\ncontainer proxy/0 s0 running\nstarting proxy"), expect![""]);
    check(
        &format!("{pod}\ncontainer proxy/0 s0 running"),
        expect![[r#"
            start web/0
            start log/0
        "#]],
    );
    // Running containers are still checked, and a back-off affects only its container.
    check(
        &format!(
            "{pod}
            container web/0 s0 running
            failed-probe web/0 liveness
            container proxy/0 s0 running
            starting proxy"
        ),
        expect![[r#"
            kill web/0 within 30 s: Liveness
        "#]],
    );
    check(
        &format!(
            "{pod}
            container proxy/0 s0 exited code=1 ago=4
            backoff proxy delay=10 started=8
            "
        ),
        expect![[r#"
            start web/0
            start log/0
            proxy waits: CrashLoopBackOff back-off 10s restarting failed container=proxy pod=web_default(u1)
            look again in 6 s
        "#]],
    );
    let sidecar = "
        pod restart=Always
        init proxy sidecar hook
        main web
        sandbox s0 ready
        container proxy/0 s0 running
        ";
    check(&format!("{sidecar}\nstarting proxy"), expect![""]);
    check(
        sidecar,
        expect![[r#"
            start web/0
        "#]],
    );
}

#[test]
fn failed_pull_is_shown_as_error_then_as_back_off() {
    let pod = "
        pod restart=Always
        main web
        sandbox s0 ready
        ";
    check(
        &format!("{pod}\nfailure web ago=1"),
        expect![[r#"
            web waits: ErrImagePull no such host
            look again in 1 s
        "#]],
    );
    check(
        &format!("{pod}\nfailure web ago=3"),
        expect![[r#"
            web waits: ImagePullBackOff Back-off pulling image "example/app": ErrImagePull: no such host
            look again in 7 s
        "#]],
    );
    // The status does not change while the pull is tried again.
    check(
        &format!("{pod}\nfailure web ago=10"),
        expect![[r#"
            start web/0
            web waits: ImagePullBackOff Back-off pulling image "example/app": ErrImagePull: no such host
        "#]],
    );
    check(
        &format!("{pod}\nfailure web ago=10\nstarting web"),
        expect![[r#"
            web waits: ImagePullBackOff Back-off pulling image "example/app": ErrImagePull: no such host
        "#]],
    );
}

#[test]
fn unstarted_container_is_recreated() {
    check(
        "
        pod restart=Always
        main web
        sandbox s0 ready
        container web/2 s0 created
        ",
        expect![[r#"
            start web/2 instead of web/2
        "#]],
    );
}

#[test]
fn ephemeral_containers_start_once() {
    let before = "
        pod restart=Always
        init setup
        main web
        ephemeral shell
        sandbox s0 ready
        container setup/0 s0 running
    ";
    check(
        before,
        expect![[r#"
        start shell/0
    "#]],
    );
    let with_shell = |container: &str| {
        format!(
            "
            pod restart=Always
            main web
            ephemeral shell target=web
            sandbox s0 ready
            container web/0 s0 running
            {container}
        "
        )
    };
    check(
        &with_shell(""),
        expect![[r#"
        start shell/0 looking at web/0
    "#]],
    );
    check(
        &with_shell("container shell/0 s0 created"),
        expect![[r#"
        start shell/0 instead of shell/0 looking at web/0
    "#]],
    );
    check(&with_shell("container shell/0 s0 running"), expect![""]);
    check(&with_shell("container shell/0 s0 exited code=1 ago=5"), expect![""]);
}
