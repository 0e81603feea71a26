//! The annotations that say which class is the default.

/// Makes a StorageClass the default, with the value `true`.
pub const STORAGE_MARK: &str = "storageclass.kubernetes.io/is-default-class";
/// [`STORAGE_MARK`] and its former name, which counts too.
pub const STORAGE_MARKS: [&str; 2] =
    [STORAGE_MARK, "storageclass.beta.kubernetes.io/is-default-class"];
/// Makes an IngressClass the default, with the value `true`.
pub const INGRESS_MARK: &str = "ingressclass.kubernetes.io/is-default-class";
/// Marks a built-in class that has left the default to a newer one.
pub const YIELDED: &str = "kontiki.dev/default-yielded";
