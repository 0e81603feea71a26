//! `kontiki member list`.

use anyhow::Result;
use kontiki_routes::paths::MEMBERS_PATH;

use super::{ListArguments, role};
use crate::join::wire::MemberList;

pub(super) async fn run(arguments: ListArguments) -> Result<()> {
    arguments.print(MEMBERS_PATH, names, table).await
}

fn names(list: &MemberList) -> Vec<&str> {
    list.members.iter().map(|member| member.name.as_str()).collect()
}

fn table(list: &MemberList) -> Vec<Vec<String>> {
    let header = ["ID", "NAME", "ROLE", "PEER ADDRESS", "API ADDRESS"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    for member in &list.members {
        let leads = list.leader.as_ref() == Some(&member.id);
        lines.push(vec![
            member.id.clone(),
            member.name.clone(),
            role(leads, member),
            member.peer_address.clone(),
            if member.witness_address.is_some() { "-" } else { &member.api_address }.to_owned(),
        ]);
    }
    lines
}
