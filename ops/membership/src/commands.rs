//! `kontiki token`, `member`, `node` and `rotate`.

pub mod member;
pub mod node;
pub mod rotate;
pub mod token;
