//! Field paths and validation errors, as in `k8s.io/apimachinery/pkg/util/validation/field`.
//!
//! A validator collects all errors of an object in [`Errors`].

mod path;

use std::fmt;

use kontiki_json::Value;

pub use self::path::Path;

/// The type of a field error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorType {
    /// A referenced object does not exist.
    NotFound,
    /// A required field is not set.
    Required,
    /// A value is not unique.
    Duplicate,
    /// A list or an object is not unique; the message does not contain it.
    DuplicateWhole,
    /// A value is malformed or out of range.
    Invalid,
    /// A value has the wrong type.
    TypeInvalid,
    /// A struct is invalid as a whole; the message does not contain the value.
    InvalidWhole,
    /// A value is not one of the supported ones.
    NotSupported,
    /// A value is valid but not permitted here.
    Forbidden,
    /// A value is too long.
    TooLong,
    /// A list has too many items.
    TooMany,
    /// Validation itself failed.
    Internal,
}

impl ErrorType {
    /// The machine-readable reason in a Status cause.
    pub fn reason(self) -> &'static str {
        match self {
            ErrorType::NotFound => "FieldValueNotFound",
            ErrorType::Required => "FieldValueRequired",
            ErrorType::Duplicate | ErrorType::DuplicateWhole => "FieldValueDuplicate",
            ErrorType::Invalid | ErrorType::InvalidWhole => "FieldValueInvalid",
            ErrorType::TypeInvalid => "FieldValueTypeInvalid",
            ErrorType::NotSupported => "FieldValueNotSupported",
            ErrorType::Forbidden => "FieldValueForbidden",
            ErrorType::TooLong => "FieldValueTooLong",
            ErrorType::TooMany => "FieldValueTooMany",
            ErrorType::Internal => "InternalError",
        }
    }

    fn description(self) -> &'static str {
        match self {
            ErrorType::NotFound => "Not found",
            ErrorType::Required => "Required value",
            ErrorType::Duplicate | ErrorType::DuplicateWhole => "Duplicate value",
            ErrorType::Invalid | ErrorType::InvalidWhole | ErrorType::TypeInvalid => {
                "Invalid value"
            }
            ErrorType::NotSupported => "Unsupported value",
            ErrorType::Forbidden => "Forbidden",
            ErrorType::TooLong => "Too long",
            ErrorType::TooMany => "Too many",
            ErrorType::Internal => "Internal error",
        }
    }

    fn shows_value(self) -> bool {
        !matches!(
            self,
            ErrorType::Required
                | ErrorType::Forbidden
                | ErrorType::TooLong
                | ErrorType::DuplicateWhole
                | ErrorType::InvalidWhole
                | ErrorType::Internal
        )
    }
}

/// An error in one field.
#[derive(Clone, Debug, PartialEq)]
pub struct Error {
    pub kind: ErrorType,
    pub field: Path,
    /// The value of the field.
    pub value: Value,
    /// Why the value is invalid.
    pub detail: String,
}

/// The detail of every immutable-field error.
pub const IMMUTABLE: &str = "field is immutable";

impl Error {
    fn new(kind: ErrorType, field: &Path, value: Value, detail: impl Into<String>) -> Error {
        Error { kind, field: field.clone(), value, detail: detail.into() }
    }

    /// A referenced object does not exist.
    pub fn not_found(field: &Path, value: impl Into<Value>) -> Error {
        Error::new(ErrorType::NotFound, field, value.into(), "")
    }

    /// A required field is not set.
    pub fn required(field: &Path, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::Required, field, Value::Null, detail)
    }

    /// A value is not unique.
    pub fn duplicate(field: &Path, value: impl Into<Value>) -> Error {
        Error::new(ErrorType::Duplicate, field, value.into(), "")
    }

    /// A list or an object is not unique.
    pub fn duplicate_whole(field: &Path) -> Error {
        Error::new(ErrorType::DuplicateWhole, field, Value::Null, "")
    }

    /// A value is malformed or out of range.
    pub fn invalid(field: &Path, value: impl Into<Value>, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::Invalid, field, value.into(), detail)
    }

    /// A value has the wrong type.
    pub fn type_invalid(field: &Path, value: impl Into<Value>, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::TypeInvalid, field, value.into(), detail)
    }

    /// A struct is invalid as a whole.
    pub fn invalid_whole(field: &Path, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::InvalidWhole, field, Value::Null, detail)
    }

    /// An immutable field was changed.
    pub fn immutable(field: &Path, value: impl Into<Value>) -> Error {
        Error::invalid(field, value, IMMUTABLE)
    }

    /// A value is not one of the supported ones.
    pub fn not_supported(field: &Path, value: impl Into<Value>, known: &[&str]) -> Error {
        let detail = if known.is_empty() {
            String::new()
        } else {
            let quoted: Vec<String> = known.iter().map(|v| format!("{v:?}")).collect();
            format!("supported values: {}", quoted.join(", "))
        };
        Error::new(ErrorType::NotSupported, field, value.into(), detail)
    }

    /// A value is valid but not permitted here.
    pub fn forbidden(field: &Path, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::Forbidden, field, Value::Null, detail)
    }

    /// Validation itself failed.
    pub fn internal(field: &Path, detail: impl Into<String>) -> Error {
        Error::new(ErrorType::Internal, field, Value::Null, detail)
    }

    /// A value is too long.
    pub fn too_long(field: &Path, max: usize) -> Error {
        let detail = format!("may not be more than {max} bytes");
        Error::new(ErrorType::TooLong, field, Value::Null, detail)
    }

    /// A list has too many items.
    pub fn too_many(field: &Path, actual: usize, max: usize) -> Error {
        let detail = format!("must have at most {max} items");
        Error::new(ErrorType::TooMany, field, actual.into(), detail)
    }

    /// The error without its path: the message of a Status cause.
    pub fn body(&self) -> String {
        let mut body = self.kind.description().to_owned();
        if self.kind.shows_value() {
            body.push_str(": ");
            // Strings quoted, numbers bare, structures as JSON.
            body.push_str(&self.value.to_string());
        }
        if !self.detail.is_empty() {
            body.push_str(": ");
            body.push_str(&self.detail);
        }
        body
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.body())
    }
}

impl std::error::Error for Error {}

/// All errors of one object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Errors {
    found: Vec<Error>,
    /// Errors in values that did not change, which are warnings.
    accepted: Vec<Error>,
}

impl Errors {
    pub fn new() -> Errors {
        Errors::default()
    }

    pub fn push(&mut self, error: Error) {
        self.found.push(error);
    }

    /// Adds an error that is accepted, since the value did not change.
    pub fn accept(&mut self, error: Error) {
        self.accepted.push(error);
    }

    /// The errors that are accepted.
    pub fn accepted(&self) -> &[Error] {
        &self.accepted
    }

    /// Adds an `Invalid` for each message about one value.
    pub fn invalid_each(&mut self, field: &Path, value: &str, messages: Vec<String>) {
        for message in messages {
            self.push(Error::invalid(field, value, message));
        }
    }

    /// Adds all of another list.
    pub fn extend(&mut self, other: Errors) {
        self.found.extend(other.found);
        self.accepted.extend(other.accepted);
    }

    /// Whether there are no errors but accepted ones.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// The errors in the order in which they were found.
    pub fn iter(&self) -> std::slice::Iter<'_, Error> {
        self.found.iter()
    }

    /// All distinct errors in one line; several are enclosed in brackets.
    pub fn aggregate(&self) -> String {
        let mut messages: Vec<String> = Vec::new();
        for error in &self.found {
            let message = error.to_string();
            if !messages.contains(&message) {
                messages.push(message);
            }
        }
        match messages.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        }
    }
}

impl From<Error> for Errors {
    fn from(error: Error) -> Errors {
        Errors { found: vec![error], accepted: Vec::new() }
    }
}

impl FromIterator<Error> for Errors {
    fn from_iter<I: IntoIterator<Item = Error>>(errors: I) -> Errors {
        Errors { found: errors.into_iter().collect(), accepted: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(error: &Error, expected: &str) {
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn messages_are_those_of_kubernetes() {
        let port = Path::new("spec").child("containers").index(0).child("ports").index(1);
        check(
            &Error::required(&port.child("containerPort"), ""),
            "spec.containers[0].ports[1].containerPort: Required value",
        );
        check(
            &Error::invalid(
                &port.child("containerPort"),
                70000,
                "must be between 1 and 65535, inclusive",
            ),
            "spec.containers[0].ports[1].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive",
        );
        check(
            &Error::not_supported(&port.child("protocol"), "tcp", &["SCTP", "TCP", "UDP"]),
            r#"spec.containers[0].ports[1].protocol: Unsupported value: "tcp": supported values: "SCTP", "TCP", "UDP""#,
        );
        check(
            &Error::duplicate(&port.child("name"), "web"),
            r#"spec.containers[0].ports[1].name: Duplicate value: "web""#,
        );
        check(
            &Error::immutable(
                &Path::new("spec").child("selector"),
                kontiki_json::json!({"matchLabels": {"app": "web"}}),
            ),
            r#"spec.selector: Invalid value: {"matchLabels":{"app":"web"}}: field is immutable"#,
        );
        check(
            &Error::too_long(&Path::new("metadata").child("annotations"), 262_144),
            "metadata.annotations: Too long: may not be more than 262144 bytes",
        );
    }

    #[test]
    fn aggregated_errors_are_in_brackets_without_duplicates() {
        let mut errors = Errors::from(Error::required(&Path::new("a"), "x"));
        errors.push(Error::required(&Path::new("a"), "x"));
        assert_eq!(errors.aggregate(), "a: Required value: x");
        errors.push(Error::forbidden(&Path::new("b").key("k"), "no"));
        assert_eq!(errors.aggregate(), "[a: Required value: x, b[k]: Forbidden: no]");
    }
}
