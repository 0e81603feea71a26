//! The controller with an API server in memory, and Debian's `pebble` as its authority.

mod orders;
mod refusals;
mod world;
