//! What kubelets and API servers agree on to report resource usage.

/// Response header of the kubelet's `/stats/summary`: the time over which CPU usage is averaged, as
/// Go writes durations. Agents of the first release do not send it.
pub const CPU_WINDOW_HEADER: &str = "kontiki-cpu-window";
