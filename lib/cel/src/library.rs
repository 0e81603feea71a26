//! All functions: those of the language, its extensions and Kubernetes' libraries.
//!
//! Every module has a table of them. A row says the name, the types, how a call is charged and what
//! it does; functions with several signatures have several rows.

pub(crate) mod access;
mod addresses;
mod conversions;
pub(crate) mod formats;
mod lists;
pub(crate) mod operators;
mod optional;
pub(crate) mod patterns;
mod quantities;
mod sets;
mod signature;
pub(crate) mod strings;
pub(crate) mod time;
pub(crate) mod url;
mod versions;

pub(crate) use conversions::OF_LITERALS;
pub(crate) use strings::ESCAPE_KEY;

use std::{borrow::Cow, collections::HashMap, sync::LazyLock};

use crate::{
    cost::Rule,
    meter::Meter,
    types::Type,
    value::{Outcome, Value},
};

/// What a function does. It refuses values of wrong types with [`crate::Error::NoOverload`].
pub(crate) type Run = for<'a> fn(&[Value<'a>], &Meter) -> Outcome<'a>;

/// A row of a table.
pub(crate) struct Row {
    name: &'static str,
    signature: Cow<'static, str>,
    rule: Rule,
    run: Run,
}

const fn row(name: &'static str, signature: &'static str, rule: Rule, run: Run) -> Row {
    Row { name, signature: Cow::Borrowed(signature), rule, run }
}

/// One signature of a function.
#[derive(Debug)]
pub(crate) struct Overload {
    pub(crate) is_member: bool,
    /// With the object of a member call first. Variables are numbered from 0.
    pub(crate) parameters: Vec<Type>,
    pub(crate) result: Type,
    /// The number of type variables.
    pub(crate) variables: usize,
    pub(crate) rule: Rule,
    pub(crate) run: Run,
}

/// The type that a text such as `map(string, int)` names.
#[cfg(test)]
pub(crate) fn parse_type(text: &str) -> Type {
    signature::parse_type(text)
}

/// The signatures of a function; none if there is no such function.
pub(crate) fn overloads(name: &str) -> &'static [Overload] {
    static FUNCTIONS: LazyLock<HashMap<&'static str, Vec<Overload>>> = LazyLock::new(|| {
        let tables = [
            operators::TABLE,
            conversions::TABLE,
            time::TABLE,
            strings::TABLE,
            patterns::TABLE,
            lists::TABLE,
            sets::TABLE,
            optional::TABLE,
            url::TABLE,
            addresses::TABLE,
            quantities::TABLE,
            versions::TABLE,
            formats::TABLE,
            access::TABLE,
        ];
        let mut functions: HashMap<&'static str, Vec<Overload>> = HashMap::new();
        for row in tables.into_iter().flatten() {
            functions.entry(row.name).or_default().push(signature::overload(row));
        }
        for row in operators::comparisons().chain(lists::ordered()) {
            functions.entry(row.name).or_default().push(signature::overload(&row));
        }
        functions
    });
    FUNCTIONS.get(name).map_or(&[], Vec::as_slice)
}
