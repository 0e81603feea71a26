//! Sets of paths, stored as trees.
//!
//! A node is a path element that is a member, or has members below it, or both. Siblings are
//! sorted, so every set operation is one walk over both trees.

use std::cmp::Ordering;

use super::element::{Path, PathElement};

/// A set of paths. The root is never a member: no manager owns the object as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set {
    nodes: Vec<Node>,
}

/// A path element. Invariant: it is a member or has children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) element: PathElement,
    pub(super) member: bool,
    pub(super) children: Set,
}

static EMPTY: Set = Set { nodes: Vec::new() };

impl Set {
    pub fn from_paths(paths: impl IntoIterator<Item = Path>) -> Set {
        let mut set = Set::default();
        for path in paths {
            set.insert(&path.0);
        }
        set
    }

    /// A set of paths that consist of field names.
    pub fn from_field_names(paths: &[&[&str]]) -> Set {
        Set::from_paths(paths.iter().map(|names| Path::from_field_names(names)))
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.nodes.iter().map(|node| usize::from(node.member) + node.children.len()).sum()
    }

    /// Makes room for more elements on the first level.
    pub(super) fn reserve(&mut self, elements: usize) {
        self.nodes.reserve_exact(elements);
    }

    pub(super) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    fn find(&self, element: &PathElement) -> Result<usize, usize> {
        // Elements are usually inserted in order.
        match self.nodes.last().map(|last| last.element.cmp(element)) {
            None | Some(Ordering::Less) => Err(self.nodes.len()),
            Some(Ordering::Equal) => Ok(self.nodes.len() - 1),
            Some(Ordering::Greater) => {
                self.nodes.binary_search_by(|node| node.element.cmp(element))
            }
        }
    }

    /// Adds a path. Its prefixes do not become members.
    pub fn insert(&mut self, path: &[PathElement]) {
        let [first, rest @ ..] = path else { return };
        let at = self.find(first).unwrap_or_else(|at| {
            let node = Node { element: first.clone(), member: false, children: Set::default() };
            self.nodes.insert(at, node);
            at
        });
        if rest.is_empty() {
            self.nodes[at].member = true;
        } else {
            self.nodes[at].children.insert(rest);
        }
    }

    /// Adds a path element with the members below it.
    pub fn insert_subtree(&mut self, element: PathElement, member: bool, children: Set) {
        if !member && children.is_empty() {
            return;
        }
        match self.find(&element) {
            Ok(at) => {
                let node = &mut self.nodes[at];
                node.member |= member;
                if node.children.is_empty() {
                    node.children = children;
                } else if !children.is_empty() {
                    node.children = node.children.union(&children);
                }
            }
            Err(at) => self.nodes.insert(at, Node { element, member, children }),
        }
    }

    fn node(&self, element: &PathElement) -> Option<&Node> {
        self.find(element).ok().map(|at| &self.nodes[at])
    }

    /// Whether a path of one element is a member.
    pub fn contains_element(&self, element: &PathElement) -> bool {
        self.node(element).is_some_and(|node| node.member)
    }

    /// Whether a path is a member.
    pub fn contains(&self, path: &[PathElement]) -> bool {
        match path {
            [] => false,
            [last] => self.contains_element(last),
            [first, rest @ ..] => self.with_prefix(first).contains(rest),
        }
    }

    /// The members below a path element.
    pub fn with_prefix(&self, element: &PathElement) -> &Set {
        self.node(element).map_or(&EMPTY, |node| &node.children)
    }

    /// The members of either set.
    #[must_use]
    pub fn union(&self, other: &Set) -> Set {
        self.combine(other, |a, b| match (a, b) {
            (Some(a), Some(b)) => (a.member || b.member, a.children.union(&b.children)),
            (Some(only), None) | (None, Some(only)) => (only.member, only.children.clone()),
            (None, None) => (false, Set::default()),
        })
    }

    /// The members of both sets.
    #[must_use]
    pub fn intersection(&self, other: &Set) -> Set {
        self.combine(other, |a, b| match (a, b) {
            (Some(a), Some(b)) => (a.member && b.member, a.children.intersection(&b.children)),
            _ => (false, Set::default()),
        })
    }

    /// The members that are not in the other set. Members below a member of the other set remain.
    #[must_use]
    pub fn difference(&self, other: &Set) -> Set {
        self.combine(other, |a, b| match (a, b) {
            (Some(a), Some(b)) => (a.member && !b.member, a.children.difference(&b.children)),
            (Some(a), None) => (a.member, a.children.clone()),
            _ => (false, Set::default()),
        })
    }

    /// The members that are neither in the other set nor below a member of it.
    #[must_use]
    pub fn recursive_difference(&self, other: &Set) -> Set {
        self.combine(other, |a, b| match (a, b) {
            (Some(_), Some(b)) if b.member => (false, Set::default()),
            (Some(a), Some(b)) => (a.member, a.children.recursive_difference(&b.children)),
            (Some(a), None) => (a.member, a.children.clone()),
            _ => (false, Set::default()),
        })
    }

    /// The members that are in the other set or below a member of it.
    #[must_use]
    pub fn recursive_intersection(&self, other: &Set) -> Set {
        self.combine(other, |a, b| match (a, b) {
            (Some(a), Some(b)) if b.member => (a.member, a.children.clone()),
            (Some(a), Some(b)) => (false, a.children.recursive_intersection(&b.children)),
            _ => (false, Set::default()),
        })
    }

    /// Removes a path and all members below it.
    pub fn remove_subtree(&mut self, path: &[&str]) {
        self.update_node(path, |node| {
            node.member = false;
            node.children = Set::default();
        });
    }

    /// Removes a path; members below it remain.
    pub fn remove_member(&mut self, path: &[&str]) {
        self.update_node(path, |node| node.member = false);
    }

    fn update_node(&mut self, path: &[&str], change: fn(&mut Node)) {
        let [first, rest @ ..] = path else { return };
        let known = self.nodes.iter().position(|node| match &node.element {
            PathElement::Field(name) => name == first,
            _ => false,
        });
        let Some(at) = known else { return };
        let node = &mut self.nodes[at];
        if rest.is_empty() {
            change(node);
        } else {
            node.children.update_node(rest, change);
        }
        if !node.member && node.children.is_empty() {
            self.nodes.remove(at);
        }
    }

    /// Walks over both sets in order; `keep` determines the resulting node of each path element.
    fn combine(
        &self,
        other: &Set,
        mut keep: impl FnMut(Option<&Node>, Option<&Node>) -> (bool, Set),
    ) -> Set {
        let mut joined = Vec::with_capacity(self.nodes.len().max(other.nodes.len()));
        let (mut left, mut right) = (self.nodes.iter().peekable(), other.nodes.iter().peekable());
        loop {
            let order = match (left.peek(), right.peek()) {
                (None, None) => return Set { nodes: joined },
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(a), Some(b)) => a.element.cmp(&b.element),
            };
            let a = if order == Ordering::Greater { None } else { left.next() };
            let b = if order == Ordering::Less { None } else { right.next() };
            let (member, children) = keep(a, b);
            if let Some(node) = a.or(b)
                && (member || !children.is_empty())
            {
                joined.push(Node { element: node.element.clone(), member, children });
            }
        }
    }

    /// All members; on each level first the members, then those below them.
    pub fn paths(&self) -> Vec<Path> {
        let mut paths = Vec::with_capacity(self.len());
        self.collect_paths(&mut Vec::new(), &mut paths);
        paths
    }

    fn collect_paths(&self, prefix: &mut Vec<PathElement>, paths: &mut Vec<Path>) {
        for node in self.nodes.iter().filter(|node| node.member) {
            let mut path = prefix.clone();
            path.push(node.element.clone());
            paths.push(Path(path));
        }
        for node in &self.nodes {
            prefix.push(node.element.clone());
            node.children.collect_paths(prefix, paths);
            prefix.pop();
        }
    }
}
