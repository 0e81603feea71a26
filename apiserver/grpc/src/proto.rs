//! Messages and services, generated from `proto/kontiki/v1/kontiki.proto`.

#![allow(clippy::all, clippy::allow_attributes_without_reason, reason = "generated")]
#![allow(clippy::unwrap_used, clippy::too_many_lines, reason = "generated")]
#![allow(dead_code, unreachable_pub, unused_qualifications, reason = "generated")]

include!(concat!(env!("OUT_DIR"), "/kontiki.v1.rs"));

/// The file descriptor set, for reflection.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/kontiki.bin"));
