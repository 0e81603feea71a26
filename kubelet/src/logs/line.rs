//! One line of a container's log: `TIME STREAM TAGS MESSAGE`. Pure. The message need not be UTF-8.

use jiff::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// When it was written, as in the log.
    pub time: &'a str,
    /// `stdout` or `stderr`.
    pub stream: &'a str,
    /// Whether the container's line continues in the next one.
    pub partial: bool,
    /// The message, without the line end.
    pub message: &'a [u8],
}

impl Line<'_> {
    /// When it was written.
    pub fn timestamp(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }
}

/// Parses a line; `None` if it is invalid.
pub fn parse(bytes: &[u8]) -> Option<Line<'_>> {
    let bytes = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let mut parts = bytes.splitn(4, |byte| *byte == b' ');
    let mut word = || std::str::from_utf8(parts.next()?).ok();
    let (time, stream, tags) = (word()?, word()?, word()?);
    let message = parts.next().unwrap_or_default();
    if !matches!(stream, "stdout" | "stderr") {
        return None;
    }
    let partial = tags.split(':').next() == Some("P");
    Some(Line { time, stream, partial, message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cri_log_lines_are_parsed() {
        let line = parse(b"2026-11-20T10:23:57.123456789+01:00 stdout F hello  world\n").unwrap();
        assert_eq!(
            (line.stream, line.partial, line.message),
            ("stdout", false, &b"hello  world"[..])
        );
        assert_eq!(
            line.timestamp().map(|time| time.to_string()).as_deref(),
            Some("2026-11-20T09:23:57.123456789Z")
        );
        let partial = parse(b"2026-11-20T10:23:57Z stderr P caf\xe9").unwrap();
        assert_eq!(
            (partial.stream, partial.partial, partial.message),
            ("stderr", true, &b"caf\xe9"[..])
        );
        assert_eq!(parse(b"2026-11-20T10:23:57Z stdout F").unwrap().message, b"");
        for bad in ["", "x", "2026 stdin F x"] {
            assert_eq!(parse(bad.as_bytes()), None, "{bad}");
        }
    }
}
