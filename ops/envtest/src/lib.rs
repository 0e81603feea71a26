//! Kontiki in the place of the `etcd` and `kube-apiserver` that controller-runtime's envtest starts.
//!
//! [`assets`] writes the programs, which call this binary. Store and API run in one process, as in a
//! server: that of [`apiserver`]. The one of [`etcd`] only says where the data belongs.

pub mod apiserver;
pub mod assets;
mod controllers;
pub mod etcd;
mod fsync;
