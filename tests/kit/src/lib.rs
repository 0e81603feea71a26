//! What the tests of several crates share: the [`programs`] that they run, and free [`ports`].

pub mod ports;
pub mod programs;
