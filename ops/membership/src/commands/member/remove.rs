//! `kontiki member remove`.

use anyhow::Result;
use http::Method;
use kontiki_routes::paths::MEMBERS_PATH;

use super::MemberArguments;

pub(super) async fn run(arguments: MemberArguments) -> Result<()> {
    let (session, member) = arguments.find().await?;
    let uri = format!("{MEMBERS_PATH}/{}", member.id);
    session.client.call(Method::DELETE, &uri, None).await?;
    session.output.line(&format!("member {} ({}) removed", member.id, member.name))
}
