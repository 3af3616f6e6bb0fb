//! Checks the session of a write before it goes to its shards. That needs no other node.

use ringfort_request::{Code, Identity, Principal, Refusal};
use ringfort_types::ClusterId;
use ringfort_types::limits::VERSION_MAX;

/// Checks an identity, if it is that of a session.
///
/// # Errors
/// The write must not be executed.
pub(super) fn check(
    cluster: ClusterId,
    user: &Principal,
    identity: Option<&Identity>,
) -> Result<(), Refusal> {
    let Some(&Identity::Session { session, sequence, lowest_open }) = identity else {
        return Ok(());
    };
    if !(1..=VERSION_MAX).contains(&sequence) {
        let detail = "the sequence number of a write is from 1 to 2^53 - 1";
        return Err(Refusal::not_applied(Code::InvalidArgument, detail));
    }
    if !session.is_issued(cluster, user) {
        let detail = "this user has not opened this session in this cluster: open a new one";
        return Err(Refusal::not_applied(Code::SessionExpired, detail));
    }
    if sequence < lowest_open {
        let detail = "the sequence number is below the lowest open one; the write was not executed";
        return Err(Refusal::not_applied(Code::SessionExpired, detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringfort_types::SessionId;

    use super::*;

    #[test]
    fn a_write_needs_a_session_of_this_cluster_and_an_open_sequence() {
        let user = Principal::default();
        let code = |cluster, sequence, lowest_open| {
            let session = SessionId::issue(1 << 20, ClusterId(cluster), &user);
            let identity = Identity::Session { session, sequence, lowest_open };
            check(ClusterId(7), &user, Some(&identity)).map_err(|refusal| refusal.code)
        };
        assert_eq!(code(7, 0, 0), Err(Code::InvalidArgument));
        assert_eq!(code(8, 1, 1), Err(Code::SessionExpired));
        assert_eq!(code(7, 1, 2), Err(Code::SessionExpired));
        assert_eq!(code(7, 2, 2), Ok(()));
    }
}
