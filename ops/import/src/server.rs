//! The parts of an import that run in servers: the route by which nodes are taken over, and the
//! hold on the controllers while an old API server answers.

mod hold;
pub(crate) mod takeover;

pub use self::{hold::held_fence, takeover::Takeovers};
