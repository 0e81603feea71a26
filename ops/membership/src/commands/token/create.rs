//! `kontiki token create`.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use jiff::Timestamp;
use kontiki_base::{pki::fingerprint, tls::certificates};
use kontiki_command::{parse_duration, session::ConnectionArguments};
use kontiki_pki::token::{Role, Token};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// How long it is valid; 0s for no expiry
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
    ttl: Duration,
    /// For joining as a server, which gets the cluster's private keys
    #[arg(long)]
    server: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let expiration = expiration(arguments.ttl)?;
    let session = arguments.connection.open()?;
    // A kubeconfig from before a rotation still works, but its CA is about to be retired.
    let rotation =
        crate::servers::list(&session.client).await.ok().and_then(|reply| reply.rotation);
    let pem = rotation.map(|rotation| rotation.ca).or(session.roots.map(|roots| roots.pem));
    let pem = pem.context("the kubeconfig does not name the cluster's CA")?;
    let roots = certificates(&pem).context("the cluster's CA")?;
    let token = Token::generate(&fingerprint(&roots[0]));
    let role = if arguments.server { Role::Server } else { Role::Agent };
    session.client.create(&token.secret(role, expiration)).await?;
    session.output.line(&token.to_string())
}

fn expiration(ttl: Duration) -> Result<Option<Timestamp>> {
    if ttl.is_zero() {
        return Ok(None);
    }
    let end = Timestamp::now().checked_add(ttl).ok().with_context(|| {
        format!("--ttl {ttl:?} ends after the year 9999; give 0s for a token without expiry")
    })?;
    Ok(Some(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_beyond_the_calendar_is_refused() {
        let error = expiration(parse_duration("3000000d").unwrap()).unwrap_err().to_string();
        assert!(error.starts_with("--ttl 259200000000s ends after the year 9999"), "{error}");
    }
}
