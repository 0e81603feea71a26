//! Graphs of kinds that are not built in.

use std::collections::HashMap;

use super::{Field, Schema, Shape, Type, TypeId};

/// A graph in the making.
#[derive(Debug, Default)]
pub struct Builder {
    types: Vec<Type>,
    by_name: HashMap<String, TypeId>,
    by_kind: Vec<(String, String, String, TypeId)>,
}

impl Builder {
    /// Adds a type. The types that its fields refer to are there already.
    pub fn add(&mut self, name: &str, fields: Vec<Field>, atomic: bool, open: bool) -> TypeId {
        let mut fields = fields;
        fields.sort_by(|one, other| one.name.cmp(&other.name));
        let always = fields.iter().enumerate().filter(|(_, field)| field.presence.is_always());
        let always = always.map(|(at, _)| at).collect();
        self.types.push(Type { name: name.to_owned(), fields, always, atomic, open });
        TypeId(self.types.len() - 1)
    }

    /// Adds a built-in type with all types that it refers to, once.
    pub fn add_builtin(&mut self, name: &str) -> Option<TypeId> {
        if let Some(known) = self.by_name.get(name) {
            return Some(*known);
        }
        let builtin = Schema::builtin();
        let source = builtin.get(builtin.named(name)?);
        let id = TypeId(self.types.len());
        self.types.push(source.clone());
        self.by_name.insert(name.to_owned(), id);
        for at in 0..source.fields.len() {
            let shape = self.adopt(&source.fields[at].shape);
            self.types[id.0].fields[at].shape = shape;
        }
        Some(id)
    }

    fn adopt(&mut self, shape: &Shape) -> Shape {
        let mut own = |id: &TypeId| self.add_builtin(&Schema::builtin().get(*id).name);
        match shape {
            Shape::Struct(id) => own(id).map_or(Shape::Any, Shape::Struct),
            Shape::StructOr(id) => own(id).map_or(Shape::Any, Shape::StructOr),
            Shape::Map(inner) => Shape::Map(Box::new(self.adopt(inner))),
            Shape::List(inner) => Shape::List(Box::new(self.adopt(inner))),
            plain => plain.clone(),
        }
    }

    /// Names the type of a kind's objects.
    pub fn add_kind(&mut self, group: &str, version: &str, kind: &str, id: TypeId) {
        self.by_kind.push((group.to_owned(), version.to_owned(), kind.to_owned(), id));
    }

    pub fn build(mut self) -> Schema {
        self.by_kind.sort_unstable_by(|a, b| (&a.0, &a.1, &a.2).cmp(&(&b.0, &b.1, &b.2)));
        Schema { types: self.types, by_name: self.by_name, by_kind: self.by_kind }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_types_are_copied_with_what_they_refer_to() {
        let mut builder = Builder::default();
        builder.add("First", Vec::new(), false, false);
        let name = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
        let metadata = builder.add_builtin(name).expect("a type");
        assert_eq!(builder.add_builtin(name), Some(metadata));
        let graph = builder.build();
        let owners = graph.get(metadata).field("ownerReferences").expect("a field");
        let Shape::List(owner) = &owners.shape else { panic!("{owners:?}") };
        let Shape::Struct(owner) = **owner else { panic!("{owner:?}") };
        assert_eq!(graph.get(owner).short_name(), "OwnerReference");
        assert!(graph.get(owner).field("uid").is_some());
    }
}
