use expect_test::expect;
use kontiki_command::render::columns;
use kontiki_json::json;

use super::*;

/// Voters with these names, of which the first leads. The cluster version is 3.
pub(crate) fn members(names: &[&str]) -> MemberStatusList {
    let member = |name: &&str| {
        json!({"id": "1", "name": name, "peerAddress": "", "apiAddress": "", "voter": true,
            "leader": *name == names[0], "reachable": true})
    };
    let members: Vec<_> = names.iter().map(member).collect();
    kontiki_json::from_value(json!({"clusterVersion": 3, "members": members})).unwrap()
}

/// A host in each line: its name, and what it reports. Names of servers begin with `s`.
fn plan(direction: Direction, text: &str) -> Plan {
    let binary = |name: &str| Binary {
        digest: name.repeat(64),
        release: format!("0.{name}"),
        problem: (name == "0").then(|| "it cannot be run".to_owned()),
    };
    let host = |line: &str| {
        let (name, facts) = line.trim().split_once(' ').unwrap();
        let role = if name.starts_with('s') { Role::Server } else { Role::Agent };
        let mut state = HostState { previous_level: 3, ..HostState::default() };
        let mut answer = None;
        for fact in facts.split_whitespace() {
            match fact.split_once('=').unwrap_or((fact, "")) {
                ("runs", name) => state.running = binary(name),
                ("next", name) => state.next = Some(binary(name)),
                ("previous", name) => state.previous = Some(binary(name)),
                ("upgrade", name) => state.upgrade = name.to_owned(),
                ("level", level) => state.previous_level = level.parse().unwrap(),
                ("trial", _) => state.on_trial = true,
                ("silent", _) => answer = Some(Response::Silent),
                ("down", _) => answer = Some(Response::NotReady),
                other => panic!("unknown: {other:?}"),
            }
        }
        (Host { name: name.to_owned(), role }, answer.unwrap_or(Response::State(Box::new(state))))
    };
    let hosts: Vec<_> = text.trim().lines().map(host).collect();
    let servers = hosts.iter().filter(|(host, _)| host.role == Role::Server);
    let members = members(&servers.map(|(host, _)| host.name.as_str()).collect::<Vec<_>>());
    Plan::new(hosts, direction, &members)
}

#[test]
fn followers_go_first_then_the_leader_then_agents() {
    let hosts = "
        a1 runs=1 next=2
        a2 runs=2
        a3 silent
        a4 down
        s1 runs=1 next=2
        s2 runs=2 next=2 trial upgrade=2030
        s3 runs=1 next=2";
    let plan = plan(Direction::Forward, hosts);
    expect![[r"
        HOST   ROLE     RUNS             GETS             ACTION
        s2     server   0.2 (22222222)   0.2 (22222222)   commit
        s3     server   0.1 (11111111)   0.2 (22222222)   restart
        s1     leader   0.1 (11111111)   0.2 (22222222)   restart
        a1     agent    0.1 (11111111)   0.2 (22222222)   restart
        a2     agent    0.2 (22222222)   -                none
        a3     agent    -                -                none: it does not answer
        a4     agent    -                -                none: its node is not ready
    "]]
    .assert_eq(&columns(&plan.table()));
    assert_eq!(plan.name("2031"), "2030", "an interrupted upgrade goes on");
    assert_eq!(plan.notes(), [""; 0]);
    plan.check_servers().unwrap();
    let left_out = plan.check_agents().unwrap_err().to_string();
    assert!(left_out.ends_with(&format!("a4: its node is not ready; {BY_HAND}")), "{left_out}");
}

#[test]
fn a_rollback_undoes_only_the_last_upgrade_agents_first() {
    let hosts = "
        s1 runs=3 previous=2 upgrade=2031
        s2 runs=2 previous=1 upgrade=2030
        w1 runs=3 previous=2 upgrade=2031 level=2";
    let plan = plan(Direction::Back, hosts);
    assert_eq!(plan.moves().map(|(host, _)| &host.name).collect::<Vec<_>>(), ["w1", "s1"]);
    plan.check_servers().unwrap();
    assert!(plan.notes()[0].starts_with("With fewer than three voters"));
    assert_eq!([plan.name("2032"), plan.name("1999")], ["2032", "2031+"]);
}

#[test]
fn the_same_binary_on_further_hosts_is_the_same_upgrade() {
    for (next, name) in [(2, "2030"), (3, "2031")] {
        let hosts = format!("s1 runs=2 previous=1 upgrade=2030\nw1 runs=1 next={next}");
        assert_eq!(plan(Direction::Forward, &hosts).name("2031"), name);
    }
}

#[test]
fn plans_that_would_do_harm_are_refused() {
    for (direction, hosts, reason) in [
        (Direction::Forward, "s1 runs=1 next=2\ns2 silent", BY_HAND),
        (Direction::Forward, "s1 runs=1\nw1 runs=1 next=0", "on w1 is broken: it cannot be run"),
        (Direction::Back, "s1 runs=2 previous=1 level=2", "understands cluster version 2, and"),
    ] {
        let plan = plan(direction, hosts);
        let error = plan.check_servers().and_then(|()| plan.check_binaries()).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn only_an_upgrade_has_a_release_to_check_from() {
    for (direction, hosts, expected) in [
        (Direction::Forward, "s1 runs=10 next=11\ns2 runs=9 next=11", Some(vec![0, 9])),
        (Direction::Forward, "s1 runs=2\nw1 runs=1 next=2", Some(vec![0, 2])),
        (Direction::Forward, "s1 runs=1", None),
        (Direction::Back, "s1 runs=2 previous=1", None),
    ] {
        assert_eq!(plan(direction, hosts).upgraded_release(), expected, "{hosts}");
    }
}
