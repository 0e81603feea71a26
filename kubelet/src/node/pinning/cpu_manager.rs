//! The CPU manager's policy `static`: containers of Guaranteed pods that request whole CPUs get
//! CPUs of their own, and all other containers share the rest. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;

use super::{
    guaranteed_containers,
    topology::{Ids, Topology, format_list},
    unexpected,
};
use crate::{
    pod::admission::Rejection,
    resources::{millicpu, requests},
};

/// The exclusive CPUs of a pod, by container.
pub type Assignment = BTreeMap<String, Ids>;

/// The static policy on one machine.
#[derive(Clone, Debug)]
pub struct Policy {
    topology: Topology,
    pub(crate) reserved: Ids,
    /// Whether containers get only whole physical cores (`full-pcpus-only`).
    pub full_cores_only: bool,
    /// Whether no container runs on reserved CPUs (`strict-cpu-reservation`).
    pub strict_reservation: bool,
}

impl Policy {
    /// Creates a policy that never assigns the `reserved` CPUs. If that set is empty, the policy
    /// reserves `reserved_millicpu`, rounded up to whole CPUs.
    pub fn new(
        topology: Topology,
        reserved: Ids,
        reserved_millicpu: i64,
    ) -> Result<Policy, String> {
        let count = usize::try_from(reserved_millicpu).unwrap_or(0).div_ceil(1000);
        let reserved =
            if reserved.is_empty() { take(&topology, &topology.cpus(), count) } else { reserved };
        if reserved.is_empty() {
            return Err("the static policy requires reserved CPUs".to_owned());
        }
        if reserved == topology.cpus() {
            return Err(format!("all CPUs ({}) are reserved", format_list(&reserved)));
        }
        Ok(Policy { topology, reserved, full_cores_only: false, strict_reservation: false })
    }

    /// The CPUs that are never assigned.
    pub fn reserved(&self) -> &Ids {
        &self.reserved
    }

    /// The CPUs that containers can get for themselves.
    pub fn allocatable(&self) -> Ids {
        &self.topology.cpus() - &self.reserved
    }

    /// The CPUs of all containers without exclusive ones.
    pub fn shared(&self, assigned: &Ids) -> Ids {
        let unreserved = &self.allocatable() - assigned;
        // An empty list would mean all CPUs to the runtime.
        if self.strict_reservation && !unreserved.is_empty() {
            return unreserved;
        }
        &unreserved | &self.reserved
    }

    /// Chooses the CPUs of a pod, next to those that are `assigned`.
    pub fn assign(&self, pod: &Pod, assigned: &Ids) -> Result<Assignment, Rejection> {
        let mut free = &self.allocatable() - assigned;
        let (mut assignment, mut reusable) = (Assignment::new(), Ids::new());
        for (container, is_init) in guaranteed_containers(pod) {
            let request = millicpu(&requests(container)).filter(|request| request % 1000 == 0);
            let count = usize::try_from(request.unwrap_or(0) / 1000).unwrap_or(0);
            if count == 0 {
                continue;
            }
            let usable = self.usable(&(&free | &reusable), count)?;
            // Reuse the CPUs of init containers first, so that the pod holds no more than its
            // effective request.
            let mut cpus = take(&self.topology, &reusable, count);
            cpus.extend(take(&self.topology, &(&usable - &cpus), count - cpus.len()));
            free = &free - &cpus;
            reusable = if is_init { &reusable | &cpus } else { &reusable - &cpus };
            assignment.insert(container.name.clone(), cpus);
        }
        Ok(assignment)
    }

    /// The free CPUs of which `count` can be taken.
    fn usable(&self, free: &Ids, count: usize) -> Result<Ids, Rejection> {
        if !self.full_cores_only {
            let available = free.len();
            return (count <= available).then_some(free.clone()).ok_or_else(|| {
                unexpected(&format!(
                    "not enough cpus available to satisfy request: requested={count}, \
                     available={available}"
                ))
            });
        }
        let cores = &self.topology.cores;
        let per_core = cores.iter().map(Ids::len).max().unwrap_or(1);
        let whole: Ids =
            cores.iter().filter(|core| core.is_subset(free)).flatten().copied().collect();
        let problem = if !count.is_multiple_of(per_core) {
            format!("requested {count} cpus not multiple cpus per core = {per_core}")
        } else if whole.len() < count {
            format!(
                "not enough free physical CPUs: available physical CPUs = {}, requested CPUs = \
                 {count}, CPUs per core = {per_core}",
                whole.len()
            )
        } else {
            return Ok(whole);
        };
        let message = format!("SMT Alignment Error: {problem}");
        Err(Rejection { reason: "SMTAlignmentError", message })
    }
}

/// Takes up to `count` free CPUs, close together: in as few sockets, NUMA nodes and cores as
/// possible, and where the fewest are left over.
fn take(topology: &Topology, free: &Ids, count: usize) -> Ids {
    let (mut free, mut taken) = (free.clone(), Ids::new());
    while taken.len() < count {
        let missing = count - taken.len();
        let group = best_fit(topology.groups.iter(), &free, missing);
        let core = best_fit(topology.cores.iter(), &group, missing);
        if core.is_empty() {
            break;
        }
        if group.len() <= missing {
            taken.extend(group);
        } else {
            // The rest comes from this group too.
            taken.extend(core.into_iter().take(missing));
            free = group;
        }
        free = &free - &taken;
    }
    taken
}

/// Returns the free CPUs of the set that fits `count` most tightly. If no set has enough, uses the
/// set with the most free CPUs.
fn best_fit<'a>(sets: impl Iterator<Item = &'a Ids>, free: &Ids, count: usize) -> Ids {
    let rank = |set: &Ids| (set.len() < count, set.len().abs_diff(count));
    sets.map(|set| set & free).min_by_key(rank).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::pinning::{tests::pod, topology::parse_list};

    /// Two sockets of three cores; CPU n + 6 is the sibling of n. CPU 0 is reserved.
    fn policy() -> Policy {
        let topology = Topology {
            cores: (0..6).map(|cpu| Ids::from([cpu, cpu + 6])).collect(),
            groups: ["0-2,6-8", "3-5,9-11"].map(|list| parse_list(list).unwrap()).into(),
            ..Topology::default()
        };
        Policy::new(topology, Ids::new(), 100).unwrap()
    }

    fn check(policy: &Policy, containers: &str, assigned: &str) -> String {
        match policy.assign(&pod("cpu", containers), &parse_list(assigned).unwrap()) {
            Ok(cpus) => cpus.values().map(format_list).collect::<Vec<_>>().join(" "),
            Err(rejection) => rejection.reason.to_owned(),
        }
    }

    #[test]
    fn cpus_are_packed_into_cores_and_sockets() {
        for (containers, assigned, expected) in [
            ("main:1500m", "", ""),
            ("main:1", "", "6"),
            ("main:2", "", "1,7"),
            ("main:3", "", "1,6-7"),
            ("main:4", "1,7", "3-4,9-10"),
            ("main:8", "", "1,3-5,7,9-11"),
            ("init:4 main:2 main:2", "", "1-2,7-8 1,7 2,8"),
            ("sidecar:2 main:2", "", "1,7 2,8"),
            ("init:11 main:11", "", "1-11 1-11"),
            ("main:2", "2-11", "UnexpectedAdmissionError"),
        ] {
            assert_eq!(check(&policy(), containers, assigned), expected, "{containers}");
        }
    }

    #[test]
    fn options_restrict_to_whole_cores_and_unreserved_cpus() {
        let strict = Policy { full_cores_only: true, strict_reservation: true, ..policy() };
        assert_eq!(check(&strict, "main:2", "1-2"), "3,9");
        assert_eq!(check(&strict, "main:1", ""), "SMTAlignmentError");
        assert_eq!(check(&strict, "main:2", "1-5"), "SMTAlignmentError");
        let shared =
            |policy: &Policy, list| format_list(&policy.shared(&parse_list(list).unwrap()));
        assert_eq!(shared(&policy(), "1-5"), "0,6-11");
        assert_eq!(shared(&strict, "1-5"), "6-11");
        assert_eq!(shared(&strict, "1-11"), "0");
    }
}
