//! What the tests of several crates share: the [`programs`] that they run, free [`ports`], and the runs
//! of [`fuzz`] targets.

pub mod fuzz;
pub mod ports;
pub mod programs;
