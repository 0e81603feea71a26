//! The figures that commands print as JSON, and the placeholders that stand for them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Deserializer, Value};

use crate::store::table::median;

/// A figure whose name ends like this counts failures, which would make the others meaningless.
const FAILURES: [&str; 2] = ["errors", "missing"];
/// The fields whose values make the name of an object's figures.
const NAMES: [&str; 3] = ["bench", "side", "row"];

#[derive(Clone, Debug, Default)]
pub(super) struct Figures {
    texts: BTreeMap<String, String>,
    /// All values of each figure, since several turns or faults may report it.
    numbers: BTreeMap<String, Vec<f64>>,
}

impl Figures {
    pub(super) fn name(&mut self, key: &str, text: &str) {
        self.texts.insert(key.to_owned(), text.to_owned());
    }

    /// Takes the numbers of all JSON objects that begin at the start of a line.
    pub(super) fn read(&mut self, output: &str) -> Result<()> {
        let mut rest = output;
        while !rest.is_empty() {
            if !rest.starts_with('{') {
                rest = rest.split_once('\n').unwrap_or_default().1;
                continue;
            }
            let mut objects = Deserializer::from_str(rest).into_iter::<Value>();
            let object = objects.next().context("an object has begun")??;
            rest = &rest[objects.byte_offset()..];
            let name = Vec::from_iter(NAMES.iter().filter_map(|field| object[field].as_str()));
            self.add(&name.join(".").replace(' ', "_"), &object)?;
        }
        Ok(())
    }

    fn add(&mut self, key: &str, value: &Value) -> Result<()> {
        if let Some(number) = value.as_f64() {
            let is_failure = FAILURES.iter().any(|ending| key.ends_with(ending));
            ensure!(!is_failure || number == 0.0, "{key} is {number}, and has to be 0");
            self.numbers.entry(key.to_owned()).or_default().push(number);
        }
        for item in value.as_array().into_iter().flatten() {
            self.add(key, item)?;
        }
        for (field, item) in value.as_object().into_iter().flatten() {
            self.add(format!("{key}.{field}").trim_start_matches('.'), item)?;
        }
        Ok(())
    }

    /// Replaces each placeholder in braces.
    pub(super) fn fill(&self, template: &str) -> Result<String> {
        let part = |(index, part): (usize, &str)| match index % 2 {
            0 => Ok(part.to_owned()),
            _ => self.evaluate(part),
        };
        template.split(['{', '}']).enumerate().map(part).collect()
    }

    fn evaluate(&self, placeholder: &str) -> Result<String> {
        if let Some(text) = self.texts.get(placeholder) {
            return Ok(text.clone());
        }
        let lowest = |key| anyhow::Ok(self.all(key)?.into_iter().fold(f64::INFINITY, f64::min));
        let highest = |key| anyhow::Ok(self.all(key)?.into_iter().fold(f64::MIN, f64::max));
        let middle = |key| self.all(key).map(median);
        match *Vec::from_iter(placeholder.split(' ')) {
            [key] => rounded(middle(key)?),
            [key, "/", divisor] => rounded(middle(key)? / middle(divisor)?),
            ["exact", key] => Ok(middle(key)?.to_string()),
            ["max", key] => rounded(highest(key)?),
            ["range", key] => {
                let mut ends = vec![rounded(lowest(key)?)?, rounded(highest(key)?)?];
                ends.dedup();
                Ok(ends.join(" to "))
            }
            _ => bail!("{{{placeholder}}} is no placeholder; the template's beginning lists them"),
        }
    }

    fn all(&self, key: &str) -> Result<Vec<f64>> {
        let found = key.parse().map(|number| vec![number]).ok();
        let found = found.or_else(|| self.numbers.get(key).cloned());
        found.with_context(|| format!("no command has printed {key}"))
    }
}

/// Returns two significant digits, with commas between thousands.
fn rounded(value: f64) -> Result<String> {
    ensure!(value.is_finite(), "a figure was divided by 0");
    if value == 0.0 {
        return Ok("0".to_owned());
    }
    let scientific = format!("{value:.1e}");
    let exponent: i32 = scientific.rsplit('e').next().context("an exponent")?.parse()?;
    let decimals = usize::try_from(1 - exponent).unwrap_or_default();
    let mut text = format!("{:.decimals$}", scientific.parse::<f64>()?);
    for group in 1..=usize::try_from(exponent / 3).unwrap_or_default() {
        text.insert(text.len() + 1 - 4 * group, ',');
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = r#"| a table | {not json} |
{"bench":"store","side":"ours","rate":900,"errors":0}
{"bench":"store","side":"ours","rate":1234.5}
{"bench":"store","side":"ours","rate":5000}
{
  "outages": [{"replaced": 7.66, "marked": null}]
}{"outages": [{"replaced": 9.5}], "limit": 256}
"#;

    #[test]
    fn placeholders_stand_for_medians_ratios_and_ranges() {
        let mut figures = Figures::default();
        figures.name("build", "abc");
        figures.read(OUTPUT).unwrap();
        for (template, expected) in [
            ("Build `{build}` has {store.ours.rate}.", Some("Build `abc` has 1,200.")),
            ("{store.ours.rate / 1000} {store.ours.rate / limit}", Some("1.2 4.8")),
            ("{range outages.replaced}, {max outages.replaced}", Some("7.7 to 9.5, 9.5")),
            ("{range limit} {exact limit}", Some("260 256")),
            ("{outages.marked}", None),
            ("{limit / store.ours.errors}", None),
            ("{mean limit}", None),
        ] {
            assert_eq!(figures.fill(template).ok().as_deref(), expected, "{template}");
        }
    }

    #[test]
    fn a_run_with_failed_requests_gives_no_figures() {
        let error = Figures::default().read(r#"{"bench":"api","get_errors":2}"#).unwrap_err();
        assert_eq!(error.to_string(), "api.get_errors is 2, and has to be 0");
    }

    #[test]
    fn a_figure_has_two_significant_digits() {
        for (value, expected) in [
            (0.0, "0"),
            (0.005_84, "0.0058"),
            (0.996, "1.0"),
            (9.96, "10"),
            (84.4, "84"),
            (996.0, "1,000"),
            (187_000.0, "190,000"),
            (2_345_678.0, "2,300,000"),
        ] {
            assert_eq!(rounded(value).unwrap(), expected);
        }
    }
}
