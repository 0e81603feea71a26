//! Pressure stall information: how long processes waited for a resource.

/// How long processes waited.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Stall {
    /// In nanoseconds.
    pub(crate) total: u64,
    /// Percent of the last 10, 60 and 300 seconds.
    pub(crate) averages: [f64; 3],
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Pressure {
    /// Some of the processes waited.
    pub(crate) some: Stall,
    /// All of them waited.
    pub(crate) full: Stall,
}

/// Parses a file such as `cpu.pressure`; `None` if the kernel does not have it.
pub(super) fn parse(text: &str) -> Option<Pressure> {
    let stall = |kind: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(kind)?.strip_prefix(' '))?;
        let figure = |name: &str| {
            line.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
        };
        let average = |name: &str| figure(name)?.parse::<f64>().ok();
        Some(Stall {
            total: figure("total")?.parse::<u64>().ok()?.checked_mul(1_000)?,
            averages: [average("avg10")?, average("avg60")?, average("avg300")?],
        })
    };
    // Older kernels have no `full` line for CPU.
    Some(Pressure { some: stall("some")?, full: stall("full").unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_is_parsed() {
        let text = "some avg10=22.50 avg60=14.75 avg300=1.00 total=7\n\
                    full avg10=0.00 avg60=0.50 avg300=0.00 total=2\n";
        let expected = Pressure {
            some: Stall { total: 7_000, averages: [22.5, 14.75, 1.0] },
            full: Stall { total: 2_000, averages: [0.0, 0.5, 0.0] },
        };
        assert_eq!(parse(text), Some(expected));
        assert_eq!(parse(""), None);
    }
}
