//! Merging a configuration into an object.
//!
//! Associative lists are merged by item. Items of the configuration are in its order; items that
//! only the object has stay before the items that followed them.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_json::{Map, Value};

use super::{
    element::PathElement,
    type_ref::{Atom, Entries, Items, TypeRef},
};

/// Merges a configuration into an object.
pub fn merge(type_ref: TypeRef<'_>, live: &Value, config: &Value) -> Value {
    merge_values(type_ref, live, config)
}

fn merge_values(type_ref: TypeRef<'_>, live: &Value, config: &Value) -> Value {
    let typed_by = if config.is_null() { live } else { config };
    match (type_ref.atom(typed_by), live, config) {
        // A null sets no entries or items, so all of them remain.
        (Atom::Map(_), Value::Object(map), Value::Null) if !map.is_empty() => live.clone(),
        (Atom::List(_), Value::Array(list), Value::Null) if !list.is_empty() => live.clone(),
        (Atom::Map(entries), Value::Object(live), Value::Object(config)) => {
            if live.is_empty() && config.is_empty() {
                return Value::Object(Map::new());
            }
            Value::Object(merge_maps(entries, live, config))
        }
        (Atom::List(items), Value::Array(live), Value::Array(config)) => {
            if live.is_empty() && config.is_empty() {
                return Value::Array(Vec::new());
            }
            Value::Array(ListMerge::new(items, live, config).merge())
        }
        _ => config.clone(),
    }
}

fn merge_maps(entries: Entries<'_>, live: &Map, config: &Map) -> Map {
    let mut merged = live.clone();
    for (key, value) in config {
        match merged.get_mut(key) {
            Some(known) => *known = merge_values(entries.type_ref(key), known, value),
            None => {
                merged.insert(key.clone(), value.clone());
            }
        }
    }
    merged
}

struct ListMerge<'a> {
    items: Items<'a>,
    live: Vec<(PathElement, &'a Value)>,
    config: Vec<(PathElement, &'a Value)>,
    /// The index of an item in the live list; `None` if there are duplicates.
    live_at: BTreeMap<PathElement, Option<usize>>,
    in_config: BTreeSet<PathElement>,
}

impl<'a> ListMerge<'a> {
    fn new(items: Items<'a>, live: &'a [Value], config: &'a [Value]) -> ListMerge<'a> {
        let keyed = |list: &'a [Value]| -> Vec<(PathElement, &'a Value)> {
            list.iter().filter_map(|item| Some((items.element(item).ok()?, item))).collect()
        };
        let (live, config) = (keyed(live), keyed(config));
        let mut live_at = BTreeMap::new();
        for (at, (element, _)) in live.iter().enumerate() {
            let entry = live_at.entry(element.clone());
            entry.and_modify(|at| *at = None).or_insert(Some(at));
        }
        let in_config = config.iter().map(|(element, _)| element.clone()).collect();
        ListMerge { items, live, config, live_at, in_config }
    }

    /// The live item that an item of the configuration is merged into; `None` if it is not unique.
    fn counterpart(&self, element: &PathElement) -> Option<&'a Value> {
        let at = self.live_at.get(element).copied().flatten()?;
        Some(self.live[at].1)
    }

    fn in_config(&self, element: &PathElement) -> bool {
        self.in_config.contains(element)
    }

    fn in_live(&self, element: &PathElement) -> bool {
        self.live_at.contains_key(element)
    }

    fn merged(&self, (element, item): &(PathElement, &Value)) -> Value {
        match self.counterpart(element) {
            Some(live) => merge_values(self.items.type_ref(), live, item),
            None => (*item).clone(),
        }
    }

    /// Walks over both lists in parallel. `shared` are the items of both lists in the order of the
    /// configuration; its first item is the next one that both walks reach.
    fn merge(&self) -> Vec<Value> {
        let mut out = Vec::with_capacity(self.live.len().max(self.config.len()));
        let shared = self.config.iter().map(|(element, _)| element);
        let mut shared = shared.filter(|element| self.in_live(element)).peekable();
        let mut taken: BTreeSet<&PathElement> = BTreeSet::new();
        let (mut live_index, mut config_index) = (0, 0);
        while live_index < self.live.len() || config_index < self.config.len() {
            if let (Some((element, _)), Some(config)) =
                (self.live.get(live_index), self.config.get(config_index))
            {
                if *element == config.0 {
                    taken.insert(element);
                    out.push(self.merged(config));
                    live_index += 1;
                    config_index += 1;
                    shared.next();
                    continue;
                }
                let next_shared = shared.peek();
                if self.in_config(element)
                    && next_shared.is_some_and(|next_shared| *next_shared != element)
                {
                    // A shared item that is not the next one: the configuration determines its
                    // position.
                    live_index += 1;
                    continue;
                }
            }
            if let Some((element, item)) = self.live.get(live_index) {
                if !self.in_config(element) {
                    out.push((*item).clone());
                    live_index += 1;
                    continue;
                }
                if taken.contains(element) {
                    live_index += 1;
                }
            }
            if let Some(config) = self.config.get(config_index) {
                taken.insert(&config.0);
                out.push(self.merged(config));
                config_index += 1;
                if shared.peek().is_some_and(|next_shared| **next_shared == config.0) {
                    shared.next();
                }
            }
        }
        out
    }
}
