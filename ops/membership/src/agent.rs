//! An agent joins once, and then keeps its node's name and renews its certificates.

pub mod enroll;
pub mod metrics;
pub mod name;
pub mod renew;
mod rotation;
