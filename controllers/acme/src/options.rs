//! Which authority is asked, and for which account.

use std::path::PathBuf;

use http::Uri;
use instant_acme::LetsEncrypt;
use kontiki_base::{
    errors::error_chain,
    tls::{self, Roots},
};

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidOptions(String);

#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) directory: String,
    /// A `mailto:` URL.
    pub(crate) contact: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
}

impl Options {
    /// Reads `DIRECTORY[,EMAIL]`. Without a file, the system's authorities are trusted.
    pub fn new(setting: &str, ca_file: Option<PathBuf>) -> Result<Options, InvalidOptions> {
        let invalid = |remedy| Err(InvalidOptions(format!("--acme {setting:?}: {remedy}")));
        let (directory, email) =
            setting.split_once(',').map_or((setting, None), |(a, b)| (a, Some(b.trim())));
        let directory = match directory {
            "letsencrypt" => LetsEncrypt::Production.url(),
            "letsencrypt-staging" => LetsEncrypt::Staging.url(),
            url if url.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https")) => url,
            _ => return invalid("begin with letsencrypt, letsencrypt-staging or an https URL"),
        };
        if email.is_some_and(|email| !is_email(email)) {
            return invalid("after the comma, give one address such as admin@example.com");
        }
        if let Some(Err(error)) = ca_file.as_ref().map(|file| Roots::load(file)?.store()) {
            return Err(InvalidOptions(format!("--acme-ca-file: {}", error_chain(&error))));
        }
        let contact = email.map(|email| format!("mailto:{email}"));
        let ca_file = ca_file.or_else(tls::system_roots);
        Ok(Options { directory: directory.to_owned(), contact, ca_file })
    }
}

fn is_email(text: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && !part.contains([' ', ',', ':', '?', '@']);
    text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_setting_names_directory_and_account() {
        let options = Options::new("letsencrypt-staging,admin@shop.example", None).unwrap();
        assert_eq!(options.directory, LetsEncrypt::Staging.url());
        assert_eq!(options.contact.as_deref(), Some("mailto:admin@shop.example"));
        assert_eq!(Options::new("https://ca.example/dir", None).unwrap().contact, None);
        for invalid in ["", "a@b", "http://ca.example", "letsencrypt,", "letsencrypt,a@b,c@d"] {
            assert!(Options::new(invalid, None).is_err(), "{invalid}");
        }
        assert!(Options::new("letsencrypt", Some("/dev/null".into())).is_err());
    }
}
