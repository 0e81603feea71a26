//! `kontiki token list`.

use anyhow::Result;
use kontiki_command::{render::columns, session::ConnectionArguments};
use kontiki_pki::token::stored;

pub(super) async fn run(connection: ConnectionArguments) -> Result<()> {
    let session = connection.open()?;
    let mut lines = vec![["ID", "ROLE", "EXPIRES"].map(str::to_owned).to_vec()];
    for token in stored::list(&session.client).await? {
        let expires = token.expiration.unwrap_or_else(|| "never".to_owned());
        lines.push(vec![token.id, token.role.to_string(), expires]);
    }
    session.output.data(&columns(&lines))
}
