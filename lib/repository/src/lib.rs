//! Backups of a volume's image in restic's format. A [`child`] process does the work and requests
//! each file from a server's [`Repository`], which stores the files in [`Objects`].

pub mod child;
mod objects;
pub mod passphrase;
mod protocol;
mod repository;
mod session;

pub use self::{
    objects::{OBJECT_BYTES_MAX, Objects},
    protocol::Reading,
    repository::{Damaged, Repository},
};
