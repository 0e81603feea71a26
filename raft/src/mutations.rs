//! Deliberate bugs that the chaos suite has to find.
//!
//! With the feature `failpoints`, `KONTIKI_MUTATION=skip-fsync` switches one on for the process.
//! Without it, as in releases, none can be switched on.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A retried proposal is applied again.
    ApplyTwice,
    /// The verdict on a missing node is passed on the leader's node instead.
    BlameLeader,
    /// A write of a Service takes its node ports without checking that they are still free.
    DoubleAllocatePort,
    /// An eviction is granted without being recorded in its budget.
    IgnoreBudget,
    /// Every compare with an existing key outside of `/registry/` holds.
    IgnoreCompare,
    /// An object is removed although it has finalizers.
    IgnoreFinalizers,
    /// The leader ignores the heartbeats of nodes, so only their Leases count.
    IgnoreHeartbeats,
    /// Missing heartbeats alone make a node unreachable.
    IgnoreProbes,
    /// Pods are evicted early although several nodes were lost together.
    IgnoreMassLoss,
    /// The renewal of a lease is acknowledged and has no effect.
    IgnoreRenewal,
    /// A node with stale rules keeps its addresses of the pool.
    KeepStaleAddress,
    /// Rules that were stale never count as current again.
    KeepTaint,
    /// A member drops the last entries of its log when it starts.
    LoseLogTail,
    /// Port 10256 reports a node with stale rules as healthy.
    PassHealthCheck,
    /// The last two events in a response of the etcd API change places.
    ReorderEvents,
    /// A watch of the etcd API resumes ten revisions early.
    RepeatEvent,
    /// A lock is granted without waiting for its holder.
    ShareLock,
    /// Containers get their stop signal without waiting for the proxies of the nodes.
    SkipConfirmation,
    /// A watch of the etcd API resumes ten revisions late.
    SkipEvent,
    /// Scheduler and controllers of a former leader go on, and the store accepts their writes.
    SkipFence,
    /// Writes are acknowledged without an fsync of the log.
    SkipFsync,
    /// Fencing stops no pods.
    SkipGuard,
    /// An impaired node is not tainted, so it gets new pods.
    SkipTaint,
    /// A leader serves reads without confirming its leadership.
    StaleRead,
    /// A witness takes the leadership after a change of the leader, and keeps it.
    WitnessLeads,
}

impl Mutation {
    /// Never, in this build.
    #[cfg(not(feature = "failpoints"))]
    #[inline(always)]
    pub fn is_on(self) -> bool {
        false
    }

    /// Whether the environment of the process names this one.
    #[cfg(feature = "failpoints")]
    pub fn is_on(self) -> bool {
        use std::sync::LazyLock;
        static CHOSEN: LazyLock<Option<String>> =
            LazyLock::new(|| std::env::var("KONTIKI_MUTATION").ok());
        let name = match self {
            Mutation::ApplyTwice => "apply-twice",
            Mutation::BlameLeader => "blame-leader",
            Mutation::DoubleAllocatePort => "double-allocate-port",
            Mutation::IgnoreBudget => "ignore-budget",
            Mutation::IgnoreCompare => "ignore-compare",
            Mutation::IgnoreFinalizers => "ignore-finalizers",
            Mutation::IgnoreHeartbeats => "ignore-heartbeats",
            Mutation::IgnoreProbes => "ignore-probes",
            Mutation::IgnoreMassLoss => "ignore-mass-loss",
            Mutation::IgnoreRenewal => "ignore-renewal",
            Mutation::KeepStaleAddress => "keep-stale-address",
            Mutation::KeepTaint => "keep-taint",
            Mutation::LoseLogTail => "lose-log-tail",
            Mutation::PassHealthCheck => "pass-health-check",
            Mutation::ReorderEvents => "reorder-events",
            Mutation::RepeatEvent => "repeat-event",
            Mutation::ShareLock => "share-lock",
            Mutation::SkipConfirmation => "skip-confirmation",
            Mutation::SkipEvent => "skip-event",
            Mutation::SkipFence => "skip-fence",
            Mutation::SkipFsync => "skip-fsync",
            Mutation::SkipGuard => "skip-guard",
            Mutation::SkipTaint => "skip-taint",
            Mutation::StaleRead => "stale-read",
            Mutation::WitnessLeads => "witness-leads",
        };
        CHOSEN.as_deref() == Some(name)
    }
}
