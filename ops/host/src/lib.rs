//! Checks and maintenance of a host: the startup checks ([`preflight`]), [`doctor`], the
//! [`support`] archive, [`reset`], helpers for an [`installer`], the [`systemd_watchdog`], and
//! the [`tools`] of other projects.

pub mod doctor;
pub mod installer;
pub mod linked_settings;
mod listing;
pub mod node_record;
pub mod preflight;
pub mod reset;
pub mod support;
pub mod systemd_watchdog;
pub mod tools;

/// Parses an object for a test.
#[cfg(test)]
fn yaml(text: &str) -> kontiki_json::Value {
    kontiki_api::yaml::first(text).unwrap().value
}
