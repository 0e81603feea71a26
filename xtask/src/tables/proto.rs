//! Reads the field numbers in a `generated.proto`.

use std::collections::HashMap;

use anyhow::{Context, Result};

/// The name and number of each field, by the name of its message.
pub(super) type Messages = HashMap<String, Vec<(String, u32)>>;

pub(super) fn parse(text: &str) -> Result<Messages> {
    let mut messages = Messages::new();
    let mut lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//"));
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("message ").and_then(|rest| rest.strip_suffix(" {")) {
            let fields = lines.by_ref().take_while(|line| *line != "}").map(|line| {
                field(line).with_context(|| format!("`{line}` in message {name} is no field"))
            });
            messages.insert(name.to_owned(), fields.collect::<Result<_>>()?);
        }
    }
    Ok(messages)
}

fn field(line: &str) -> Option<(String, u32)> {
    let (declaration, number) = line.strip_suffix(';')?.split_once(" = ")?;
    Some((declaration.rsplit_once(' ')?.1.to_owned(), number.parse().ok()?))
}
