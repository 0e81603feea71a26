//! The cluster's private keys in a backup, encrypted with a passphrase.
//!
//! The key is derived with Argon2id, and the contents are encrypted with ChaCha20-Poly1305. The
//! parameters are stored with them, so that later releases can change them.

use std::{
    fmt,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::{Once, OnceLock},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use kontiki_command::output::Output;
use kontiki_files::text;
use kontiki_pki::Secrets;
use kontiki_repository::passphrase::spellings;
use serde::{Deserialize, Serialize};

/// The file in a backup with the encrypted keys.
pub(crate) const SECRETS: &str = "secrets.sealed";

const FORMAT: u32 = 1;
/// Cost of deriving the key: 64 MiB, three passes, one thread.
pub(crate) const MEMORY_KIB: NonZeroU32 = NonZeroU32::new(64 << 10).expect("not 0");
pub(crate) const PASSES: NonZeroU32 = NonZeroU32::new(3).expect("not 0");
/// Limits for reading: higher parameters are refused.
const MEMORY_KIB_MAX: u32 = 1 << 20;
const PASSES_MAX: u32 = 16;
pub(crate) const SALT_BYTES: usize = 16;
const PASSPHRASE_CHARACTERS_MIN: usize = 8;
/// Associated data: contents with another purpose cannot be decrypted.
const PURPOSE: &[u8] = b"kontiki cluster secrets 1";

/// Source of the passphrase. Not a flag, because all users of the host can see flags.
#[derive(Args, Clone)]
pub struct PassphraseArguments {
    /// File whose first line is the passphrase of the backup
    #[arg(long, env = "KONTIKI_PASSPHRASE_FILE", value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// The file may be a pipe, which can be read only once.
    #[arg(skip)]
    passphrase: OnceLock<String>,
}

impl fmt::Debug for PassphraseArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.passphrase_file.fmt(f)
    }
}

impl PassphraseArguments {
    /// Reads the passphrase, if a file is given. Prints a warning if the file has extra lines.
    pub fn read(&self) -> Result<Option<String>> {
        if let (Some(path), None) = (&self.passphrase_file, self.passphrase.get()) {
            let warn = |warning: &str| Output.note(&format!("Warning: {warning}."));
            let _ = self.passphrase.set(read_first_line(path, warn)?);
        }
        Ok(self.passphrase.get().cloned())
    }
}

/// Reads a server's passphrase file. Logs a warning, once, if the file has extra lines.
pub(crate) fn read_passphrase(path: &Path) -> Result<String> {
    static WARNED: Once = Once::new();
    read_first_line(path, |warning| WARNED.call_once(|| tracing::warn!("{warning}")))
}

/// Fails if the file has more than one line, because the first line may then be a comment or a PEM
/// header. Use this check only if the destination has no backup of this cluster: existing backups
/// are encrypted with the first line and must keep working.
pub(crate) fn require_single_line(path: &Path) -> Result<()> {
    ensure!(
        !has_further_lines(&text::read(path)?),
        "{} has more than one line, and only the first would be the passphrase; put the \
         passphrase alone into the file",
        path.display()
    );
    Ok(())
}

fn read_first_line(path: &Path, warn: impl FnOnce(&str)) -> Result<String> {
    let text = text::read(path)?;
    let name = path.display().to_string();
    if !has_further_lines(&text) {
        return passphrase(&text, &name);
    }
    let passphrase = passphrase(&text, &format!("the first line of {name}"))?;
    warn(&format!(
        "{name} has more than one line, and only the first is the passphrase; if that is a comment \
         or the head of a PEM key, others can guess it and read the backups"
    ));
    Ok(passphrase)
}

fn has_further_lines(text: &str) -> bool {
    text.lines().skip(1).any(|line| !line.trim().is_empty())
}

/// The passphrase in a text, which errors call `name`.
pub(crate) fn passphrase(text: &str, name: &str) -> Result<String> {
    let passphrase = text.lines().next().unwrap_or_default().trim().to_owned();
    ensure!(
        passphrase.chars().count() >= PASSPHRASE_CHARACTERS_MIN,
        "the passphrase in {name} has fewer than {PASSPHRASE_CHARACTERS_MIN} characters"
    );
    Ok(passphrase)
}

/// The encrypted keys with their parameters.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Sealed {
    format: u32,
    memory_kib: u32,
    passes: u32,
    salt: String,
    nonce: String,
    contents: String,
}

/// Encrypts the secrets with a passphrase.
pub(crate) fn seal(secrets: &Secrets, passphrase: &str) -> Result<Vec<u8>> {
    let (salt, nonce): ([u8; SALT_BYTES], [u8; NONCE_LEN]) = (rand::random(), rand::random());
    let (memory_kib, passes) = (MEMORY_KIB.get(), PASSES.get());
    let mut contents = serde_json::to_vec(secrets).context("cannot write the keys")?;
    key(passphrase, &salt, memory_kib, passes)?
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(PURPOSE),
            &mut contents,
        )
        .map_err(|_| anyhow!("cannot encrypt the keys"))?;
    let sealed = Sealed {
        format: FORMAT,
        memory_kib,
        passes,
        salt: STANDARD.encode(salt),
        nonce: STANDARD.encode(nonce),
        contents: STANDARD.encode(contents),
    };
    serde_json::to_vec_pretty(&sealed).context("cannot write the keys")
}

/// Decrypts what [`seal`] has returned.
pub(crate) fn open(sealed: &[u8], passphrase: &str) -> Result<Secrets> {
    let sealed: Sealed =
        serde_json::from_slice(sealed).context("the keys in the backup are damaged")?;
    if sealed.format != FORMAT {
        bail!(
            "unsupported key encryption format {}; use the release that made the backup",
            sealed.format
        );
    }
    let bytes = |text: &str| STANDARD.decode(text).context("the keys in the backup are damaged");
    let nonce: [u8; NONCE_LEN] = bytes(&sealed.nonce)?
        .try_into()
        .map_err(|_| anyhow!("the keys in the backup are damaged"))?;
    for passphrase in spellings(passphrase) {
        let key = key(&passphrase, &bytes(&sealed.salt)?, sealed.memory_kib, sealed.passes)?;
        let mut contents = bytes(&sealed.contents)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        if let Ok(opened) = key.open_in_place(nonce, Aad::from(PURPOSE), &mut contents) {
            return serde_json::from_slice(opened).context("the keys in the backup are damaged");
        }
    }
    bail!("the passphrase does not open the keys in the backup")
}

/// Derives a key from a passphrase with Argon2id. The cost parameters are bounded, because they may
/// come from a damaged file.
pub(crate) fn key(
    passphrase: &str,
    salt: &[u8],
    memory_kib: u32,
    passes: u32,
) -> Result<LessSafeKey> {
    ensure!(
        memory_kib <= MEMORY_KIB_MAX && passes <= PASSES_MAX,
        "the keys in the backup are damaged: their parameters are too high"
    );
    let mut key = [0; 32];
    let params = Params::new(memory_kib, passes, 1, Some(key.len()))
        .map_err(|error| anyhow!("the keys in the backup are damaged: {error}"))?;
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(passphrase.as_bytes(), salt, &mut key)
        .map_err(|error| anyhow!("cannot derive a key from the passphrase: {error}"))?;
    let key = UnboundKey::new(&CHACHA20_POLY1305, &key).map_err(|_| anyhow!("no valid key"))?;
    Ok(LessSafeKey::new(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_lines_are_ignored_with_a_warning_and_refused_for_a_new_destination() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, expected, is_single) in [
            ("correct horse", "correct horse", true),
            (" correct horse \r\n\r\n \n", "correct horse", true),
            ("# for the backups\ncorrect horse\n", "# for the backups", false),
            ("correct horse\n\nsecond", "correct horse", false),
        ] {
            std::fs::write(file.path(), text).unwrap();
            let mut warning = None;
            let read = read_first_line(file.path(), |text| warning = Some(text.to_owned()));
            assert_eq!(read.unwrap(), expected);
            assert_eq!(warning.is_none(), is_single, "{text}");
            assert_eq!(require_single_line(file.path()).is_ok(), is_single, "{text}");
        }
        std::fs::write(file.path(), "# key\ncorrect horse\n").unwrap();
        let error = read_passphrase(file.path()).unwrap_err().to_string();
        assert!(error.starts_with("the passphrase in the first line of"), "{error}");
    }

    #[test]
    fn a_command_reads_its_passphrase_only_once() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "correct horse").unwrap();
        let passphrase_file = Some(file.path().to_owned());
        let arguments = PassphraseArguments { passphrase_file, passphrase: OnceLock::new() };
        assert_eq!(arguments.read().unwrap().unwrap(), "correct horse");
        drop(file);
        assert_eq!(arguments.read().unwrap().unwrap(), "correct horse");
        assert!(!format!("{arguments:?}").contains("horse"));
    }

    #[test]
    fn only_the_passphrase_decrypts_the_keys() {
        let secrets = Secrets::generate().unwrap();
        let sealed = seal(&secrets, "correct cafe\u{301}").unwrap();
        assert!(!String::from_utf8_lossy(&sealed).contains("PRIVATE KEY"));
        let opened = open(&sealed, "correct caf\u{e9}").unwrap();
        assert_eq!(opened.fingerprint().unwrap(), secrets.fingerprint().unwrap());
        let wrong = open(&sealed, "correct house").err().unwrap().to_string();
        assert_eq!(wrong, "the passphrase does not open the keys in the backup");
        let text = String::from_utf8(sealed).unwrap();
        let greedy = text.replace("\"passes\": 3", "\"passes\": 4000000000");
        assert!(open(greedy.as_bytes(), "correct cafe\u{301}").is_err());
    }
}
