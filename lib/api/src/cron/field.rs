//! The five fields of a schedule.

use jiff::civil::Date;

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// Which values a field may have.
struct Bounds {
    min: u64,
    max: u64,
    names: &'static [&'static str],
}

const BOUNDS: [Bounds; 5] = [
    Bounds { min: 0, max: 59, names: &[] },
    Bounds { min: 0, max: 23, names: &[] },
    Bounds { min: 1, max: 31, names: &[] },
    Bounds { min: 1, max: 12, names: &MONTHS },
    Bounds { min: 0, max: 6, names: &WEEKDAYS },
];

/// The values that one field matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Values {
    bits: u64,
    /// Whether it contains `*` or `?` without a step.
    any: bool,
}

impl Values {
    pub(super) fn contains(self, value: i8) -> bool {
        u32::try_from(value).is_ok_and(|value| self.bits & (1 << value) != 0)
    }
}

/// The fields of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fields {
    pub(super) minutes: Values,
    pub(super) hours: Values,
    days: Values,
    pub(super) months: Values,
    weekdays: Values,
}

impl Fields {
    pub(super) fn parse(text: &str) -> Result<Fields, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            let (count, fields) = (fields.len(), fields.join(" "));
            return Err(format!("expected exactly 5 fields, found {count}: [{fields}]"));
        };
        let [minute, hour, day, month, weekday] = &BOUNDS;
        Ok(Fields {
            minutes: minute.parse_list(minutes)?,
            hours: hour.parse_list(hours)?,
            days: day.parse_list(days)?,
            months: month.parse_list(months)?,
            weekdays: weekday.parse_list(weekdays)?,
        })
    }

    /// Whether some field matches nothing, which a list without items does.
    pub(super) fn never_match(&self) -> bool {
        [self.minutes, self.hours, self.months].iter().any(|values| values.bits == 0)
    }

    /// Whether both day fields match, or either if both are restricted.
    pub(super) fn match_day(&self, date: Date) -> bool {
        let day = self.days.contains(date.day());
        let weekday = self.weekdays.contains(date.weekday().to_sunday_zero_offset());
        if self.days.any || self.weekdays.any { day && weekday } else { day || weekday }
    }
}

impl Bounds {
    fn parse_list(&self, text: &str) -> Result<Values, String> {
        let mut values = Values::default();
        for range in text.split(',').filter(|range| !range.is_empty()) {
            let range = self.parse_range(range)?;
            values = Values { bits: values.bits | range.bits, any: values.any || range.any };
        }
        Ok(values)
    }

    /// Parses `*`, `N`, `N-M` or one of them with `/STEP`.
    fn parse_range(&self, text: &str) -> Result<Values, String> {
        let parts: Vec<&str> = text.split('/').collect();
        let ends: Vec<&str> = parts[0].split('-').collect();
        let is_any = matches!(ends[0], "*" | "?");
        let (start, mut end) = if is_any {
            (self.min, self.max)
        } else {
            let start = self.parse_value(ends[0])?;
            match ends[..] {
                [_] => (start, start),
                [_, end] => (start, self.parse_value(end)?),
                _ => return Err(format!("too many hyphens: {text}")),
            }
        };
        let step = match parts[..] {
            [_] => 1,
            [_, step] => {
                let step = parse_int(step)?;
                // `N/STEP` ends at the maximum.
                if ends.len() == 1 {
                    end = self.max;
                }
                step
            }
            _ => return Err(format!("too many slashes: {text}")),
        };
        self.check(start, end, step, text)?;
        let step = usize::try_from(step).unwrap_or(usize::MAX);
        let bits = (start..=end).step_by(step).fold(0, |bits, value| bits | 1 << value);
        Ok(Values { bits, any: is_any && step == 1 })
    }

    fn check(&self, start: u64, end: u64, step: u64, text: &str) -> Result<(), String> {
        let Bounds { min, max, .. } = self;
        if start < *min {
            return Err(format!("beginning of range ({start}) below minimum ({min}): {text}"));
        }
        if end > *max {
            return Err(format!("end of range ({end}) above maximum ({max}): {text}"));
        }
        if start > end {
            return Err(format!(
                "beginning of range ({start}) beyond end of range ({end}): {text}"
            ));
        }
        if step == 0 {
            return Err(format!("step of range should be a positive number: {text}"));
        }
        Ok(())
    }

    fn parse_value(&self, text: &str) -> Result<u64, String> {
        let named = (self.min..).zip(self.names).find(|(_, name)| name.eq_ignore_ascii_case(text));
        named.map_or_else(|| parse_int(text), |(value, _)| Ok(value))
    }
}

fn parse_int(text: &str) -> Result<u64, String> {
    use std::num::IntErrorKind::{NegOverflow, PosOverflow};
    match text.parse::<i64>() {
        Ok(number) => u64::try_from(number)
            .map_err(|_| format!("negative number ({number}) not allowed: {text}")),
        Err(error) => {
            let overflows = matches!(error.kind(), PosOverflow | NegOverflow);
            let why = if overflows { "value out of range" } else { "invalid syntax" };
            Err(format!("failed to parse int from {text}: strconv.Atoi: parsing {text:?}: {why}"))
        }
    }
}
