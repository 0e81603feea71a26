//! Types of expressions.

use std::{collections::BTreeMap, fmt, sync::Arc};

pub mod declared;

pub use declared::Declared;

/// The type of an expression, as the checker knows it.
#[derive(Clone, Debug)]
pub enum Type {
    /// Known only when the expression is evaluated.
    Dyn,
    /// The type of an expression that has an issue already.
    Error,
    /// `null`.
    Null,
    Bool,
    /// A signed integer of 64 bits.
    Int,
    /// An unsigned integer of 64 bits.
    Uint,
    Double,
    String,
    Bytes,
    /// A span of time.
    Duration,
    Timestamp,
    /// A list of one type.
    List(Arc<Type>),
    /// A map from one type to another.
    Map(Arc<(Type, Type)>),
    /// A value that may be absent.
    Optional(Arc<Type>),
    Type(Option<Arc<Type>>),
    /// An object with declared fields.
    Object(Arc<Object>),
    /// A type of Kubernetes' libraries.
    Native(Native),
    /// A type that the checker has yet to find.
    Variable(usize),
}

#[derive(Clone, Debug)]
pub struct Object {
    /// Its name, unique within an environment.
    pub name: String,
    /// Its fields by name, escaped as [`declared::escape`] does.
    pub fields: BTreeMap<String, Declared>,
}

impl Object {
    /// A type of which only the name is known.
    pub(crate) fn opaque(name: &str) -> Object {
        Object { name: name.to_owned(), fields: BTreeMap::new() }
    }
}

/// Types of Kubernetes' libraries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Native {
    Url,
    Quantity,
    Semver,
    Format,
    Ip,
    Cidr,
    Authorizer,
    PathCheck,
    GroupCheck,
    ResourceCheck,
    Decision,
}

impl Native {
    /// The name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Native::Url => "kubernetes.URL",
            Native::Quantity => "kubernetes.Quantity",
            Native::Semver => "kubernetes.Semver",
            Native::Format => "kubernetes.NamedFormat",
            Native::Ip => "net.IP",
            Native::Cidr => "net.CIDR",
            Native::Authorizer => "kubernetes.authorization.Authorizer",
            Native::PathCheck => "kubernetes.authorization.PathCheck",
            Native::GroupCheck => "kubernetes.authorization.GroupCheck",
            Native::ResourceCheck => "kubernetes.authorization.ResourceCheck",
            Native::Decision => "kubernetes.authorization.Decision",
        }
    }
}

impl Type {
    /// A list of `element`.
    pub fn list(element: Type) -> Type {
        Type::List(Arc::new(element))
    }

    /// A map from `key` to `value`.
    pub fn map(key: Type, value: Type) -> Type {
        Type::Map(Arc::new((key, value)))
    }

    /// An optional `content`.
    pub fn optional(content: Type) -> Type {
        Type::Optional(Arc::new(content))
    }

    /// The type that an identifier such as `int` names.
    pub(crate) fn named(name: &str) -> Option<Type> {
        Some(match name {
            "bool" => Type::Bool,
            "bytes" => Type::Bytes,
            "double" => Type::Double,
            "google.protobuf.Duration" => Type::Duration,
            "google.protobuf.Timestamp" => Type::Timestamp,
            "int" => Type::Int,
            "list" => Type::list(Type::Dyn),
            "map" => Type::map(Type::Dyn, Type::Dyn),
            "null_type" => Type::Null,
            "string" => Type::String,
            "type" => Type::Type(None),
            "uint" => Type::Uint,
            "optional_type" => Type::optional(Type::Dyn),
            "net.IP" => Type::Native(Native::Ip),
            "net.CIDR" => Type::Native(Native::Cidr),
            _ => return None,
        })
    }

    pub(crate) fn is_dyn(&self) -> bool {
        matches!(self, Type::Dyn)
    }

    /// The types between the parentheses.
    pub(crate) fn parameters(&self) -> Vec<&Type> {
        match self {
            Type::List(inner) | Type::Optional(inner) | Type::Type(Some(inner)) => vec![inner],
            Type::Map(inner) => vec![&inner.0, &inner.1],
            _ => vec![],
        }
    }

    /// The name without parameters.
    pub fn name(&self) -> &str {
        match self {
            Type::Dyn | Type::Variable(_) => "dyn",
            Type::Error => "*error*",
            Type::Null => "null_type",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Uint => "uint",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes => "bytes",
            Type::Duration => "google.protobuf.Duration",
            Type::Timestamp => "google.protobuf.Timestamp",
            Type::List(_) => "list",
            Type::Map(_) => "map",
            Type::Optional(_) => "optional_type",
            Type::Type(_) => "type",
            Type::Object(object) => &object.name,
            Type::Native(native) => native.name(),
        }
    }

    /// The text in issues, where some types have shorter names.
    pub(crate) fn in_issue(&self) -> String {
        match self {
            Type::Null => "null".to_owned(),
            Type::Duration => "duration".to_owned(),
            Type::Timestamp => "timestamp".to_owned(),
            Type::Error => "!error!".to_owned(),
            _ => self.with_parameters(Type::in_issue),
        }
    }

    fn with_parameters(&self, text: fn(&Type) -> String) -> String {
        let parameters: Vec<String> = self.parameters().into_iter().map(text).collect();
        if parameters.is_empty() {
            return self.name().to_owned();
        }
        format!("{}({})", self.name(), parameters.join(", "))
    }
}

/// Whether the types are the same, parameters included.
impl PartialEq for Type {
    fn eq(&self, other: &Type) -> bool {
        match (self, other) {
            (Type::Variable(one), Type::Variable(other)) => one == other,
            (Type::Variable(_), _) | (_, Type::Variable(_)) => false,
            _ => self.name() == other.name() && self.parameters() == other.parameters(),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.with_parameters(Type::to_string))
    }
}
