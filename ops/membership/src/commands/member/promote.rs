//! `kontiki member promote`.

use anyhow::Result;
use http::Method;
use kontiki_routes::paths::MEMBERS_PATH;

use super::MemberArguments;

pub(super) async fn run(arguments: MemberArguments) -> Result<()> {
    let (session, member) = arguments.find().await?;
    let uri = format!("{MEMBERS_PATH}/{}/promote", member.id);
    session.client.call(Method::POST, &uri, None).await?;
    session.output.line(&format!("member {} ({}) votes", member.id, member.name))
}
