//! The commands that explain a cluster, against real servers: `why`, `plan`, `doctor` and `support`.

mod doctor;
mod fixture;
mod plan;
mod support;
mod why;
