//! `--skip NEED`: leaves out what a machine cannot run. Without it, such tests fail.

use anyhow::{Result, bail};

/// Something that not every machine has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    Advisories,
    Book,
    Browser,
    Garage,
    Kubectl,
    Python,
    Root,
    Workflows,
}

/// Each requirement with its name, and nextest's filter for the tests that have it.
const REQUIREMENTS: &[(Requirement, &str, &str)] = &[
    (Requirement::Advisories, "advisories", "none()"),
    (Requirement::Book, "book", "none()"),
    (Requirement::Browser, "browser", "binary(black_box) & test(/^ui::/) | binary(suite)"),
    (Requirement::Garage, "garage", "binary(black_box) & test(::servers::garage)"),
    (
        Requirement::Kubectl,
        "kubectl",
        "kind(test) & test(/kubectl|demonstration|drain_respects|certificates_are_approved/)",
    ),
    (
        Requirement::Python,
        "python",
        "kind(test) & test(/python|^grpc::|::s3::|streaming_commands/)",
    ),
    (
        Requirement::Root,
        "root",
        "binary(/^(faults|lab|suite|node|kernel)$/) | binary(black_box) & test(demonstration) \
         | test(a_copy_does_not_pass_for_the_attached_image)",
    ),
    (Requirement::Workflows, "workflows", "none()"),
];

/// The requirements that the user has asked to skip.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Skipped(Vec<Requirement>);

impl Skipped {
    /// Parses the `--skip NEED[,NEED]` options, and returns them with the remaining arguments.
    pub(crate) fn take(arguments: &[String]) -> Result<(Skipped, Vec<String>)> {
        let mut skipped = Vec::new();
        let mut rest = Vec::new();
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            let names = match word.as_str() {
                "--skip" => words.next().map_or("", String::as_str),
                "--" => {
                    rest.extend([word].into_iter().chain(words).cloned());
                    break;
                }
                other => match other.strip_prefix("--skip=") {
                    Some(names) => names,
                    None => {
                        rest.push(word.clone());
                        continue;
                    }
                },
            };
            for name in names.split(',') {
                let Some((need, ..)) = REQUIREMENTS.iter().find(|(_, known, _)| *known == name)
                else {
                    let known: Vec<&str> = REQUIREMENTS.iter().map(|(_, name, _)| *name).collect();
                    bail!("cannot skip {name:?}; --skip takes {}", known.join(", "));
                };
                skipped.push(*need);
            }
        }
        Ok((Skipped(skipped), rest))
    }

    pub(crate) fn has(&self, need: Requirement) -> bool {
        self.0.contains(&need)
    }

    /// Returns the names of the skipped requirements, separated by commas.
    pub(crate) fn names(&self) -> String {
        self.rows().map(|(_, name, _)| *name).collect::<Vec<_>>().join(", ")
    }

    /// Returns the names of the skipped requirements that leave tests or steps of a merge out.
    pub(crate) fn of_a_merge(&self) -> impl Iterator<Item = &'static str> {
        self.rows().filter(|(need, ..)| *need != Requirement::Advisories).map(|(_, name, _)| *name)
    }

    /// Returns the names of the skipped requirements that leave tests out.
    pub(crate) fn of_tests(&self) -> impl Iterator<Item = &'static str> {
        self.rows().filter(|(.., tests)| *tests != "none()").map(|(_, name, _)| *name)
    }

    /// Returns a nextest filter for the tests in `chosen` that are not skipped.
    pub(crate) fn filter(&self, chosen: &str) -> String {
        self.rows().fold(format!("({chosen})"), |all, (.., tests)| format!("{all} - ({tests})"))
    }

    fn rows(&self) -> impl Iterator<Item = &'static (Requirement, &'static str, &'static str)> {
        REQUIREMENTS.iter().filter(|(need, ..)| self.has(*need))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(text: &str) -> Result<(Skipped, Vec<String>)> {
        Skipped::take(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn needs_are_taken_out_of_the_arguments() {
        let (skipped, rest) =
            take("-p cli --skip root,python a --skip=browser -- --skip b").unwrap();
        assert_eq!(skipped.names(), "browser, python, root");
        assert_eq!(rest.join(" "), "-p cli a -- --skip b");
        assert_eq!(take("").unwrap().0.filter("all()"), "(all())");
        assert_eq!(take("--skip advisories").unwrap().0.filter("all()"), "(all()) - (none())");
    }

    #[test]
    fn an_unknown_need_is_refused_with_the_known_ones() {
        let error = take("--skip rot").unwrap_err().to_string();
        assert!(error.starts_with("cannot skip \"rot\"; --skip takes advisories, "), "{error}");
        assert!(take("--skip").is_err());
    }
}
