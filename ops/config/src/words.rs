//! For serde's `with`: a setting that is one string in files, and that the shell may have split into
//! words, such as a token that was pasted with spaces.

use serde::Deserialize;
use serde::Deserializer;
use serde::Serialize;
use serde::Serializer;

#[expect(clippy::ref_option, reason = "serde calls it so")]
pub(super) fn serialize<S: Serializer>(
    words: &Option<Vec<String>>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    words.as_ref().map(|words| words.join(" ")).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.map(|text| vec![text]))
}
