//! What the rules of HTTPRoutes and GRPCRoutes do to real requests.

mod attempts;
mod filters;
mod mirrors;
mod setup;
