//! `kontiki token delete`.

use anyhow::{Result, ensure};
use clap::Args;
use kontiki_command::session::ConnectionArguments;
use kontiki_pki::{token, token::stored};

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Its id, or the whole token
    #[arg(value_name = "TOKEN")]
    token: String,
}

pub(super) async fn run(arguments: Arguments) -> Result<()> {
    let id = token::id_of(&arguments.token)?;
    let session = arguments.connection.open()?;
    let existed = stored::delete(&session.client, &id).await?;
    ensure!(existed, "there is no token with the id {id}; `kontiki token list` shows all");
    session.output.line(&format!("token {id} deleted"))
}
