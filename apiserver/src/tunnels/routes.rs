//! The order in which routes to a destination are tried.

/// A way to a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route<T> {
    /// From this machine.
    Direct,
    Agent(T),
}

/// Adds the direct route to those through agents.
///
/// Workers have routes to all pods. Other machines connect themselves only if no agent could:
/// without a route, packets might reach a machine elsewhere that has the same address. Agents of
/// earlier releases have no tunnels, and are reached so.
pub(super) fn in_order<T>(is_worker: bool, agents: Vec<T>) -> Vec<Route<T>> {
    let mut routes: Vec<Route<T>> = agents.into_iter().map(Route::Agent).collect();
    let direct = if is_worker { 0 } else { routes.len() };
    routes.insert(direct, Route::Direct);
    routes
}

#[cfg(test)]
mod tests {
    use super::{Route::*, *};

    #[test]
    fn workers_connect_directly_and_others_through_agents() {
        let agents = || vec!["own", "other"];
        assert_eq!(in_order(true, agents()), [Direct, Agent("own"), Agent("other")]);
        assert_eq!(in_order(false, agents()), [Agent("own"), Agent("other"), Direct]);
        assert_eq!(in_order::<&str>(false, Vec::new()), [Direct]);
    }
}
