//! Volumes that should have two copies, and of which no record says where they are.

use kontiki_api::{
    Object,
    local_volumes::{PROVISIONED_BY, SOURCE},
    replicated_volumes::{PROVISIONER, REPLICATE},
};

use crate::Copies;

/// Why [`Copies::of`] knows no copies of such a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unpaired {
    /// A local volume has its data, and the leader has yet to give it a second node.
    Unconverted,
    /// The record or the labels are missing, or cannot be read.
    Damaged,
}

impl Unpaired {
    pub fn of(volume: &impl Object) -> Option<Unpaired> {
        if volume.annotation(PROVISIONED_BY) == Some(PROVISIONER) {
            return Copies::of(volume).is_none().then_some(Unpaired::Damaged);
        }
        let is_due = volume.annotation(REPLICATE).is_some() && volume.annotation(SOURCE).is_none();
        is_due.then_some(Unpaired::Unconverted)
    }

    /// Describes it in words that follow the volume's name and a colon.
    pub fn problem(self) -> &'static str {
        match self {
            Unpaired::Unconverted => "it waits for a second copy, and new pods wait with it",
            Unpaired::Damaged => "the record of its copies is damaged",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Unpaired::Unconverted => {
                "give it a second node with room, as its Event NotReplicated says; or, to keep it \
                 local, remove the PersistentVolume's annotation kontiki.dev/replicate"
            }
            Unpaired::Damaged => {
                "it cannot fail over, and a record that is written by hand could name a stale copy. \
                 Stop its pods, and use local-volumes/copies/NAME/data of their node as the image of \
                 a new local volume"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::{
        k8s_openapi::api::core::v1::PersistentVolume,
        replicated_volumes::{RECORD, copy_key},
    };

    use super::*;
    use crate::{Side, StoredRecord};

    #[test]
    fn only_volumes_that_should_have_copies_lack_them() {
        let record = StoredRecord::new(0).encode_next();
        let replicated = (PROVISIONED_BY, PROVISIONER);
        for (annotations, expected) in [
            (&[][..], None),
            (&[replicated, (RECORD, &record)], None),
            (&[replicated, (RECORD, "{")], Some(Unpaired::Damaged)),
            (&[replicated], Some(Unpaired::Damaged)),
            (&[(REPLICATE, "true")], Some(Unpaired::Unconverted)),
            (&[(REPLICATE, "true"), (SOURCE, "{}")], None),
        ] {
            let mut volume = PersistentVolume::default();
            let owned = annotations.iter().map(|(key, value)| (key.to_string(), value.to_string()));
            volume.metadata.annotations = Some(owned.collect());
            let sides = [("a", Side::First), ("b", Side::Second)];
            let labels = sides.map(|(node, side)| (copy_key(node), side.label().to_owned()));
            volume.metadata.labels = Some(labels.into());
            assert_eq!(Unpaired::of(&volume), expected, "{annotations:?}");
        }
    }
}
