//! Join tokens.
//!
//! `K10<SHA-256 of the cluster's CA>::<id>.<secret>`. With the hash the joining machine verifies the
//! cluster before it sends the second part, which is a Kubernetes bootstrap token: its Secret
//! `bootstrap-token-<id>` in `kube-system` has the role of the machine.

pub mod stored;

use std::{collections::BTreeMap, fmt, str::FromStr};

use jiff::Timestamp;
use kontiki_api::k8s_openapi::{ByteString, api::core::v1::Secret};
use rand::RngExt;

/// Version of the format.
const PREFIX: &str = "K10";
const FINGERPRINT_LENGTH: usize = 64;
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;

/// Namespace of bootstrap tokens.
pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";

/// The role of a machine that joins with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A control node: gets the cluster's private keys.
    Server,
    Agent,
}

impl Role {
    /// The group of the token's user.
    pub fn group(self) -> &'static str {
        match self {
            Role::Server => kontiki_access::authn::bootstrap_token::SERVER_GROUP,
            Role::Agent => "system:bootstrappers:kontiki:agent",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Server => "server",
            Role::Agent => "agent",
        })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// Hash of the cluster's CA.
    pub ca_fingerprint: String,
    /// Public part of the credential.
    pub id: String,
    secret: String,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}::{}", self.ca_fingerprint, self.bearer())
    }
}

/// Why a text is not a token. The text is not in the error, because it may be a mistyped secret.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum ParseError {
    #[error(
        "the token is not of the form K10<hash>::<id>.<secret>; copy it whole from the server's \
         `server-token` or `agent-token` file, or make one with `kontiki token create`"
    )]
    Form,
    #[error("the token's CA hash has {0} characters instead of {FINGERPRINT_LENGTH}; it was cut")]
    Fingerprint(usize),
}

impl Token {
    /// A new credential for the cluster with that CA.
    pub fn generate(ca_fingerprint: &str) -> Token {
        Token {
            ca_fingerprint: ca_fingerprint.to_owned(),
            id: random_word(ID_LENGTH),
            secret: random_word(SECRET_LENGTH),
        }
    }

    /// The token with this `ID.SECRET`.
    pub fn with_bearer(ca_fingerprint: &str, bearer: &str) -> Result<Token, ParseError> {
        format!("{PREFIX}{ca_fingerprint}::{bearer}").parse()
    }

    /// The token derived from a seed, which is a hash in lower-case hexadecimal.
    pub fn derived(ca_fingerprint: &str, seed: &str) -> Token {
        let (id, rest) = seed.split_at(ID_LENGTH);
        Token {
            ca_fingerprint: ca_fingerprint.to_owned(),
            id: id.to_owned(),
            secret: rest[..SECRET_LENGTH].to_owned(),
        }
    }

    /// The bearer token for the `Authorization` header.
    pub fn bearer(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }

    /// The Secret of the token.
    pub fn secret(&self, role: Role, expiration: Option<Timestamp>) -> Secret {
        let mut data = BTreeMap::from([
            ("auth-extra-groups", role.group().to_owned()),
            ("description", format!("lets a machine join as {role}")),
            ("token-id", self.id.clone()),
            ("token-secret", self.secret.clone()),
            ("usage-bootstrap-authentication", "true".to_owned()),
        ]);
        if let Some(expiration) = expiration {
            data.insert("expiration", format!("{expiration:.0}"));
        }
        let bytes = |(name, text): (&str, String)| (name.to_owned(), ByteString(text.into_bytes()));
        let mut secret = Secret {
            type_: Some(SECRET_TYPE.to_owned()),
            data: Some(data.into_iter().map(bytes).collect()),
            ..Secret::default()
        };
        secret.metadata.name = Some(format!("bootstrap-token-{}", self.id));
        secret.metadata.namespace = Some(NAMESPACE.to_owned());
        secret
    }
}

impl FromStr for Token {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Token, ParseError> {
        let text = cleaned(text);
        let text = text.strip_prefix(PREFIX).ok_or(ParseError::Form)?;
        let (fingerprint, credential) = text.split_once("::").ok_or(ParseError::Form)?;
        let (id, secret) = credential.split_once('.').ok_or(ParseError::Form)?;
        if fingerprint.len() != FINGERPRINT_LENGTH {
            return Err(ParseError::Fingerprint(fingerprint.len()));
        }
        let hexadecimal = fingerprint.bytes().all(|b| b.is_ascii_hexdigit());
        if !hexadecimal || !is_word(id, ID_LENGTH) || !is_word(secret, SECRET_LENGTH) {
            return Err(ParseError::Form);
        }
        Ok(Token {
            ca_fingerprint: fingerprint.to_ascii_lowercase(),
            id: id.to_owned(),
            secret: secret.to_owned(),
        })
    }
}

/// Returns the token id from `text`, which is either a whole token or only its id.
pub fn id_of(text: &str) -> Result<String, ParseError> {
    match cleaned(text) {
        id if is_word(&id, ID_LENGTH) => Ok(id),
        whole => Ok(whole.parse::<Token>()?.id),
    }
}

/// A pasted token without what terminals, mail and chat add: spaces and line breaks anywhere,
/// invisible characters, and quotes around it.
fn cleaned(text: &str) -> String {
    let is_invisible =
        |c| matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    let visible: String =
        text.chars().filter(|c| !c.is_whitespace() && !is_invisible(*c)).collect();
    visible.trim_matches(['"', '\'', '`', '“', '”', '‘', '’']).to_owned()
}

fn is_word(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
}

fn random_word(length: usize) -> String {
    const ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut random = rand::rng();
    (0..length).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint() -> String {
        "0a".repeat(32)
    }

    #[test]
    fn token_is_parsed_from_its_text() {
        let token = Token::generate(&fingerprint());
        assert_eq!(token.to_string().parse(), Ok(token));
    }

    #[test]
    fn pasted_token_is_the_same_token() {
        let token = Token::generate(&fingerprint());
        let whole = token.to_string();
        let (start, end) = whole.split_at(40);
        for pasted in [
            format!(" {whole}\n"),
            format!("{start}\r\n    {end}"),
            format!("\u{feff}{start}\u{200b}\u{a0}{end}"),
            format!(" “{whole}” "),
            whole.replace("::", " :: "),
        ] {
            assert_eq!(pasted.parse(), Ok(token.clone()), "{pasted:?}");
            assert_eq!(id_of(&pasted), Ok(token.id.clone()));
        }
        assert_eq!(id_of(" abc123\n").as_deref(), Ok("abc123"));
    }

    #[test]
    fn invalid_tokens_are_refused() {
        let whole = Token::generate(&fingerprint()).to_string();
        let cases = [
            (String::new(), ParseError::Form),
            ("abcdef.0123456789abcdef".to_owned(), ParseError::Form),
            (whole[..whole.len() - 1].to_owned(), ParseError::Form),
            (whole.replacen("0a", "", 1), ParseError::Fingerprint(62)),
            (whole.replacen("0a", "zz", 1), ParseError::Form),
        ];
        for (text, error) in cases {
            assert_eq!(text.parse::<Token>(), Err(error), "{text}");
        }
    }

    #[test]
    fn secret_has_the_format_of_bootstrap_tokens() {
        let token = Token::generate(&fingerprint());
        let secret = token.secret(Role::Agent, Some(Timestamp::UNIX_EPOCH));
        let data = secret.data.unwrap();
        let text = |name: &str| String::from_utf8(data[name].0.clone()).unwrap();
        assert_eq!(text("auth-extra-groups"), "system:bootstrappers:kontiki:agent");
        assert_eq!(text("usage-bootstrap-authentication"), "true");
        assert_eq!(text("expiration"), "1970-01-01T00:00:00Z");
        let name = format!("bootstrap-token-{}", text("token-id"));
        assert_eq!(secret.metadata.name, Some(name));
        assert!(!format!("{token:?}").contains(&text("token-secret")));
    }
}
