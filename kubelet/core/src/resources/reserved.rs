//! Resources of a node that are not for pods (`--system-reserved`, `--kube-reserved`). Pure.

use kontiki_api::quantity::Quantity;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserved {
    /// Milli-CPUs.
    pub millicpu: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Bytes of ephemeral storage.
    pub ephemeral_storage: i64,
    /// Process ids.
    pub pids: i64,
}

impl Reserved {
    /// Reads a list such as `cpu=200m,memory=500Mi,ephemeral-storage=1Gi,pid=1000`.
    pub fn parse(text: &str) -> Result<Reserved, String> {
        let mut reserved = Reserved::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let Some((name, amount)) = entry.split_once('=') else {
                return Err(format!("{entry:?} is not RESOURCE=AMOUNT, as in memory=500Mi"));
            };
            let quantity =
                Quantity::parse(amount).map_err(|error| format!("{name}={amount}: {error}"))?;
            if quantity < Quantity::default() {
                return Err(format!("resource quantity for {name:?} cannot be negative: {amount}"));
            }
            match name {
                "cpu" => reserved.millicpu = quantity.millis(),
                "memory" => reserved.memory = quantity.units(),
                "ephemeral-storage" => reserved.ephemeral_storage = quantity.units(),
                "pid" => reserved.pids = quantity.units(),
                _ => {
                    return Err(format!(
                        "cannot reserve {name:?} resource, only cpu, memory, ephemeral-storage and pid"
                    ));
                }
            }
        }
        Ok(reserved)
    }

    /// The sum of two reservations.
    pub fn plus(self, other: Reserved) -> Reserved {
        Reserved {
            millicpu: self.millicpu.saturating_add(other.millicpu),
            memory: self.memory.saturating_add(other.memory),
            ephemeral_storage: self.ephemeral_storage.saturating_add(other.ephemeral_storage),
            pids: self.pids.saturating_add(other.pids),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_by_the_kubelet_of_kubernetes() {
        let reserved = |millicpu, memory, ephemeral_storage, pids| {
            Ok(Reserved { millicpu, memory, ephemeral_storage, pids })
        };
        for (text, expected) in [
            ("", reserved(0, 0, 0, 0)),
            (
                "cpu=200m,memory=500Mi,ephemeral-storage=1Gi,pid=1000",
                reserved(200, 500 << 20, 1 << 30, 1000),
            ),
            ("cpu=-1", Err("resource quantity for \"cpu\" cannot be negative: -1".to_owned())),
            (
                "gpu=1",
                Err("cannot reserve \"gpu\" resource, only cpu, memory, ephemeral-storage and pid"
                    .to_owned()),
            ),
            ("memory", Err("\"memory\" is not RESOURCE=AMOUNT, as in memory=500Mi".to_owned())),
        ] {
            assert_eq!(Reserved::parse(text), expected, "{text}");
        }
    }
}
