//! When a watch sends bookmarks.

use std::time::Duration;

use kontiki_base::fence::PromptBookmarks;
use tokio::time::Instant;

use crate::{request_context::RequestContext, server_state::ServerState};

/// A watch sends a last bookmark this long before its end, as upstream.
const LAST_BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);

/// When to send bookmarks; `None` is never.
pub(super) fn bookmarks(
    state: &ServerState,
    context: &RequestContext,
    initial: bool,
    deadline: Instant,
) -> Option<Bookmarks> {
    let prompt = context.prompt_bookmarks();
    if prompt.is_none() && !initial && !context.query.flag("allowWatchBookmarks") {
        return None;
    }
    let interval = state.options.bookmark_interval;
    let now = Instant::now();
    Some(Bookmarks { prompt, interval, next: next_bookmark(now, interval, deadline), last: now })
}

/// The time of the next bookmark: after the interval, or shortly before the watch ends, so that its
/// client can resume from a recent revision.
pub(super) fn next_bookmark(now: Instant, interval: Duration, deadline: Instant) -> Instant {
    let last = deadline.checked_sub(LAST_BOOKMARK_BEFORE_END).filter(|last| *last > now);
    last.map_or(deadline, |last| last.min(now + interval))
}

/// The times of a watch's bookmarks.
pub(super) struct Bookmarks {
    pub(super) prompt: Option<PromptBookmarks>,
    pub(super) interval: Duration,
    pub(super) next: Instant,
    pub(super) last: Instant,
}

impl Bookmarks {
    /// When the next prompt bookmark may be sent.
    pub(super) fn prompt_at(&self) -> Option<Instant> {
        Some(self.last + self.prompt?.every)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_bookmark_is_sent_shortly_before_the_end() {
        let now = Instant::now();
        let at = |seconds: u64| now + Duration::from_secs(seconds);
        for (interval, end, next) in [(60, 1800, 60), (60, 30, 28), (60, 61, 59), (60, 2, 2)] {
            assert_eq!(
                next_bookmark(now, Duration::from_secs(interval), at(end)),
                at(next),
                "{end} s"
            );
        }
    }
}
