//! The checksums of a release's files, and their signature.
//!
//! Signing is a step of its own. So the key need not be on the machine that compiles, and anybody
//! can build the same files without it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

use super::{default_output, tarball::SCRIPT};
use crate::{
    environment::{Environment, capture, say},
    package::tree,
    packages,
};

const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sig";
const PUBLIC_KEY: &str = "kontiki.pub";
/// The shortest RSA key that is as strong as SHA-256 and the curve P-256.
const RSA_BITS_MIN: u32 = 3072;
/// The curves that are strong enough, and that the OpenSSL of every distribution can verify.
const CURVES: [&str; 3] = ["P-256", "P-384", "P-521"];

/// Writes checksums for the files of both architectures, which are made one after the other.
pub(super) fn write(output: &Path, version: &str) -> Result<()> {
    let mut names = vec![SCRIPT.to_owned()];
    for entry in fs::read_dir(output)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == SIGNATURE || name == PUBLIC_KEY {
            // These belong to the former checksums.
            fs::remove_file(entry.path())?;
        } else if name.replace('_', "-").starts_with(&format!("kontiki-{version}-"))
            && entry.path().is_file()
        {
            names.push(name);
        }
    }
    names.sort();
    write_sums(output, names.iter().map(String::as_str))
}

fn write_sums<'a>(output: &Path, names: impl Iterator<Item = &'a str>) -> Result<()> {
    let sums = capture(Command::new("sha256sum").args(names).current_dir(output))?;
    tree::write(&output.join(SUMS), &sums)
}

/// `cargo xtask sign KEY [DIR]`
pub(crate) fn sign(environment: &Environment, arguments: &[String]) -> Result<()> {
    let (key, output) = match arguments {
        [key] => (key, default_output(environment)),
        [key, output] => (key, PathBuf::from(output)),
        _ => bail!("usage: cargo xtask sign PRIVATE_KEY [DIR]"),
    };
    packages::ensure(&[("openssl", "the signature of a release")])?;
    sign_with(Path::new(key), &output)?;
    say(&format!("signed {}", output.join(SUMS).display()));
    Ok(())
}

fn sign_with(key: &Path, output: &Path) -> Result<()> {
    capture(Command::new("sha256sum").args(["--check", "--strict", SUMS]).current_dir(output))
        .with_context(|| {
            format!("{} has no whole release; run `cargo xtask release`", output.display())
        })?;
    let public_key = strong_public_key(key)?;
    let signature = |file: &Path, target: &Path| {
        let mut openssl = Command::new("openssl");
        openssl.args(["dgst", "-sha256", "-sign"]).arg(key).arg("-out").arg(target).arg(file);
        capture(&mut openssl)
            .with_context(|| format!("{} cannot sign; take a key for ECDSA or RSA", key.display()))
    };
    // A key that cannot sign must not end up in the script.
    signature(&output.join(SUMS), Path::new("/dev/null"))?;
    let script = fs::read_to_string(output.join(SCRIPT))?;
    tree::write_script(&output.join(SCRIPT), &with_signer(&script, public_key.trim())?)?;
    // Only the files that were checked above are signed, whatever else the folder has.
    let sums = fs::read_to_string(output.join(SUMS))?;
    write_sums(output, sums.lines().filter_map(|line| Some(line.split_once("  ")?.1)))?;
    tree::write(&output.join(PUBLIC_KEY), &public_key)?;
    signature(&output.join(SUMS), &output.join(SIGNATURE)).map(drop)
}

/// Returns the public key of a private one in PEM, unless the key is weak or of another kind.
fn strong_public_key(key: &Path) -> Result<String> {
    const END: &str = "-----END PUBLIC KEY-----\n";
    // One call prints both the key and its description, because each call asks for the passphrase.
    let mut openssl = Command::new("openssl");
    let output = capture(openssl.args(["pkey", "-pubout", "-text_pub", "-in"]).arg(key))?;
    let (pem, description) = output.split_once(END).context("openssl prints no public key")?;
    let field = |name: &str| description.lines().find_map(|line| line.strip_prefix(name));
    let key = key.display();
    if field("Modulus:").is_some() {
        let size = field("Public-Key: (").and_then(|size| size.strip_suffix(" bit)"));
        let bits: u32 = size.context("openssl prints no size of the key")?.parse()?;
        ensure!(
            bits >= RSA_BITS_MIN,
            "{key} has {bits} bits; take an RSA key of at least {RSA_BITS_MIN}, or the curve P-256"
        );
    } else if let Some(curve) = field("NIST CURVE: ").or_else(|| field("ASN1 OID: ")) {
        let curves = CURVES.join(", ");
        ensure!(CURVES.contains(&curve), "{key} has the curve {curve}; take one of {curves}");
    } else {
        bail!("{key} has neither a named curve nor a modulus; take a key for ECDSA or RSA");
    }
    Ok(format!("{pem}{END}"))
}

/// Returns the install script with this public key in place of any other.
fn with_signer(script: &str, public_key: &str) -> Result<String> {
    const START: &str = "\nSIGNER='";
    let (before, rest) = script.split_once(START).unwrap_or_default();
    let (_, after) = rest.split_once('\'').unwrap_or_default();
    ensure!(!after.is_empty(), "{SCRIPT} has no place for a key; run `cargo xtask release`");
    Ok(format!("{before}{START}{public_key}'{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_cover_all_architectures_of_one_version() {
        let output = tempfile::tempdir().unwrap();
        let listed = ["install.sh", "kontiki-1.2.3-linux-arm64.tar.gz", "kontiki_1.2.3_amd64.deb"];
        for name in listed.iter().chain(&["kontiki_1.2.30_amd64.deb", SUMS, SIGNATURE]) {
            fs::write(output.path().join(name), name).unwrap();
        }
        write(output.path(), "1.2.3").unwrap();
        let sums = fs::read_to_string(output.path().join(SUMS)).unwrap();
        assert_eq!(sums.lines().map(|line| &line[66..]).collect::<Vec<_>>(), listed);
        assert!(!output.path().join(SIGNATURE).exists());
    }

    #[test]
    fn weak_keys_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("key");
        for (algorithm, option, refusal) in [
            (
                "RSA",
                "rsa_keygen_bits:2048",
                Some("has 2048 bits; take an RSA key of at least 3072"),
            ),
            ("RSA", "rsa_keygen_bits:3072", None),
            ("EC", "group:P-224", Some("has the curve P-224; take one of P-256, P-384, P-521")),
            ("EC", "group:secp112r1", Some("has the curve secp112r1")),
            ("EC", "group:P-256", None),
            ("EC", "group:P-384", None),
            ("EC", "group:P-521", None),
        ] {
            let mut openssl = Command::new("openssl");
            openssl.args(["genpkey", "-algorithm", algorithm, "-pkeyopt", option, "-out"]);
            capture(openssl.arg(&key)).unwrap();
            match (strong_public_key(&key), refusal) {
                (Ok(pem), None) => {
                    let mut openssl = Command::new("openssl");
                    openssl.args(["pkey", "-pubout", "-in"]).arg(&key);
                    assert_eq!(pem, capture(&mut openssl).unwrap(), "{option}");
                }
                (Err(error), Some(text)) => assert!(error.to_string().contains(text), "{error}"),
                (outcome, _) => panic!("{option}: {outcome:?}"),
            }
        }
    }

    #[test]
    fn the_signature_covers_a_script_that_has_the_key() {
        let output = tempfile::tempdir().unwrap();
        let at = |name: &str| output.path().join(name);
        let shell =
            |line: &str| capture(Command::new("sh").args(["-ec", line]).current_dir(at("")));
        let script = include_str!("../../packaging/install.sh").replace("@VERSION@", "1.2.3");
        fs::write(at(SCRIPT), &script).unwrap();
        fs::write(at("kontiki-1.2.3-linux-amd64.tar.gz"), "archive").unwrap();
        write(output.path(), "1.2.3").unwrap();

        shell("openssl genpkey -algorithm ed25519 -out key").unwrap();
        let error = sign_with(&at("key"), output.path()).unwrap_err().to_string();
        assert!(error.ends_with("take a key for ECDSA or RSA"), "{error}");
        assert_eq!(fs::read_to_string(at(SCRIPT)).unwrap(), script);

        fs::write(at("kontiki_1.2.3_arm64.deb"), "not listed").unwrap();
        for _ in ["first key", "second key"] {
            shell("openssl genpkey -algorithm EC -pkeyopt group:P-256 -out key").unwrap();
            sign_with(&at("key"), output.path()).unwrap();
        }
        shell("openssl dgst -sha256 -verify kontiki.pub -signature SHA256SUMS.sig SHA256SUMS")
            .unwrap();
        assert_eq!(shell("sha256sum --check SHA256SUMS").unwrap().lines().count(), 2);
        let signer = shell(r#"eval "$(sed '$d' install.sh)"; echo "$SIGNER""#).unwrap();
        assert_eq!(signer, fs::read_to_string(at(PUBLIC_KEY)).unwrap());

        fs::write(at("kontiki-1.2.3-linux-amd64.tar.gz"), "changed").unwrap();
        assert!(sign_with(&at("key"), output.path()).is_err());
    }
}
