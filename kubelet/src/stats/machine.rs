//! The figures of the whole machine, from `/proc`.

use std::fs;

use jiff::Timestamp;

use super::{
    cgroup::{CgroupStats, TICK, numbers, working_set},
    pressure,
};

/// Reads the figures of this machine, and when it started.
pub(super) fn read() -> (CgroupStats, Option<Timestamp>) {
    let text = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let stat = text("/proc/stat");
    let started = numbers(&stat).get("btime").and_then(|seconds| i64::try_from(*seconds).ok());
    let started = started.and_then(|seconds| Timestamp::from_second(seconds).ok());
    let pressure = ["cpu", "memory", "io"]
        .map(|resource| pressure::parse(&text(&format!("/proc/pressure/{resource}"))));
    let stats = stats(&stat, &text("/proc/meminfo"), &text("/proc/vmstat"));
    (CgroupStats { pressure, ..stats }, started)
}

fn stats(stat: &str, meminfo: &str, vmstat: &str) -> CgroupStats {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "));
    // user nice system idle iowait irq softirq steal; guests are in user already.
    let ticks: Option<Vec<u64>> = line.map(|line| {
        line.split_whitespace()
            .map(|word| word.parse().unwrap_or(0))
            .chain([0; 8])
            .take(8)
            .collect()
    });
    let time = |columns: &[usize]| {
        ticks.as_ref().map(|ticks| columns.iter().map(|column| ticks[*column]).sum::<u64>() * TICK)
    };
    let bytes = |name: &str| -> Option<u64> {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    };
    let used = |total: &str, free: &str| bytes(total)?.checked_sub(bytes(free)?);
    let events = numbers(vmstat);
    let memory = used("MemTotal", "MemFree");
    CgroupStats {
        cpu: time(&[0, 1, 2, 5, 6, 7]),
        user: time(&[0, 1]),
        system: time(&[2, 5, 6]),
        memory,
        working_set: working_set(memory, bytes("Inactive(file)")),
        rss: bytes("AnonPages"),
        cache: bytes("Cached"),
        mapped_files: bytes("Mapped"),
        swap: used("SwapTotal", "SwapFree"),
        memory_limit: bytes("MemTotal"),
        page_faults: events.get("pgfault").copied(),
        major_page_faults: events.get("pgmajfault").copied(),
        ..CgroupStats::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_of_the_machine_are_read_from_proc() {
        let stat = "cpu  100 20 30 9000 500 4 5 6 70 0\ncpu0 1 1 1 1 1 1 1 1 1 1\nbtime 7\n";
        let meminfo = "MemTotal:       1000 kB\nMemFree:         300 kB\nCached:  250 kB\n\
                       Inactive:        400 kB\nInactive(file):  200 kB\nAnonPages: 90 kB\n\
                       Mapped:           20 kB\nSwapTotal:       50 kB\nSwapFree:        40 kB\n";
        let kib = |number: u64| Some(number * 1024);
        let expected = CgroupStats {
            cpu: Some(1_650_000_000),
            user: Some(1_200_000_000),
            system: Some(390_000_000),
            memory: kib(700),
            working_set: kib(500),
            rss: kib(90),
            cache: kib(250),
            mapped_files: kib(20),
            swap: kib(10),
            memory_limit: kib(1000),
            page_faults: Some(3),
            major_page_faults: Some(4),
            ..CgroupStats::default()
        };
        assert_eq!(stats(stat, meminfo, "pgfault 3\npgmajfault 4\n"), expected);
        assert_eq!(stats("", "", ""), CgroupStats::default());
    }
}
