//! The addresses of the other members: from the membership, and from themselves.
//!
//! A member that has moved announces its address before the cluster can commit it. An announced
//! address is used until the membership changes.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::types::MemberId;

#[derive(Default)]
struct MemberAddresses {
    configured: Option<String>,
    announced: Option<String>,
}

/// Addresses of the other members.
#[derive(Default)]
pub(super) struct AddressBook(Mutex<BTreeMap<MemberId, MemberAddresses>>);

impl AddressBook {
    /// Sets the address from the membership.
    pub(super) fn set_configured(&self, member: MemberId, address: &str) {
        let mut addresses = self.0.lock();
        let known = addresses.entry(member).or_default();
        if known.configured.as_deref() != Some(address) {
            *known = MemberAddresses { configured: Some(address.to_owned()), announced: None };
        }
    }

    /// Sets the address that the member announced, or at which it responded. `true` if it has
    /// changed.
    pub(super) fn set_announced(&self, member: MemberId, address: &str) -> bool {
        let mut addresses = self.0.lock();
        let known = addresses.entry(member).or_default();
        let heard =
            Some(address.to_owned()).filter(|heard| known.configured.as_ref() != Some(heard));
        let news = known.announced != heard;
        known.announced = heard;
        news
    }

    /// The address at which a member is called.
    pub(super) fn get(&self, member: MemberId) -> Option<String> {
        let addresses = self.0.lock();
        let known = addresses.get(&member)?;
        known
            .announced
            .clone()
            .or_else(|| known.configured.clone())
            .filter(|address| !address.is_empty())
    }

    pub(super) fn all(&self) -> Vec<String> {
        let addresses = self.0.lock();
        let addresses = addresses
            .values()
            .flat_map(|known| [known.announced.clone(), known.configured.clone()]);
        addresses.flatten().filter(|address| !address.is_empty()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_address_is_used_until_the_membership_changes() {
        let (addresses, member) = (AddressBook::default(), MemberId(1));
        assert_eq!(addresses.get(member), None);
        addresses.set_configured(member, "a:1");
        assert!(addresses.set_announced(member, "b:1"));
        assert!(!addresses.set_announced(member, "b:1"));
        // The membership is repeated with every heartbeat.
        addresses.set_configured(member, "a:1");
        assert_eq!(addresses.get(member).as_deref(), Some("b:1"));
        assert_eq!(addresses.all(), ["b:1", "a:1"]);
        addresses.set_configured(member, "c:1");
        assert_eq!(addresses.get(member).as_deref(), Some("c:1"));
        addresses.set_announced(member, "b:1");
        addresses.set_announced(member, "c:1");
        assert_eq!(addresses.all(), ["c:1"]);
    }
}
