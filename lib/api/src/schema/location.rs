//! Where a value is in an object. It lives on the stack, and becomes text only for a message.

use super::TypeId;

/// The last step to a value, and the location that it starts from.
pub(super) enum Location<'a> {
    Root,
    Field(&'a Location<'a>, TypeId, &'a str),
    /// An entry of a map.
    Key(&'a Location<'a>, &'a str),
    /// An item of a list.
    Index(&'a Location<'a>, usize),
}

impl<'a> Location<'a> {
    /// The path with list indices: `spec.containers[0].name`.
    pub(super) fn path(&self) -> String {
        match self {
            Location::Root => String::new(),
            Location::Field(parent, _, name) | Location::Key(parent, name) => {
                let parent = parent.path();
                if parent.is_empty() { (*name).to_owned() } else { format!("{parent}.{name}") }
            }
            Location::Index(parent, index) => format!("{}[{index}]", parent.path()),
        }
    }

    /// The types and fields on the path.
    pub(super) fn fields(&self) -> Vec<(TypeId, &'a str)> {
        match self {
            Location::Root => Vec::new(),
            Location::Field(parent, id, name) => [parent.fields(), vec![(*id, name)]].concat(),
            Location::Key(parent, _) | Location::Index(parent, _) => parent.fields(),
        }
    }
}
