//! What each cluster version allows.
//!
//! Each server announces the newest version that its release knows, and the cluster version is the
//! lowest of these. Data that an older server would misread is written only once the cluster version
//! allows it, so that an upgrade can be rolled back until then.

macro_rules! features {
    ($($name:ident $since:literal $description:literal,)*) => {
        /// Stored data that not every release can read.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $description] $name,)*
        }

        impl Feature {
            /// All features, ordered by version.
            pub const ALL: &[Feature] = &[$(Feature::$name,)*];

            /// Returns the first cluster version that allows this feature.
            pub const fn since(self) -> u32 {
                match self {
                    $(Feature::$name => $since,)*
                }
            }

            /// Returns the description that the manual shows.
            pub const fn description(self) -> &'static str {
                match self {
                    $(Feature::$name => $description,)*
                }
            }
        }
    };
}

features! {
    CustomResources       2 "CustomResourceDefinitions and custom resources",
    ConversionWebhooks    3 "conversion webhooks of CustomResourceDefinitions",
    CompressedDefinitions 3 "CustomResourceDefinitions are stored compressed",
    SecondAddressFamily   3 "a second address family",
    Keyring               4 "rotation of keys and certificate authorities, and encrypted Secrets",
    HashedServerTokens    5 "the Secret of a server's join token has only a hash",
    VolumeData            5 "snapshots, clones, backups and moves of local volumes",
    Fencing               5 "nodes record in pods that they fence them",
    RareRenewals          5 "Leases of nodes, scheduler and controllers are renewed rarely",
    NodeFormat            5 "older nodes change to slices, new host ports and bundled programs",
    Witness               5 "a witness among the servers",
    PodNetworkModes       5 "the pod network `none`, and changes of the pod network",
    GatewayApi            5 "Gateway API",
    FixedSettings         5 "a new cluster's domain, node masks and encryption from the start",
    TokenIssuer           5 "service account tokens have the configured issuer, audiences and key",
    BackupRetention       6 "backups are kept in tiers, by pins and for deleted claims",
    EncryptedState        6 "backups of the state are encrypted as a whole",
    Respread              6 "replicas move back to a node that has returned",
    RoleLabel             6 "servers label their Nodes `node-role.kubernetes.io/control-plane`",
    DnsService            6 "the Service `kube-dns`",
    KubeletFolder         6 "new nodes mount `/var/lib/kubelet`",
    ReplicatedVolumes     6 "replicated volumes",
    AdoptedVolumes        6 "`kontiki volume adopt`",
}

/// The version that this release announces.
pub const LATEST: u32 = Feature::ALL[Feature::ALL.len() - 1].since();

impl Feature {
    pub const fn is_allowed_by(self, cluster_version: u32) -> bool {
        cluster_version >= self.since()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_ordered_by_version() {
        assert!(Feature::ALL.is_sorted_by_key(|feature| feature.since()));
    }

    /// `UPDATE_EXPECT=1` rewrites the table.
    #[test]
    fn the_manual_lists_all_features() {
        const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/upgrade.md");
        const HEAD: &str = "| from version | allowed |\n|---|---|\n";
        let page = std::fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(HEAD).expect("the page has the table");
        let (_, after) = rest.split_once("\n\n").expect("text follows the table");
        let row =
            |feature: &Feature| format!("| {} | {} |\n", feature.since(), feature.description());
        let rows: String = Feature::ALL.iter().map(row).collect();
        expect_test::expect_file![PAGE].assert_eq(&format!("{before}{HEAD}{rows}\n{after}"));
    }
}
