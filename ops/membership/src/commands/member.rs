//! `kontiki member`: the members of the replicated store.

mod list;
mod move_leader;
mod promote;
mod remove;
mod replace;
mod status;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use kontiki_command::{
    render::{columns, yaml},
    session::{Accept, ConnectionArguments, Session},
};
use kontiki_routes::paths::MEMBERS_PATH;
use serde::de::DeserializeOwned;

use crate::join::wire::{Member, MemberList};

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// List the members
    List(ListArguments),
    /// Show the status of every member
    Status(ListArguments),
    /// Make a learner a voter without waiting for a third server
    Promote(MemberArguments),
    /// Remove a member
    Remove(MemberArguments),
    /// Replace a lost member by a learner
    Replace(replace::Arguments),
    /// Transfer leadership to another member
    MoveLeader(move_leader::Arguments),
}

pub async fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::List(arguments) => list::run(arguments).await,
        Verb::Status(arguments) => status::run(arguments).await,
        Verb::Promote(arguments) => promote::run(arguments).await,
        Verb::Remove(arguments) => remove::run(arguments).await,
        Verb::Replace(arguments) => replace::run(arguments).await,
        Verb::MoveLeader(arguments) => move_leader::run(arguments).await,
    }
}

/// Arguments of commands that list members.
#[derive(Args, Debug)]
pub struct ListArguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// How to print
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
    Yaml,
    Name,
}

impl ListArguments {
    /// Fetches a list and prints it.
    async fn print<T: DeserializeOwned>(
        self,
        path: &str,
        names: fn(&T) -> Vec<&str>,
        table: fn(&T) -> Vec<Vec<String>>,
    ) -> Result<()> {
        let session = self.connection.open()?;
        let value = session.get(path, Accept::Json).await?;
        let parse = |value| kontiki_json::from_value(value).context("the server's list of members");
        let text = match self.output {
            Some(Format::Json) => format!("{value:#}\n"),
            Some(Format::Yaml) => yaml(&value)?,
            Some(Format::Name) => {
                names(&parse(value)?).into_iter().map(|name| format!("{name}\n")).collect()
            }
            None => columns(&table(&parse(value)?)),
        };
        session.output.data(&text)
    }
}

/// Arguments of commands for one member.
#[derive(Args, Debug)]
pub struct MemberArguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Its id or name
    #[arg(value_name = "MEMBER")]
    member: String,
}

impl MemberArguments {
    /// The member, and the session to change it.
    async fn find(self) -> Result<(Session, Member)> {
        let session = self.connection.open()?;
        let list = members(&session).await?;
        let member = find(&list, &self.member)?.clone();
        Ok((session, member))
    }
}

fn role(leads: bool, member: &Member) -> String {
    let role = match (leads, member.voter) {
        (true, _) => "leader",
        (false, true) if member.witness_address.is_some() => "witness",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    role.to_owned()
}

async fn members(session: &Session) -> Result<MemberList> {
    let value = session.get(MEMBERS_PATH, Accept::Json).await?;
    kontiki_json::from_value(value).context("the server's list of members")
}

/// The one member with that id or name.
fn find<'a>(list: &'a MemberList, wanted: &str) -> Result<&'a Member> {
    let mut found = list.members.iter().filter(|m| m.id == wanted || m.name == wanted);
    let (Some(member), None) = (found.next(), found.next()) else {
        let known: Vec<String> =
            list.members.iter().map(|m| format!("{} ({})", m.id, m.name)).collect();
        bail!(
            "no member, or several, with the id or name {wanted:?}; the members are {}",
            known.join(", ")
        );
    };
    Ok(member)
}
