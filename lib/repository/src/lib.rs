//! Backups of a volume's image in restic's format. A [`child`] process does the work, and asks a
//! server's [`Repository`] for each file, which that keeps in [`Objects`].

pub mod child;
mod objects;
mod protocol;
mod repository;
mod session;

pub use self::{
    objects::{OBJECT_BYTES_MAX, Objects},
    protocol::Reading,
    repository::{Damaged, Repository},
};
