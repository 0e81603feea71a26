//! How lists and maps are merged, from the table `lists.tsv`.

use kontiki_json::Value;

/// `x-kubernetes-list-type`: how server-side apply merges a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListType {
    /// Replaced as a whole.
    Atomic,
    /// Items are identified by their value.
    Set,
    /// Items are identified by their keys.
    Map,
}

/// The merge semantics of a field. The default is for fields that are not in the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Semantics {
    /// The list type for server-side apply.
    pub list_type: Option<ListType>,
    /// The keys of a [`ListType::Map`].
    pub map_keys: Vec<String>,
    /// The defaults of those keys.
    pub key_defaults: Vec<(String, Value)>,
    /// Whether it is a map that server-side apply replaces as a whole.
    pub atomic_map: bool,
    /// Whether it is a map marked as granular.
    pub granular_map: bool,
    /// Whether a strategic merge patch merges the list instead of replacing it.
    pub merge: bool,
    /// Whether a strategic merge patch replaces the map instead of merging it.
    pub replace: bool,
    /// Whether a strategic merge patch supports `$retainKeys`.
    pub retain_keys: bool,
    /// The key by which a strategic merge patch merges list items.
    pub merge_key: Option<String>,
}

impl Semantics {
    pub fn key_default(&self, key: &str) -> Option<&Value> {
        self.key_defaults.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }
}

const TABLE: &str = include_str!("lists.tsv");

/// The rows as (type, field, semantics).
pub(super) fn rows() -> impl Iterator<Item = (&'static str, &'static str, Semantics)> {
    let lines = TABLE.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.map(|line| {
        let mut columns = line.split('\t');
        let mut next = || columns.next().unwrap_or_default();
        let (type_name, field, kind, keys, strategy, merge_key) =
            (next(), next(), next(), next(), next(), next());
        let words = |text: &str| -> Vec<String> {
            text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let semantics = Semantics {
            list_type: match kind {
                "atomic" => Some(ListType::Atomic),
                "set" => Some(ListType::Set),
                "map" => Some(ListType::Map),
                _ => None,
            },
            map_keys: words(keys)
                .into_iter()
                .map(|key| key.split_once('=').map_or(key.clone(), |(name, _)| name.to_owned()))
                .collect(),
            key_defaults: words(keys)
                .iter()
                .filter_map(|key| key.split_once('='))
                .map(|(name, value)| (name.to_owned(), Value::from(value)))
                .collect(),
            atomic_map: kind == "map:atomic",
            granular_map: kind == "map:granular",
            merge: strategy.split(',').any(|word| word == "merge"),
            replace: strategy == "replace",
            retain_keys: strategy.split(',').any(|word| word == "retainKeys"),
            merge_key: (!merge_key.is_empty()).then(|| merge_key.to_owned()),
        };
        (type_name, field, semantics)
    })
}
