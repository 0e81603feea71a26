//! Tests of group commit.

use futures::FutureExt;
use parking_lot::Mutex;

use super::*;

fn proposal(name: &str) -> (PendingProposal, ReplyReceiver) {
    PendingProposal::new(Proposal(name.to_owned().into()))
}

/// A written batch, and the channel that completes it.
struct WrittenBatch(Vec<String>, Option<oneshot::Sender<()>>);

#[derive(Clone, Default)]
struct Written(Arc<Mutex<Vec<WrittenBatch>>>);

impl Written {
    fn write(
        &self,
        proposals: &[Proposal],
    ) -> impl Future<Output = Option<BoxStream<'static, Attempt<Reply>>>> + use<> {
        let (go, goes) = oneshot::channel::<()>();
        let names = proposals.iter().map(|p| String::from_utf8_lossy(&p.0).into_owned());
        self.0.lock().push(WrittenBatch(names.collect(), Some(go)));
        let count = proposals.len();
        let answers = goes.into_stream().flat_map(move |_| {
            futures::stream::iter((0..count).map(|_| Attempt::Done(Reply::None)))
        });
        std::future::ready(Some(answers.boxed()))
    }

    fn names(&self) -> Vec<Vec<String>> {
        self.0.lock().iter().map(|one| one.0.clone()).collect()
    }

    fn finish(&self, batch: usize) {
        let _ = self.0.lock()[batch].1.take().unwrap().send(());
    }
}

#[tokio::test]
async fn proposals_during_a_batch_form_the_next_batch() {
    let written = Written::default();
    let (batching, queue) = queue();
    let mut run = Box::pin(batch(queue, |proposals| written.write(&proposals), || false));
    let mut answers = Vec::new();
    for names in ["a", "b", "c d", "e"] {
        let (pending, more): (Vec<_>, Vec<_>) = names.split(' ').map(proposal).unzip();
        batching.send(pending).await.unwrap();
        answers.extend(more);
        assert!((&mut run).now_or_never().is_none());
    }
    assert_eq!(written.names(), [["a"]], "the first does not wait");
    drop(answers.pop());
    written.finish(0);
    assert!((&mut run).now_or_never().is_none());
    assert_eq!(written.names()[1], ["b", "c", "d"], "the caller of e is gone");
    assert!(matches!(answers[0].try_recv(), Ok(Attempt::Done(Reply::None))));
    assert!(answers[1].try_recv().is_err(), "its batch is not complete yet");
    written.finish(1);
    drop(batching);
    run.await;
    for answer in &mut answers[1..] {
        assert!(matches!(answer.try_recv(), Ok(Attempt::Done(Reply::None))));
    }
}

#[tokio::test]
async fn batch_is_bounded_in_bytes() {
    let (batching, mut queue) = queue();
    let mut answers = Vec::new();
    for size in [BATCH_BYTES_MAX / 2, BATCH_BYTES_MAX, 1] {
        let (pending, answer) = PendingProposal::new(Proposal(vec![0; size].into()));
        batching.send(vec![pending]).await.unwrap();
        answers.push(answer);
    }
    let mut window = GroupCommitWindow { callers: 100 };
    let mut first = Batch::default();
    first.gather(&mut queue);
    assert_eq!(first.pending.len(), 2, "full with the second");
    window.wait_for_more(&mut first, &mut queue).await;
    assert_eq!(first.pending.len(), 2, "a full batch does not wait");
    let mut last = Batch::default();
    last.gather(&mut queue);
    assert_eq!(last.pending.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn batch_waits_while_busy_callers_keep_proposing() {
    let most = usize::try_from(BUSY_WAIT_MAX.as_millis()).unwrap();
    // For how many looks the callers are busy and propose, and what a batch has then.
    let cases = [
        ("a lone caller", 1, 100, 100, 0),
        ("idle threads", 64, 0, 100, 0),
        ("a thread becomes idle", 64, 3, 100, 3),
        ("busy with other work", 64, 100, 2, 2),
        ("busy for long", 64, 100, 100, most),
    ];
    for (case, callers, busy, proposing, expected) in cases {
        let (batching, mut queue) = queue();
        let looks = std::cell::Cell::new(0);
        let is_saturated = || {
            let look = looks.replace(looks.get() + 1);
            if look < proposing {
                assert!(batching.try_send(vec![proposal("x").0]).is_ok());
            }
            look < busy
        };
        let (mut batch, start) = (Batch::default(), Instant::now());
        let window = GroupCommitWindow { callers };
        window.wait_while_busy(&mut batch, &mut queue, is_saturated).await;
        assert_eq!(batch.pending.len(), expected, "{case}");
        assert!(start.elapsed().as_millis() <= expected as u128 + 1, "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_batch_does_not_wait_for_busy_callers() {
    let (batching, mut queue) = queue();
    let is_saturated = || {
        let half = (0..BUSY_PROPOSALS_MAX / 2).map(|_| proposal("x").0);
        batching.try_send(half.collect()).is_ok()
    };
    let (mut batch, window) = (Batch::default(), GroupCommitWindow { callers: 1_000 });
    window.wait_while_busy(&mut batch, &mut queue, is_saturated).await;
    assert_eq!(batch.pending.len(), BUSY_PROPOSALS_MAX);
}

#[tokio::test(start_paused = true)]
async fn batch_waits_briefly_for_recent_callers() {
    let (batching, mut queue) = queue();
    let mut answers = Vec::new();
    let mut send = async |count: usize| {
        let (pending, more): (Vec<_>, Vec<_>) = (0..count).map(|_| proposal("x")).unzip();
        answers.extend(more);
        batching.send(pending).await.unwrap();
    };
    let mut window = GroupCommitWindow::default();
    window.observe(WAIT_CALLERS_MIN - 1);
    assert_eq!(window.target(), 1, "few callers do not wait");
    window.observe(20);
    assert_eq!(window.target(), 12);

    let start = Instant::now();
    let mut batch = Batch::default();
    send(11).await;
    batch.gather(&mut queue);
    {
        let mut joined = Box::pin(window.wait_for_more(&mut batch, &mut queue));
        assert!((&mut joined).now_or_never().is_none());
        send(2).await;
        assert!(joined.now_or_never().is_some());
    }
    assert_eq!((batch.pending.len(), start.elapsed()), (13, Duration::ZERO));

    let mut batch = Batch::default();
    send(9).await;
    batch.gather(&mut queue);
    window.wait_for_more(&mut batch, &mut queue).await;
    assert_eq!(batch.pending.len(), 9);
    assert!(start.elapsed() >= WAIT_MAX, "it waited for the others");
    assert_eq!(window.target(), 5, "they are not expected any more");
    for _ in 0..3 {
        window.observe(1);
    }
    assert_eq!(window.target(), 1);
}
