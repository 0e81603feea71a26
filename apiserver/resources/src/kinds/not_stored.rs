//! Kinds that are served but never stored: Binding, ComponentStatus, NodeMetrics and
//! PodMetrics.

use super::hooks::{DEFAULT_HOOKS, StrategyHooks};

pub(super) static STRATEGY: StrategyHooks = DEFAULT_HOOKS;
