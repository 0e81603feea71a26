//! Parsing: source to syntax tree, by recursive descent after cel-go's grammar.
//!
//! A parser of our own, because positions, limits and error texts have to be upstream's. It stops
//! at the first syntax error.

mod grammar;
mod lexer;
mod literal;
mod macros;

pub(crate) use grammar::RESERVED;

use std::sync::Arc;

use crate::{
    issue::{Issue, Issues},
    syntax::{Expr, Kind, Literal, Name, Tree},
};

/// Longest expression, in characters.
const LENGTH_MAX: usize = 100_000;
/// Deepest nesting of parentheses, arguments, chains and operators.
const DEPTH_MAX: usize = 250;

/// Parses an expression without `cel.bind`.
#[cfg(test)]
pub(crate) fn parse(source: &str) -> Result<Tree, Issues> {
    parse_with(source, false)
}

/// Parses an expression and expands its macros. `cel.bind` is one only in some environments.
pub(crate) fn parse_with(source: &str, has_bindings: bool) -> Result<Tree, Issues> {
    let length = source.chars().count();
    if length > LENGTH_MAX {
        let message =
            format!("expression code point size exceeds limit: size: {length}, limit {LENGTH_MAX}");
        return Err(Issues::new(source, vec![Issue { offset: None, message }]));
    }
    let mut parser = Parser {
        tokens: lexer::tokens(source).map_err(|issue| Issues::new(source, vec![issue]))?,
        at: 0,
        depth: 0,
        nodes: Nodes { offsets: Vec::new() },
        has_bindings,
    };
    match parser.whole() {
        Ok(root) => Ok(Tree { root, offsets: parser.nodes.offsets }),
        Err(issue) => Err(Issues::new(source, vec![issue])),
    }
}

struct Parser<'a> {
    tokens: Vec<lexer::Token<'a>>,
    at: usize,
    depth: usize,
    nodes: Nodes,
    has_bindings: bool,
}

/// Gives ids to nodes and remembers where they stand.
struct Nodes {
    offsets: Vec<usize>,
}

impl Nodes {
    fn id(&mut self, offset: usize) -> usize {
        self.offsets.push(offset);
        self.offsets.len() - 1
    }

    fn node(&mut self, offset: usize, kind: Kind) -> Expr {
        Expr { id: self.id(offset), kind }
    }

    fn literal(&mut self, offset: usize, literal: Literal) -> Expr {
        self.node(offset, Kind::Literal(literal))
    }

    fn ident(&mut self, offset: usize, name: &Name) -> Expr {
        self.node(offset, Kind::Ident(Arc::clone(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(source: &str) -> String {
        parse(source).unwrap_err().to_string()
    }

    const OPERAND: &str = "expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', \
                           NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";

    #[test]
    fn syntax_errors_read_as_upstream() {
        for (source, expected) in [
            ("1 +", format!("ERROR: <input>:1:4: Syntax error: mismatched input '<EOF>' {OPERAND}\n | 1 +\n | ...^")),
            ("a b", "ERROR: <input>:1:3: Syntax error: extraneous input 'b' expecting <EOF>\n | a b\n | ..^".to_owned()),
            ("1 + 2\n3 +", "ERROR: <input>:2:1: Syntax error: mismatched input '3' expecting <EOF>\n | 3 +\n | ^".to_owned()),
            ("a | b", "ERROR: <input>:1:3: Syntax error: token recognition error at: '| '\n | a | b\n | ..^".to_owned()),
            ("import", "ERROR: <input>:1:1: reserved identifier: import\n | import\n | ^".to_owned()),
            ("1.99e90000009", "ERROR: <input>:1:1: invalid double literal\n | 1.99e90000009\n | ^".to_owned()),
            ("has(a)", "ERROR: <input>:1:5: invalid argument to has() macro\n | has(a)\n | ....^".to_owned()),
            ("a.all(1, true)", "ERROR: <input>:1:7: argument must be a simple name\n | a.all(1, true)\n | ......^".to_owned()),
        ] {
            assert_eq!(error(source), expected, "{source}");
        }
    }

    #[test]
    fn deep_and_long_expressions_are_refused() {
        let nested = |depth: usize| format!("{}1{}", "(".repeat(depth), ")".repeat(depth));
        assert!(parse(&nested(240)).is_ok());
        assert!(error(&nested(260)).contains("expression recursion limit exceeded: 250"));
        assert!(error(&format!("a{}", ".b".repeat(300))).contains("max recursion depth exceeded"));
        assert!(
            error(&format!("1{}", " + 1".repeat(300))).contains("max recursion depth exceeded")
        );
        assert!(parse(&format!("a{}", " && a".repeat(5000))).is_ok());
        assert!(error(&"a".repeat(100_001)).contains("exceeds limit: size: 100001, limit 100000"));
    }
}
