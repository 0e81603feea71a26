//! What a call may cost, by the sizes of its arguments.

use super::{CHARACTER, CHECK, LIST, PATTERN, Range, Rule, selector};
use crate::{
    syntax::{Expr, Kind, Literal},
    types::{Native, Type},
};

/// An argument, as far as it is known before the expression runs.
pub(crate) struct Operand<'a> {
    pub(crate) expr: &'a Expr,
    pub(crate) of: &'a Type,
    pub(crate) size: Option<Range>,
    /// The size of its items, if it is a list or a map.
    pub(crate) item_size: Option<Range>,
}

/// What a call costs without its arguments, and the size of its result if that is known.
pub(crate) struct Estimate {
    pub(crate) cost: Range,
    pub(crate) size: Option<Range>,
}

impl Operand<'_> {
    fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }

    /// The value of an integer literal.
    fn integer(&self, otherwise: u64) -> u64 {
        match &self.expr.kind {
            Kind::Literal(Literal::Int(value)) => u64::try_from(*value).unwrap_or(0),
            _ => otherwise,
        }
    }
}

impl Rule {
    /// Estimates a call. The arguments' own costs are added by the caller.
    pub(crate) fn estimate(self, target: Option<&Operand<'_>>, args: &[Operand<'_>]) -> Estimate {
        let first = || args.first().map_or(Range::UNKNOWN, Operand::size);
        let of_target = || target.map_or(Range::UNKNOWN, Operand::size);
        let only = |cost: Range| Estimate { cost, size: None };
        match self {
            Rule::Check => only(Range::exactly(CHECK)),
            Rule::Selector => only(selector(first())),
            Rule::Scan => only(scan(target)),
            Rule::Traverse => {
                let size = target.map_or_else(first, Operand::size);
                Estimate { cost: size.scaled(CHARACTER), size: Some(size) }
            }
            Rule::Read => only(first().scaled(CHARACTER)),
            Rule::ReadTwice => only(first().scaled(2.0 * CHARACTER)),
            Rule::Replace => {
                let size =
                    replaced(of_target(), first(), args.get(1).map_or(first(), Operand::size));
                Estimate { cost: of_target().scaled(2.0 * CHARACTER), size: Some(size) }
            }
            Rule::Split => {
                // A negative number, which means all parts, wraps to the largest.
                let max = match args.get(1).map(|count| &count.expr.kind) {
                    Some(Kind::Literal(Literal::Int(count))) => *count as u64,
                    _ => of_target().max,
                };
                let size = Some(Range { min: 0, max });
                Estimate { cost: of_target().scaled(2.0 * CHARACTER), size }
            }
            Rule::Join => join(target, args.first()),
            Rule::Find => {
                let size = Some(Range { min: 0, max: of_target().max });
                Estimate { cost: pattern(of_target(), first()), size }
            }
            Rule::ContainsIp(parses) => only(contains(first(), parses)),
            Rule::ContainsCidr(parses) => {
                let masked = Range { min: 4, max: 16 }.scaled(CHARACTER).plus(Range::ONE);
                only(contains(first(), parses).plus(masked))
            }
            Rule::Validate => only(first().scaled(CHARACTER).scaled(128.0 * PATTERN)),
            _ => self.estimate_standard(target, args),
        }
    }

    /// Rules of cel-go.
    fn estimate_standard(self, target: Option<&Operand<'_>>, args: &[Operand<'_>]) -> Estimate {
        let size = |index: usize| args.get(index).map_or(Range::UNKNOWN, Operand::size);
        let of_target = || target.map_or(Range::UNKNOWN, Operand::size);
        let only = |cost: Range| Estimate { cost, size: None };
        let (cost, result) = match self {
            Rule::Equality => return only(equality(args)),
            Rule::Compare => return only(comparison(args)),
            Rule::Format => return only(of_target().scaled(CHARACTER)),
            Rule::Affix => return only(size(0).scaled(CHARACTER)),
            Rule::InList => return only(size(1)),
            Rule::Matches => return only(pattern(of_target(), size(0))),
            Rule::Contains => {
                return only(of_target().scaled(CHARACTER).times(size(0).scaled(CHARACTER)));
            }
            Rule::Sets(factor) => {
                let compared = size(0).times(size(1)).times(Range::exactly(factor));
                return only(compared.plus(Range::ONE));
            }
            Rule::StringToBytes => {
                let Range { min, max } = size(0);
                (size(0).scaled(CHARACTER), Range { min, max: max.wrapping_mul(4) })
            }
            Rule::BytesToString => {
                (size(0).scaled(CHARACTER), Range { min: size(0).min / 4, max: size(0).max })
            }
            Rule::Quote => {
                let Range { min, max } = size(0);
                let max = max.wrapping_mul(2).wrapping_add(2);
                (size(0).scaled(CHARACTER), Range { min: min.wrapping_add(2), max })
            }
            Rule::Concat => {
                let size = size(0).plus(size(1));
                (size.scaled(CHARACTER), size)
            }
            Rule::ConcatLists => (Range::ONE, size(0).plus(size(1))),
            Rule::Conditional => (Range::ZERO, size(1).union(size(2))),
            Rule::Slice => {
                let end = args.get(1).map_or(0, |end| end.integer(of_target().max));
                let start = args.first().map_or(0, |start| start.integer(0));
                made_list(1.0, Range::exactly(end.wrapping_sub(start)))
            }
            Rule::Range => {
                let count = args.first().map_or(0, |count| count.integer(u64::MAX));
                made_list(1.0, Range::exactly(count))
            }
            Rule::Reverse => made_list(1.0, of_target()),
            Rule::Flatten => {
                let depth = args.first().map_or(1, |depth| depth.integer(u64::MAX));
                made_list(depth as f64, of_target())
            }
            Rule::Distinct => made_list(2.0, of_target().times(of_target())),
            Rule::Sort(text) => sorted(of_target(), text),
            Rule::SortBy(text) => sorted(size(0), text),
            _ => return only(Range::ONE),
        };
        Estimate { cost, size: Some(result) }
    }
}

fn made_list(factor: f64, size: Range) -> (Range, Range) {
    (size.scaled(factor).plus(Range::exactly(1 + LIST)), size)
}

fn sorted(size: Range, text: bool) -> (Range, Range) {
    made_list(if text { 2.0 + CHARACTER } else { 2.0 }, size.times(size))
}

fn pattern(text: Range, pattern: Range) -> Range {
    text.plus(Range::ONE).scaled(CHARACTER).times(pattern.scaled(PATTERN))
}

/// Comparing addresses of 4 or 16 bytes, one of which may have to be parsed.
fn contains(argument: Range, parses: bool) -> Range {
    let compared = Range { min: 8, max: 32 }.scaled(CHARACTER);
    if parses { compared.plus(argument.scaled(CHARACTER)) } else { compared }
}

fn scan(target: Option<&Operand<'_>>) -> Range {
    let Some(target) = target else { return Range::ONE };
    let Some(item) = target.of.parameters().into_iter().next() else {
        return target.size().scaled(CHARACTER);
    };
    let mut cost = Range::ONE;
    if matches!(item, Type::String | Type::Bytes) {
        let size = target.item_size.unwrap_or(Range::UNKNOWN);
        cost = cost.plus(size.scaled(CHARACTER));
    }
    target.size().times(cost)
}

fn join(target: Option<&Operand<'_>>, separator: Option<&Operand<'_>>) -> Estimate {
    let Some(target) = target else { return Estimate { cost: Range::ONE, size: None } };
    let count = target.size();
    let mut size = Range::ZERO;
    if !target.of.parameters().is_empty() {
        size = count.times(target.item_size.unwrap_or(Range::UNKNOWN));
    }
    if let Some(separator) = separator {
        let gaps = Range { min: count.min.saturating_sub(1), max: count.max.saturating_sub(1) };
        size = size.plus(separator.size().times(gaps));
    }
    Estimate { cost: size.scaled(CHARACTER), size: Some(size) }
}

/// The size of `text` after every `old` has become `new`.
pub(crate) fn replaced(text: Range, old: Range, new: Range) -> Range {
    let count = |text: u64, old: u64| (text as f64 / old as f64).ceil() as u64;
    // An empty string stands between all characters and at both ends.
    let (most, kept_most) = if old.min == 0 {
        (text.max.saturating_add(1), text.max)
    } else if new.max <= old.min {
        (0, text.max)
    } else {
        (count(text.max, old.min), 0)
    };
    let (fewest, kept_fewest) = if old.max == 0 {
        (text.min.saturating_add(1), text.min)
    } else if old.max <= new.min {
        (0, text.min)
    } else {
        (count(text.min, old.max), 0)
    };
    let kept = Range { min: kept_fewest, max: kept_most };
    Range { min: fewest, max: most }.times(new).plus(kept)
}

fn equality(args: &[Operand<'_>]) -> Range {
    let [one, other] = args else { return Range::ONE };
    if let (Type::Native(native), Type::Native(same)) = (one.of, other.of)
        && native == same
    {
        return match native {
            Native::Format => Range { min: 1, max: 64 }.scaled(CHARACTER),
            Native::Url => {
                let max = other.size.map_or(1, |size| size.max);
                Range { min: 1, max }.scaled(CHARACTER)
            }
            _ => Range::ONE,
        };
    }
    comparison(args)
}

fn comparison(args: &[Operand<'_>]) -> Range {
    let size = |index: usize| args.get(index).map_or(u64::MAX, |operand| operand.size().max);
    let max = size(0).min(size(1));
    Range { min: u64::from(max > 0), max }.scaled(CHARACTER)
}
