//! Tables of the decisions, from objects in YAML to their status and to the model.

mod attachment;
mod backends;
mod listeners;
mod rules;
mod status;
mod world;
