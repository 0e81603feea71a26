//! Backups of a volume's image in restic's format. A [`child`] process does the work, and asks a
//! server's [`Repository`] for each file, which that keeps in [`Objects`].

pub mod child;
mod objects;
mod repository;

pub use self::{objects::Objects, repository::{Access, Repository}};
