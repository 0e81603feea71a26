//! The status of each kind. Every function returns the whole new status, or `None` if the object
//! already has it or belongs to another controller.

mod class;
mod conditions;
mod gateway;
mod policy;
mod route;

pub use class::{Definitions, class_status};
pub use route::{Report, Usage};
