//! The verbs of kubectl that the binary has, so that a host needs no other program. Each module has
//! the verb's arguments and a function `run`.

pub mod apply;
pub mod delete;
pub mod describe;
pub mod drain;
pub mod get;
pub mod logs;
pub mod rollout;
pub mod scale;
pub mod uncordon;
pub mod version;
