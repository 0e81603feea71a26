//! Credentials for S3: from a file, or else from the `AWS_*` variables, and from nowhere else.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kontiki_files::text;

/// An access key. It has no `Debug`, so that it cannot be logged.
pub(super) struct Credentials {
    pub(super) id: String,
    pub(super) secret: String,
    /// Only temporary credentials have one.
    pub(super) session_token: Option<String>,
}

impl Credentials {
    pub(super) fn load(file: Option<&Path>) -> Result<Credentials> {
        let Some(path) = file else {
            return Credentials::from_variables(|name| std::env::var(name).ok()).context(
                "without --backup-s3-credentials-file, the credentials are read from variables",
            );
        };
        let wrong = || format!("--backup-s3-credentials-file {}", path.display());
        let text = text::read(path).with_context(wrong)?;
        Credentials::from_variables(|name| setting(&text, name)).with_context(wrong)
    }

    fn from_variables(find: impl Fn(&str) -> Option<String>) -> Result<Credentials> {
        let optional = |name: &str| {
            let value = find(name).unwrap_or_default().trim().to_owned();
            let is_plain = value.bytes().all(|byte| byte.is_ascii_graphic());
            ensure!(is_plain, "{name} has spaces or characters other than ASCII");
            Ok(Some(value).filter(|value| !value.is_empty()))
        };
        let required = |name: &str| optional(name)?.with_context(|| format!("{name} is not set"));
        Ok(Credentials {
            id: required("AWS_ACCESS_KEY_ID")?,
            secret: required("AWS_SECRET_ACCESS_KEY")?,
            session_token: optional("AWS_SESSION_TOKEN")?,
        })
    }

    /// A server's text without the credentials that it may repeat.
    pub(super) fn redact(&self, text: &str) -> String {
        let values = self.session_token.iter().chain([&self.secret, &self.id]);
        values.fold(text.to_owned(), |text, value| text.replace(value, "[redacted]"))
    }
}

/// A value in lines of `NAME = VALUE`, before any profile or in `[default]`. Names have any case.
fn setting(text: &str, name: &str) -> Option<String> {
    let mut is_default = true;
    text.lines().map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            is_default = line == "[default]";
        }
        let (key, value) = line.split_once('=').filter(|_| is_default)?;
        let value = value.trim().trim_matches(['"', '\'']);
        key.trim().eq_ignore_ascii_case(name).then(|| value.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> String {
        match Credentials::from_variables(|name| setting(text, name)) {
            Ok(found) => format!("{} {} {:?}", found.id, found.secret, found.session_token),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn files_of_aws_and_of_variables_are_read() {
        for (text, expected) in [
            (
                "[other]\naws_access_key_id = no\n[default]\r\n# aws_access_key_id = no\n\
                 aws_access_key_id = a \r\naws_secret_access_key=b/c==\n",
                "a b/c== None",
            ),
            (
                "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=\"b\"\nAWS_SESSION_TOKEN=t",
                "a b Some(\"t\")",
            ),
            ("[other]\naws_access_key_id = a", "AWS_ACCESS_KEY_ID is not set"),
            ("aws_access_key_id = a\naws_secret_access_key =", "AWS_SECRET_ACCESS_KEY is not set"),
            (
                "aws_access_key_id = a b",
                "AWS_ACCESS_KEY_ID has spaces or characters other than ASCII",
            ),
        ] {
            assert_eq!(check(text), expected);
        }
    }
}
