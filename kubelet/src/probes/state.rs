//! Applies the thresholds of a probe to its results. Pure.

/// How many equal results in a row change the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    pub success: u32,
    pub failure: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The container responded as expected.
    Success,
    Failure,
    /// The probe could not be sent.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct ProbeState {
    thresholds: Thresholds,
    last: Option<ProbeResult>,
    streak: u32,
    reported: Option<bool>,
}

impl ProbeState {
    /// The initial state. `reported` is the last reported result, before a restart of the kubelet.
    pub fn new(thresholds: Thresholds, reported: Option<bool>) -> ProbeState {
        ProbeState { thresholds, last: None, streak: 0, reported }
    }

    /// Whether no result was reported yet.
    pub fn is_undecided(&self) -> bool {
        self.reported.is_none()
    }

    /// Records a result, and returns the new state if it changes. Unknown results are ignored and
    /// do not interrupt a streak.
    pub fn record(&mut self, response: ProbeResult) -> Option<bool> {
        if response == ProbeResult::Unknown {
            return None;
        }
        self.streak = if self.last == Some(response) { self.streak.saturating_add(1) } else { 1 };
        self.last = Some(response);
        let (needed, passed) = match response {
            ProbeResult::Success => (self.thresholds.success, true),
            ProbeResult::Failure | ProbeResult::Unknown => (self.thresholds.failure, false),
        };
        if self.streak < needed || self.reported == Some(passed) {
            return None;
        }
        self.reported = Some(passed);
        self.reported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(thresholds: (u32, u32), answers: &str, expected: &str) {
        let (success, failure) = thresholds;
        let mut state = ProbeState::new(Thresholds { success, failure }, None);
        let reported: String = answers
            .chars()
            .map(|c| match c {
                '+' => ProbeResult::Success,
                '-' => ProbeResult::Failure,
                _ => ProbeResult::Unknown,
            })
            .map(|response| match state.record(response) {
                Some(true) => 'P',
                Some(false) => 'F',
                None => '.',
            })
            .collect();
        assert_eq!(reported, expected, "{answers}");
    }

    #[test]
    fn state_changes_at_thresholds() {
        check((1, 3), "+--+---+", "P.....FP");
        check((2, 1), "-++-+-++", "F.PF...P");
        check((1, 1), "----", "F...");
    }

    #[test]
    fn unknown_results_do_not_interrupt_a_streak() {
        check((1, 3), "+??????", "P......");
        check((1, 3), "+--??-", "P....F");
        check((2, 1), "-+??+", "F...P");
    }
}
