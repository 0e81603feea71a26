//! `kontiki rotate tokens`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clap::Args;
use kontiki_command::render::columns;
use kontiki_pki::token::{Role, Token, stored};

use super::steps::{Rotation, WaitArguments, overview};
use crate::join::wire::rotation::Step;

#[derive(Args, Debug)]
pub(super) struct Arguments {
    #[command(flatten)]
    wait: WaitArguments,
    /// Only the tokens for joining as a server
    #[arg(long, conflicts_with = "agent")]
    server: bool,
    /// Only the tokens for joining as an agent
    #[arg(long)]
    agent: bool,
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let rotation = arguments.wait.open()?;
    let (client, output) = (&rotation.session.client, rotation.session.output);
    let roles: &[Role] = match (arguments.server, arguments.agent) {
        (true, _) => &[Role::Server],
        (_, true) => &[Role::Agent],
        _ => &[Role::Server, Role::Agent],
    };
    let authorities = overview(&rotation.session).await?.authorities;
    let hash = &authorities.first().context("the cluster has no CA")?.hash;
    let new: Vec<(Role, Token)> = roles.iter().map(|role| (*role, Token::generate(hash))).collect();
    let mut old = stored::list(client).await?;
    old.retain(|token| roles.contains(&token.role));
    if let Err(error) = introduce(&rotation, &new).await {
        if error.downcast_ref().is_some_and(kontiki_client::Error::outcome_unknown) {
            // The servers' files may have the new tokens.
            return Err(error.context("old and new tokens may be valid; run the command again"));
        }
        for (_, token) in &new {
            // Otherwise the next rotation deletes it.
            let _ = stored::delete(client, &token.id).await;
        }
        return Err(error);
    }
    for token in &old {
        stored::delete(client, &token.id).await?;
    }
    let lines: Vec<Vec<String>> =
        new.iter().map(|(role, token)| vec![role.to_string(), token.to_string()]).collect();
    output.data(&columns(&lines))?;
    rotation.until_followed().await?;
    output.note(&format!(
        "{} old tokens are deleted. The new ones are in the data folder of every server too.",
        old.len()
    ));
    Ok(())
}

/// Creates the tokens, and has the servers write them to their files.
async fn introduce(rotation: &Rotation, new: &[(Role, Token)]) -> Result<()> {
    let mut tokens = BTreeMap::new();
    for (role, token) in new {
        rotation.session.client.create(&token.secret(*role, None)).await?;
        tokens.insert(role.to_string(), token.bearer());
    }
    rotation.take(&Step::Tokens { tokens }).await
}
