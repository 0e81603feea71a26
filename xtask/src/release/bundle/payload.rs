//! Writes the payload. `ops/bundle/src/payload.rs` describes and reads it.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result};

use super::{debian::Cache, sha256};
use crate::environment::capture;

const MAGIC: &str = "kontiki-programs-2";
const TRAILER_SIZE: usize = 110;
/// The zstd level. Compressing takes minutes, but the result is cached for each version of a
/// program. Higher levels need more memory to unpack.
const LEVEL: &str = "-19";

#[derive(Default)]
pub(super) struct Payload {
    frames: Vec<u8>,
    index: String,
}

impl Payload {
    pub(super) fn add(&mut self, cache: &Cache, path: &str, file: &Path) -> Result<()> {
        let frame = cache.directory.join(format!("{}{LEVEL}.zst", sha256(file)?));
        if !frame.exists() {
            let partial = frame.with_extension("partial");
            capture(Command::new("zstd").args([LEVEL, "--force", "-o"]).arg(&partial).arg(file))?;
            fs::rename(partial, &frame)?;
        }
        let size = fs::metadata(file)?.len();
        let bytes = fs::read(&frame)?;
        self.index += &format!("{path} {size} {} {}\n", bytes.len(), sha256(&frame)?);
        self.frames.extend_from_slice(&bytes);
        Ok(())
    }

    /// Writes `binary` with this payload to `output`, replacing any existing payload.
    pub(super) fn append(&self, binary: &Path, output: &Path) -> Result<()> {
        let bytes = fs::read(binary).with_context(|| format!("read {}", binary.display()))?;
        let program = without_payload(&bytes).unwrap_or(&bytes);
        let partial = output.with_added_extension("partial");
        fs::write(&partial, &self.index).with_context(|| format!("write {}", partial.display()))?;
        let frames = self.frames.as_slice();
        let index = self.index.as_bytes();
        let trailer =
            format!("{MAGIC} {:012} {:012} {}\n", frames.len(), index.len(), sha256(&partial)?);
        fs::write(&partial, [program, frames, index, trailer.as_bytes()].concat())?;
        fs::set_permissions(&partial, Permissions::from_mode(0o755))?;
        Ok(fs::rename(partial, output)?)
    }
}

fn without_payload(bytes: &[u8]) -> Option<&[u8]> {
    let (rest, trailer) = bytes.split_last_chunk::<TRAILER_SIZE>()?;
    let sizes = str::from_utf8(trailer).ok()?.strip_prefix(MAGIC)?.split_whitespace().take(2);
    let size: Option<usize> = sizes.map(|size| size.parse::<usize>().ok()).sum();
    rest.get(..rest.len().checked_sub(size?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_payload_replaces_the_first() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("kontiki");
        fs::write(&binary, "program").unwrap();
        for frames in ["first", "second"] {
            let payload = Payload { frames: frames.into(), index: "index".to_owned() };
            payload.append(&binary, &binary).unwrap();
        }
        let text = fs::read_to_string(binary).unwrap();
        assert_eq!(&text[..text.len() - TRAILER_SIZE], "programsecondindex");
    }
}
