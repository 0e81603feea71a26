//! What each key means, and how it is refused.

use std::net::SocketAddr;

use super::*;

fn parse(domains: &str, others: &str) -> Result<Settings, ParseError> {
    let data = [("stubDomains", domains), ("upstreamNameservers", others)];
    Settings::parse(&data.map(|(key, text)| (key.to_owned(), text.to_owned())).into())
}

#[test]
fn longest_domain_chooses_the_resolvers() {
    let domains =
        r#"{"Corp.example": ["10.1.0.53"], "eu.corp.example.": ["[fd00::53]:5353", "fd00::54"]}"#;
    let rows = [
        ("corp.example.", "", "10.1.0.53:53"),
        ("WWW.corp.EXAMPLE.", "", "10.1.0.53:53"),
        ("db.eu.corp.example.", "", "[fd00::53]:5353 [fd00::54]:53"),
        ("notcorp.example.", "", "the node's"),
        ("notcorp.example.", r#"["192.0.2.53", "192.0.2.54:54"]"#, "192.0.2.53:53 192.0.2.54:54"),
        ("corp.example.", r#"["192.0.2.53"]"#, "10.1.0.53:53"),
    ];
    for (name, others, expected) in rows {
        let settings = parse(domains, others).expect("valid settings");
        let servers = settings.resolvers.for_name(&Name::from_ascii(name).expect("a name"));
        let servers = servers
            .map(|servers| servers.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(" "));
        assert_eq!(servers.as_deref().unwrap_or("the node's"), expected, "{name} {others}");
    }
    assert_eq!(parse("", " \n").unwrap(), Settings::default());
}

#[test]
fn errors_name_the_key_and_the_value() {
    let rows = [
        ("corp.example: 10.1.0.53", "", "stubDomains: expected value"),
        (r#"{"a..b": ["10.1.0.53"]}"#, "", r#"stubDomains: "a..b" is not a domain"#),
        (r#"{"a": []}"#, "", r#"stubDomains: "a" needs a name and a resolver"#),
        (r#"{"": ["10.1.0.53"]}"#, "", r#"stubDomains: "" needs a name and a resolver"#),
        (r#"{"a": ["ns.a"]}"#, "", r#"stubDomains: "ns.a" is not an address"#),
        ("", r#"["8.8.8"]"#, r#"upstreamNameservers: "8.8.8" is not an address"#),
    ];
    for (domains, others, expected) in rows {
        let error = parse(domains, others).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

fn parse_one(key: &str, text: &str) -> Result<Settings, ParseError> {
    Settings::parse(&[(key.to_owned(), text.to_owned())].into())
}

fn name(text: &str) -> Name {
    Name::from_ascii(text).expect("a name")
}

#[test]
fn hosts_are_read_as_editors_write_them() {
    let text =
        "\u{feff}# Home\r\n\r\n192.0.2.1\tNAS.home. my_nas # old\r\nfd00::1 nas.home nas.home";
    let hosts = parse_one("hosts", text).unwrap().hosts;
    let addresses = hosts.addresses(&name("nas.HOME.")).unwrap();
    assert_eq!(format!("{addresses:?}"), "[192.0.2.1, fd00::1]");
    assert_eq!(hosts.names(addresses[0]).unwrap(), [name("nas.home."), name("my_nas.")]);
    assert_eq!(hosts.addresses(&name("old.")), None);
    for end in ["\n", "\r"] {
        let other = parse_one("hosts", &text.replace("\r\n", end)).unwrap().hosts;
        assert_eq!(other.addresses(&name("nas.home.")), Some(addresses), "{end:?}");
    }
}

#[test]
fn the_most_specific_rewrite_applies() {
    let rules = r#"{"*.a": "lb.a", "*.old.a": "*.new", "git.old.a": "git", "www.a": "www.a"}"#;
    let rewrites = parse_one("rewrites", rules).unwrap().rewrites;
    let rows = [
        ("a.", None),
        ("x.y.A.", Some("lb.a.")),
        ("lb.a.", None),
        ("www.a.", None),
        ("old.a.", Some("lb.a.")),
        ("_p._tcp.x.old.a.", Some("_p._tcp.x.new.")),
        ("GIT.old.a.", Some("git.")),
        (".", None),
    ];
    for (from, expected) in rows {
        assert_eq!(rewrites.apply(&name(from)), expected.map(name), "{from}");
    }
}

#[test]
fn names_that_would_never_match_are_refused() {
    let rows = [
        ("hosts", "\nnas 192.0.2.1", r#"hosts: line 2 begins with "nas""#),
        ("hosts", "192.0.2.1", r#"hosts: line 1 begins with "192.0.2.1""#),
        ("hosts", "192.0.2.1 a 192.0.2.2 b", r#"hosts: "192.0.2.2" is not a domain"#),
        ("hosts", "192.0.2.1 a,b", r#"hosts: "a,b" is not a domain"#),
        ("hosts", "192.0.2.1 *.a", r#"hosts: "*.a" cannot have this `*`"#),
        ("rewrites", r#"{"a": "*.b"}"#, r#"rewrites: "*.b" cannot have this `*`"#),
        ("rewrites", r#"{"*.": "b"}"#, r#"rewrites: "" is not a domain"#),
        ("rewrites", r#"{"a": "b:80"}"#, r#"rewrites: "b:80" is not a domain"#),
        ("rewrites", "a: b", "rewrites: expected value at line 1 column 1; write JSON"),
    ];
    for (key, text, expected) in rows {
        let error = parse_one(key, text).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}
