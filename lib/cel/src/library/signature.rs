//! Reads signatures such as `string.(int) list(A)`: the object of a member call, parameters, result.

use super::{Overload, Row};
use crate::types::{Native, Type};

/// Parses a row of a table.
pub(super) fn overload(row: &Row) -> Overload {
    let mut reader = Reader { rest: &row.signature, variables: Vec::new() };
    let mut parameters = Vec::new();
    let is_member = !reader.rest.starts_with('(');
    if is_member {
        parameters.push(reader.one());
        reader.skip(".");
    }
    parameters.extend(reader.list());
    reader.skip(" ");
    let result = reader.one();
    assert!(reader.rest.is_empty(), "signature of {}: {}", row.name, row.signature);
    let variables = reader.variables.len();
    Overload { is_member, parameters, result, variables, rule: row.rule, run: row.run }
}

#[cfg(test)]
pub(super) fn parse_type(text: &str) -> Type {
    Reader { rest: text, variables: Vec::new() }.one()
}

struct Reader<'a> {
    rest: &'a str,
    /// Type variables in the order of their first use.
    variables: Vec<&'a str>,
}

impl Reader<'_> {
    fn skip(&mut self, text: &str) {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or_else(|| panic!("{text:?} is missing before {:?}", self.rest));
    }

    /// Types in parentheses.
    fn list(&mut self) -> Vec<Type> {
        let mut types = Vec::new();
        self.skip("(");
        while !self.rest.starts_with(')') {
            if !types.is_empty() {
                self.skip(", ");
            }
            types.push(self.one());
        }
        self.skip(")");
        types
    }

    fn one(&mut self) -> Type {
        let end = self.rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(self.rest.len());
        let (name, rest) = self.rest.split_at(end);
        self.rest = rest;
        match name {
            "list" => Type::list(self.list().remove(0)),
            "optional" => Type::optional(self.list().remove(0)),
            "type" => Type::Type(Some(self.list().remove(0).into())),
            "map" => {
                let mut pair = self.list();
                let value = pair.remove(1);
                Type::map(pair.remove(0), value)
            }
            "A" | "B" => {
                let known = self.variables.iter().position(|own| *own == name);
                Type::Variable(known.unwrap_or_else(|| {
                    self.variables.push(name);
                    self.variables.len() - 1
                }))
            }
            name => simple(name).unwrap_or_else(|| panic!("type {name:?} is unknown")),
        }
    }
}

fn simple(name: &str) -> Option<Type> {
    Some(match name {
        "dyn" => Type::Dyn,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "duration" => Type::Duration,
        "timestamp" => Type::Timestamp,
        "url" => Type::Native(Native::Url),
        "quantity" => Type::Native(Native::Quantity),
        "semver" => Type::Native(Native::Semver),
        "format" => Type::Native(Native::Format),
        "ip" => Type::Native(Native::Ip),
        "cidr" => Type::Native(Native::Cidr),
        "authorizer" => Type::Native(Native::Authorizer),
        "path" => Type::Native(Native::PathCheck),
        "group" => Type::Native(Native::GroupCheck),
        "resource" => Type::Native(Native::ResourceCheck),
        "decision" => Type::Native(Native::Decision),
        _ => return None,
    })
}
