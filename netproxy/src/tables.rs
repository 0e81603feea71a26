//! The names of Kontiki's nftables tables. Each has one writer.
//!
//! One row makes both the constant that the rules use and the entry in [`TABLES`], so that
//! `kontiki reset` removes every table that can exist.

macro_rules! tables {
    ($($(#[$doc:meta])* $constant:ident = $family:literal $name:literal;)*) => {
        $($(#[$doc])* pub const $constant: &str = concat!($family, " ", $name);)*

        /// Family and name of every table.
        pub const TABLES: &[(&str, &str)] = &[$(($family, $name)),*];
    };
}

tables! {
    SERVICES = "inet" "kontiki";
    CONNECTION_LIMIT = "inet" "kontiki-connection-limit";
    COPY_PORTS = "inet" "kontiki-copy-ports";
    DNS = "inet" "kontiki-dns";
    /// These tables use `dup`, which the family `inet` does not have.
    FORWARDING_V4 = "ip" "kontiki-forwarding";
    FORWARDING_V6 = "ip6" "kontiki-forwarding";
    HOST_PORTS = "inet" "kontiki-host-ports";
    POD_NETWORK = "inet" "kontiki-pod-network";
    POLICIES = "inet" "kontiki-policies";
    /// The table that servers write for the API's virtual address.
    VIP = "inet" "kontiki-vip";
}

/// Deletes a table if it exists.
pub(crate) async fn remove(table: &str) -> Result<(), crate::command::Error> {
    let commands = format!("add table {table}\ndelete table {table}\n");
    crate::command::run("nft", &["-f", "-"], &commands).await.map(drop)
}
