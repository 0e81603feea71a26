//! Tests of renewal information (RFC 9773). They use a mock server, because Debian's pebble does
//! not support it.

use std::time::Duration;

use futures::FutureExt;
use instant_acme::CertificateIdentifier;
use jiff::{SignedDuration, Timestamp};
use kontiki_base::tls::{self, ClientCertificates, Roots};
use rustls::pki_types::Der;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::timeout,
};

use super::world::World;
use crate::renewal::Advisor;

/// Responds to one request, and returns its path.
async fn answer(world: &World, listener: &TcpListener, status: u16, body: &str) -> String {
    let roots = Roots { pem: world.identity.chain_pem.clone() };
    let config = tls::server_config(&world.identity, &roots, ClientCertificates::Optional, &[]);
    let stream = listener.accept().await.unwrap().0;
    let mut stream = config.unwrap().accept(stream).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.unwrap() > 0 {}
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status} X\r\nretry-after: 600\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(response.as_bytes()).await.unwrap();
    str::from_utf8(&head).unwrap().split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn the_time_is_in_the_window_and_is_asked_for_again_when_the_authority_says() {
    let world = World::new();
    let listener = TcpListener::bind(world.address).await.unwrap();
    let directory = format!(r#"{{"renewalInfo": "https://{}/info/"}}"#, world.address);
    let id = CertificateIdentifier::new(Der::from(&[251, 255][..]), Der::from(&[0, 135][..]));
    let mut advisor = Advisor::new(&world.options);
    let mut now = Timestamp::now();
    // `Retry-After` counts from the real clock, so in the second round only the minimum interval
    // remains.
    for (year, quiet_seconds) in [(2040, 540), (2020, 59)] {
        let [start, end] = ["01", "02"].map(|day| format!("{year}-01-{day}T00:00:00Z"));
        let window = format!(r#"{{"suggestedWindow": {{"start": "{start}", "end": "{end}"}}}}"#);
        let authority = async {
            answer(&world, &listener, 200, &directory).await;
            answer(&world, &listener, 200, &window).await
        };
        advisor.begin_pass(now);
        let (advised, path) = tokio::join!(advisor.renewal(&id, now), authority);
        assert_eq!(path, "/info/-_8.AIc");
        assert!((start..end).contains(&advised.unwrap().to_string()), "{advised:?}");
        let early = now + SignedDuration::from_secs(quiet_seconds);
        assert_eq!(advisor.renewal(&id, early).now_or_never(), Some(advised));
        now += SignedDuration::from_mins(11);
    }
}

#[tokio::test]
async fn an_error_keeps_the_advice_and_delays_only_its_certificate() {
    const WINDOW: &str =
        r#"{"suggestedWindow": {"start": "2040-01-01T00:00:00Z", "end": "2040-01-02T00:00:00Z"}}"#;
    const PROBLEM: &str = r#"{"type": "urn:ietf:params:acme:error:serverInternal"}"#;
    let world = World::new();
    let listener = TcpListener::bind(world.address).await.unwrap();
    let directory = format!(r#"{{"renewalInfo": "https://{}/info/"}}"#, world.address);
    let id = |serial: u8| CertificateIdentifier::new(Der::from(vec![1]), Der::from(vec![serial]));
    let ask = async |advisor: &mut Advisor, serial: u8, now: Timestamp, status: u16, body: &str| {
        let authority = timeout(Duration::from_secs(30), async {
            answer(&world, &listener, 200, &directory).await;
            answer(&world, &listener, status, body).await
        });
        advisor.begin_pass(now);
        let id = id(serial);
        let (advised, path) = tokio::join!(advisor.renewal(&id, now), authority);
        path.expect("the authority is asked");
        advised
    };
    for (status, body, waits) in [
        (500, PROBLEM, &[1, 2, 4, 8, 16, 32, 360][..]),
        (503, "busy", &[1, 2]),
        (429, PROBLEM, &[360]),
        (404, "not found", &[360]),
        (200, "{}", &[360]),
    ] {
        let mut advisor = Advisor::new(&world.options);
        let mut now = Timestamp::now();
        let advised = ask(&mut advisor, 0, now, 200, WINDOW).await.unwrap();
        now += SignedDuration::from_hours(1);
        for (other, minutes) in (1..).zip(waits) {
            assert_eq!(ask(&mut advisor, 0, now, status, body).await, Some(advised), "{status}");
            assert!(ask(&mut advisor, other, now, 200, WINDOW).await.is_some());
            now += SignedDuration::from_mins(*minutes);
            let early = now - SignedDuration::from_secs(1);
            assert_eq!(advisor.renewal(&id(0), early).now_or_never(), Some(Some(advised)));
        }
    }
}
