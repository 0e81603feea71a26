//! Converts the nodes of a document into a JSON value.

use kontiki_json::{Map, Value};

use super::{
    Document, DuplicateKey, DuplicateKeys, Error,
    compose::{Content, Node, Scalar, Tree},
    scalar,
};

/// The largest depth of a value. Aliases can nest deeper than the document itself.
const DEPTH_MAX: usize = 255;
/// The largest number of reported duplicate keys.
const DUPLICATE_KEYS_MAX: usize = 100;
/// Above this many nodes, the share of nodes that may come from aliases shrinks. It reaches a tenth
/// at `ALIASES_TENTH`.
const ALIASES_FREE: f64 = 400_000.0;
const ALIASES_TENTH: f64 = 4_000_000.0;

/// How many bytes of text aliases may add: the limit of a request body.
const ALIASED_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The value of a document.
pub(super) fn build(tree: &Tree<'_>) -> Result<Document, Error> {
    let Some(root) = tree.root else { return Ok(Document::default()) };
    let mut reader = Reader {
        nodes: &tree.nodes,
        read: 0,
        aliased: 0,
        aliased_bytes: 0,
        aliases: Vec::new(),
        depth: 0,
        duplicate_keys: Vec::new(),
    };
    let value = reader.value(root)?;
    Ok(Document { value, duplicate_keys: DuplicateKeys(reader.duplicate_keys) })
}

struct Reader<'a, 't> {
    nodes: &'a [Node<'t>],
    /// The number of nodes that were read, and of those within aliases.
    read: u32,
    aliased: u32,
    /// The length of the scalars within aliases.
    aliased_bytes: usize,
    /// The targets of the aliases that are being read.
    aliases: Vec<usize>,
    depth: usize,
    duplicate_keys: Vec<DuplicateKey>,
}

impl Reader<'_, '_> {
    fn value(&mut self, at: usize) -> Result<Value, Error> {
        let nodes = self.nodes;
        self.count(at)?;
        match &nodes[at].content {
            Content::Scalar(scalar) => scalar::resolve_scalar(scalar)?.into_json(),
            Content::Alias(target) => self.alias(*target, |reader| reader.value(*target)),
            Content::List(items) => {
                let items = self.deeper(|reader| {
                    items.iter().map(|item| reader.value(*item)).collect::<Result<_, _>>()
                })?;
                Ok(Value::Array(items))
            }
            Content::Map(entries) => {
                let mut map = Map::new();
                self.deeper(|reader| reader.entries(entries, &mut map))?;
                Ok(Value::Object(map))
            }
        }
    }

    fn entries(&mut self, entries: &[usize], map: &mut Map) -> Result<(), Error> {
        let nodes = self.nodes;
        for &[key, value] in entries.as_chunks().0 {
            if is_merge(&nodes[key]) {
                self.merge(value, map)?;
                continue;
            }
            let (key, formatted) = self.key(key)?;
            if map.insert(key, self.value(value)?).is_some()
                && self.duplicate_keys.len() < DUPLICATE_KEYS_MAX
            {
                let line = nodes[value].line;
                self.duplicate_keys.push(DuplicateKey { line, literal: formatted });
            }
        }
        Ok(())
    }

    fn key(&mut self, at: usize) -> Result<(String, String), Error> {
        self.count(at)?;
        let nodes = self.nodes;
        let found = match &nodes[at].content {
            Content::Scalar(scalar) => scalar::resolve_scalar(scalar)?.into_key(),
            Content::Alias(target) => return self.alias(*target, |reader| reader.key(*target)),
            Content::List(_) | Content::Map(_) => None,
        };
        found.ok_or_else(|| {
            Error::Invalid(format!("line {}: a key must be a plain value", nodes[at].line))
        })
    }

    /// Merges the entries of one or several maps; the first has priority.
    fn merge(&mut self, at: usize, map: &mut Map) -> Result<(), Error> {
        let nodes = self.nodes;
        match &nodes[at].content {
            Content::List(items) => {
                items.iter().rev().try_for_each(|item| self.merge_one(*item, map))
            }
            _ => self.merge_one(at, map),
        }
    }

    fn merge_one(&mut self, at: usize, map: &mut Map) -> Result<(), Error> {
        let nodes = self.nodes;
        self.count(at)?;
        match &nodes[at].content {
            Content::Map(entries) => self.deeper(|reader| reader.entries(entries, map)),
            Content::Alias(target) => self.alias(*target, |reader| reader.merge_one(*target, map)),
            _ => {
                let what = "map merge requires map or sequence of maps as the value";
                Err(Error::Invalid(what.to_owned()))
            }
        }
    }

    fn alias<T>(
        &mut self,
        target: usize,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.aliases.contains(&target) {
            let line = self.nodes[target].line;
            return Err(Error::Invalid(format!("line {line}: an anchor's value contains itself")));
        }
        self.aliases.push(target);
        let outcome = self.deeper(read);
        self.aliases.pop();
        outcome
    }

    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::Invalid("exceeded max depth".to_owned()));
        }
        self.depth += 1;
        let outcome = read(self);
        self.depth -= 1;
        outcome
    }

    /// Counts a node and rejects documents that consist mostly of aliases.
    fn count(&mut self, at: usize) -> Result<(), Error> {
        self.read += 1;
        if self.aliases.is_empty() {
            return Ok(());
        }
        self.aliased += 1;
        if let Content::Scalar(scalar) = &self.nodes[at].content {
            self.aliased_bytes += scalar.text.len();
        }
        if self.aliased_bytes > ALIASED_BYTES_MAX {
            let what = format!("aliases expand to more than {ALIASED_BYTES_MAX} bytes");
            return Err(Error::Invalid(what));
        }
        let read = f64::from(self.read);
        let part = ((read - ALIASES_FREE) / (ALIASES_TENTH - ALIASES_FREE)).clamp(0.0, 1.0);
        let allowed = 0.99 - 0.89 * part;
        if self.aliased > 100 && self.read > 1000 && f64::from(self.aliased) / read > allowed {
            return Err(Error::Invalid("document contains excessive aliasing".to_owned()));
        }
        Ok(())
    }
}

fn is_merge(node: &Node<'_>) -> bool {
    let Content::Scalar(Scalar { text, plain, tag }) = &node.content else { return false };
    text == "<<" && (*plain && tag.is_none() || tag.as_deref() == Some("merge"))
}
