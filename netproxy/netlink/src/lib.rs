//! The kernel's network configuration, over netlink.
