//! The web UI in Chromium, against real servers.
//!
//! Scheduler and controllers are off and the kubelet is a mock, so every status stays as a test
//! has written it. Each test has one server and one browser, which its steps share.

mod administrator;
mod browser;
mod fixture;
mod kubelet;
mod left_open;
mod many_pods;
mod objects;
mod other_origins;
mod tokens;
mod webdriver;
