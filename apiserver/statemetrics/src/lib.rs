//! The state of objects as metrics, with the names and labels of kube-state-metrics v2. No I/O.
//!
//! ```text
//! objects -> Cache: samples of each object, made again when its revision changes
//!         -> Exposition: Prometheus' text format, in chunks
//! ```
//!
//! Each [`Kind`] is a table of families. Samples are kept without the metric's name and without the
//! labels that name the object, which are most of the text.

mod cache;
mod exposition;
mod family;
mod kinds;
mod samples;

pub use cache::{Cache, Stored};
pub use exposition::Exposition;
pub use family::Kind;
pub use kinds::KINDS;
