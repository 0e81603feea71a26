//! Reads a request for a vote in the formats of all releases.
//!
//! A candidate to which a leader hands over names that leader's vote. Releases up to 0.3.0 send only
//! a flag in its place. They read the newer format as well, because postcard encodes an option as a
//! flag before its value, and they ignore what follows the flag.

use openraft::raft::VoteRequest;
use tonic::Status;

use super::{decode, proto::Frame};
use crate::raft_types::{LogId, TypeConfig, Vote};

/// Decodes a request. A bare flag is taken to name the vote that this member follows, which gives
/// the candidate the permission that it has with members of its own release.
pub(super) fn read(
    frame: &Frame,
    followed: impl FnOnce() -> Vote,
) -> Result<VoteRequest<TypeConfig>, Status> {
    decode(frame).or_else(|_| {
        let (vote, last_log_id, is_transfer): (Vote, Option<LogId>, bool) = decode(frame)?;
        Ok(VoteRequest { vote, last_log_id, leadership_transfer_from: is_transfer.then(followed) })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::encode;

    fn request(leadership_transfer_from: Option<Vote>) -> VoteRequest<TypeConfig> {
        let last_log_id = Some(LogId::new(Vote::new(4, 1).leader_id, 9));
        VoteRequest { vote: Vote::new(5, 2), last_log_id, leadership_transfer_from }
    }

    /// The same request as release 0.3.0 sends it.
    fn released(is_transfer: bool) -> Vec<u8> {
        vec![2, 5, 2, 0, 1, 4, 1, 9, is_transfer.into()]
    }

    #[test]
    fn the_flag_of_an_older_release_names_the_followed_leader() {
        let followed = Vote::new_committed(4, 1);
        for is_transfer in [false, true] {
            let frame = Frame { payload: released(is_transfer).into() };
            let expected = request(is_transfer.then_some(followed));
            assert_eq!(read(&frame, || followed).unwrap(), expected);
        }
    }

    #[test]
    fn a_request_begins_as_that_of_an_older_release_and_keeps_its_leader() {
        for from in [None, Some(Vote::new_committed(3, 7))] {
            let frame = encode(&request(from));
            assert!(frame.payload.starts_with(&released(from.is_some())), "{frame:?}");
            assert_eq!(read(&frame, || Vote::new_committed(4, 1)).unwrap(), request(from));
        }
    }
}
