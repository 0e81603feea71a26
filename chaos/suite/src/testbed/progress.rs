//! What a run prints while it lasts.

use kontiki_lab::progress;

/// Lines begin with the time, and with the run's name if others run at the same time.
pub(crate) struct Progress {
    lines: progress::Progress,
    prefix: String,
}

impl Progress {
    pub(super) fn new(label: Option<&str>) -> Progress {
        let prefix = label.map(|label| format!("{label}: ")).unwrap_or_default();
        Progress { lines: progress::Progress::default(), prefix }
    }

    pub(crate) fn log(&self, text: &str) {
        self.lines.log(&format!("{}{text}", self.prefix));
    }
}
