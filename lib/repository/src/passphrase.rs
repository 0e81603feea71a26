//! The spellings of a passphrase that look the same.

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};

/// Returns the spellings to try when a backup is opened: the given one, and those with composed and
/// with separate accents, between which editors and keyboards differ. Backups are written with the
/// given one alone, so that restic opens them with the same file.
pub fn spellings(passphrase: &str) -> Vec<String> {
    let composed = ComposingNormalizerBorrowed::new_nfc().normalize(passphrase);
    let decomposed = DecomposingNormalizerBorrowed::new_nfd().normalize(passphrase);
    let others = [composed, decomposed].into_iter().filter(|other| other != passphrase);
    [passphrase.to_owned()].into_iter().chain(others.map(String::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_accents_have_other_spellings() {
        assert_eq!(spellings("horse"), ["horse"]);
        assert_eq!(spellings("caf\u{e9}"), ["caf\u{e9}", "cafe\u{301}"]);
        assert_eq!(spellings("cafe\u{301}"), ["cafe\u{301}", "caf\u{e9}"]);
    }
}
