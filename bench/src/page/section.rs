//! The sections of the page's template, and their places in the pages.

use anyhow::{Context, Result, ensure};

const HEADING: &str = "\n## ";
/// A line `<!-- PATH -->` is followed by rows that replace those with the same first cell there.
const ELSEWHERE: &str = "<!-- ";

#[derive(Debug)]
pub(super) struct Section {
    pub(super) heading: String,
    /// The heading and all that follows it, up to the rows for other pages.
    pub(super) text: String,
    pub(super) rows_elsewhere: Vec<(String, String)>,
}

/// Returns the sections. What precedes the first one describes the template.
pub(super) fn parse(template: &str) -> Vec<Section> {
    let section = |text: &str| {
        let mut parts = text.split(ELSEWHERE);
        let text = parts.next().unwrap_or_default().trim_end();
        let rows = parts.filter_map(|part| part.split_once(" -->\n"));
        Section {
            heading: text.lines().next().unwrap_or_default().to_owned(),
            text: text.to_owned(),
            rows_elsewhere: rows.map(|(path, rows)| (path.into(), rows.trim().into())).collect(),
        }
    };
    template.split(HEADING).skip(1).map(section).collect()
}

impl Section {
    /// Returns the indented lines, with continued ones joined.
    pub(super) fn commands(&self) -> Vec<String> {
        let joined = self.text.replace("\\\n", "");
        joined.lines().filter_map(|line| line.strip_prefix("    ")).map(str::to_owned).collect()
    }

    /// Returns what a page has in the place of [`Section::text`].
    pub(super) fn find_in<'a>(&self, page: &'a str) -> Result<&'a str> {
        let mut sections = page.split(HEADING).skip(1);
        let found = sections.find(|text| text.lines().next() == Some(&self.heading));
        Ok(found.with_context(|| format!("add the heading {:?} to the page", self.heading))?.trim())
    }
}

pub(super) fn replace_rows(page: &str, rows: &str) -> Result<String> {
    let mut page = page.to_owned();
    for row in rows.lines() {
        let first_cell = &row[..row.find(" | ").with_context(|| format!("{row:?} is no row"))? + 3];
        let found = Vec::from_iter(page.lines().filter(|line| line.starts_with(first_cell)));
        ensure!(found.len() == 1, "{} rows begin with {first_cell:?}; one has to", found.len());
        page = page.replacen(found[0], row, 1);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = "Rules.\n\n## Store\n\n    one \\\n        --flag\n    two\n\n{a}\n\n\
                            <!-- README.md -->\n| puts | {a} |\n\n## Nodes\n\nText.\n";

    #[test]
    fn a_section_has_commands_and_rows_for_other_pages() {
        let sections = parse(TEMPLATE);
        assert_eq!(sections[0].commands(), ["one         --flag", "two"]);
        assert_eq!(sections[0].rows_elsewhere, [("README.md".into(), "| puts | {a} |".into())]);
        assert!(sections[0].text.ends_with("{a}"));
        assert_eq!(sections[1].text, "Nodes\n\nText.");
    }

    #[test]
    fn a_section_ends_at_the_next_heading_of_its_level() {
        let page = "# Page\n\n## Store more\n\n## Store\n\n### Part\n\nOld.\n\n## Other\n";
        let sections = parse(TEMPLATE);
        assert_eq!(sections[0].find_in(page).unwrap(), "Store\n\n### Part\n\nOld.");
        assert!(sections[1].find_in(page).is_err());
    }

    #[test]
    fn a_row_replaces_the_only_one_with_its_first_cell() {
        let page = "| puts | 1 |\n| puts of 2 KB | 2 |\n";
        let replaced = replace_rows(page, "| puts | 3 |").unwrap();
        assert_eq!(replaced, "| puts | 3 |\n| puts of 2 KB | 2 |\n");
        assert!(replace_rows(page, "| gets | 3 |").is_err());
        assert!(replace_rows(&page.repeat(2), "| puts | 3 |").is_err());
    }
}
