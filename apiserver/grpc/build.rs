//! Generates the messages and services of `kontiki.v1`, with their descriptors for reflection.

use std::{env, path::PathBuf};

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=proto");
    let directory = PathBuf::from(env::var("OUT_DIR").map_err(std::io::Error::other)?);
    tonic_prost_build::configure()
        .bytes(".")
        .build_client(false)
        .file_descriptor_set_path(directory.join("kontiki.bin"))
        .compile_protos(&["proto/kontiki/v1/kontiki.proto"], &["proto"])
}
