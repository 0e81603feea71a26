//! Checks of literals that upstream makes after type checking.

use super::{Checked, mismatch};
use crate::{
    issue::{Issue, Issues},
    library::{
        patterns,
        strings::format::{self, Clause},
    },
    stack::grown,
    syntax::{Call, Element, Entry, Expr, Kind, Literal},
    types::Type,
    value::time::{self, Moment},
};

/// Issues of literals: times and patterns that do not parse, collections of mixed types, formats
/// that do not fit their arguments.
pub(crate) fn validate(source: &str, checked: &Checked) -> Result<(), Issues> {
    let mut validator = Validator { checked, issues: Vec::new() };
    validator.visit(&checked.tree.root, false);
    if validator.issues.is_empty() {
        return Ok(());
    }
    Err(Issues::new(source, validator.issues))
}

struct Validator<'a> {
    checked: &'a Checked,
    issues: Vec<Issue>,
}

impl Validator<'_> {
    /// Arguments of `format` may be of mixed types.
    fn visit(&mut self, expr: &Expr, in_format: bool) {
        let mut in_format = in_format;
        match &expr.kind {
            Kind::Call(call) => {
                in_format |= &*call.function == "format";
                self.call(expr, call);
            }
            Kind::List(elements) if !in_format => self.elements(elements),
            Kind::Map(entries) if !in_format => self.entries(entries),
            _ => {}
        }
        expr.for_each_child(|child| grown(|| self.visit(child, in_format)));
    }

    fn call(&mut self, expr: &Expr, call: &Call) {
        let is_wrong = match (&*call.function, literal_text(call.args.first())) {
            ("duration", Some(text)) => time::parse_duration(text).is_none(),
            ("timestamp", Some(text)) => Moment::parse(text).is_none(),
            ("matches", Some(text)) => patterns::compile(text).is_err(),
            _ => false,
        };
        if is_wrong {
            self.report(&call.args[0], format!("invalid {} argument", call.function));
        }
        if &*call.function == "format"
            && let Some(text) = literal_text(call.target.as_deref())
            && let Some(Expr { kind: Kind::List(args), .. }) = call.args.first()
        {
            self.format(expr, text, args);
        }
    }

    fn elements(&mut self, elements: &[Element]) {
        let mut first: Option<Type> = None;
        for element in elements {
            let of = self.content(&element.value, element.optional);
            match &first {
                None => first = Some(of),
                Some(first) if *first == of => {}
                Some(first) => {
                    let message = mismatch(first, &of);
                    return self.report(&element.value, message);
                }
            }
        }
    }

    fn entries(&mut self, entries: &[Entry]) {
        let Some((first, rest)) = entries.split_first() else { return };
        let key = self.content(&first.key, false);
        let value = self.content(&first.value, first.optional);
        for entry in rest {
            let own = [
                (&key, self.content(&entry.key, false), &entry.key),
                (&value, self.content(&entry.value, entry.optional), &entry.value),
            ];
            for (expected, found, expr) in own {
                if *expected != found {
                    self.report(expr, mismatch(expected, &found));
                }
            }
        }
    }

    fn content(&self, expr: &Expr, is_optional: bool) -> Type {
        match self.checked.type_of(expr) {
            Type::Optional(content) if is_optional => (**content).clone(),
            other => other.clone(),
        }
    }

    fn format(&mut self, expr: &Expr, text: &str, args: &[Element]) {
        let clauses = match format::clauses(text) {
            Ok(clauses) => clauses,
            Err(error) => return self.report(expr, error),
        };
        for (index, clause) in clauses.iter().enumerate() {
            let Some(argument) = args.get(index) else {
                return self.report(expr, format!("index {index} out of range"));
            };
            let of = self.checked.type_of(&argument.value);
            if !accepts(*clause, of) {
                let problem = clause.refusal(of.name());
                return self.report(&argument.value, format!("error during formatting: {problem}"));
            }
        }
        if args.len() > clauses.len() {
            let message = format!(
                "too many arguments supplied to string.format (expected {}, got {})",
                clauses.len(),
                args.len()
            );
            self.report(expr, message);
        }
    }

    fn report(&mut self, expr: &Expr, message: String) {
        let offset = self.checked.tree.offsets[expr.id];
        self.issues.push(Issue { offset: Some(offset), message });
    }
}

fn literal_text(expr: Option<&Expr>) -> Option<&str> {
    match &expr?.kind {
        Kind::Literal(Literal::String(text)) => Some(text),
        _ => None,
    }
}

/// Whether a clause formats values of a type.
fn accepts(clause: Clause, of: &Type) -> bool {
    let whole = matches!(of, Type::Int | Type::Uint);
    match (clause, of) {
        (_, Type::Dyn) => true,
        (Clause::Text, Type::Optional(_) | Type::Object(_) | Type::Native(_)) => false,
        (Clause::Text, _) => true,
        (Clause::Decimal | Clause::Octal, _) => whole,
        (Clause::Fixed(_) | Clause::Scientific(_), _) => {
            matches!(of, Type::Double | Type::String)
        }
        (Clause::Binary, _) => whole || matches!(of, Type::Bool),
        (Clause::Hexadecimal { .. }, _) => whole || matches!(of, Type::String | Type::Bytes),
    }
}
