//! What pods get of a node: flags with the kubelet's names.

use std::path::Path;

use anyhow::{Context, Error, Result, bail, ensure};
use kontiki_kubelet::{
    Options,
    node::{
        machine::{Machine, pid_capacity},
        pinning::{
            cpu_manager, memory_manager, topology,
            topology::{Ids, Topology},
        },
        pressure::Threshold,
    },
    resources::{cgroup::Version, quantity, reserved::Reserved, swap, swap::SwapBehavior},
};

use crate::table::settings;

settings! {
    pub(crate) struct ResourceSettings {
        /// What pods must leave to the operating system, of cpu, memory, ephemeral-storage and pid
        system_reserved: Vec<String>, "RESOURCE=AMOUNT";
        /// What pods must leave to Kontiki and containerd, of cpu, memory, ephemeral-storage and
        /// pid
        kube_reserved: Vec<String>, "RESOURCE=AMOUNT";
        /// Most pods on this node
        max_pods: u32, "NUMBER", default "110";
        /// Most processes and threads in a pod, -1 for no limit
        pod_max_pids: i64, "NUMBER", prose "half of the machine's", with allow_negative_numbers;
        /// Size at which a container's log is rotated
        container_log_max_size: String, "SIZE", default "10Mi";
        /// Most log files of a container
        container_log_max_files: u32, "NUMBER", default "5";
        /// NoSwap, or LimitedSwap to let Burstable pods use swap space
        swap_behavior: String, "NAME", default "NoSwap";
        /// Do not start on a machine with swap space
        fail_swap_on: bool;
        /// none, or static to give Guaranteed pods CPUs of their own
        cpu_manager_policy: String, "NAME", default "none";
        /// Options of the static policy: full-pcpus-only, strict-cpu-reservation
        cpu_manager_policy_options: Vec<String>, "NAME=true";
        /// CPUs that no pod gets for itself, as in 0-1,8; replaces cpu in the reservations
        reserved_cpus: String, "LIST";
        /// None, or Static to give Guaranteed pods memory of the fewest NUMA nodes
        memory_manager_policy: String, "NAME", default "None";
        /// On which NUMA nodes the reserved memory is, as in 0:memory=1Gi;1:memory=100Mi
        reserved_memory: String, "LIST";
    }
}

#[derive(Clone, Debug)]
pub struct Resources {
    system_reserved: Reserved,
    kube_reserved: Reserved,
    max_pods: u32,
    pod_pids_limit: Option<u32>,
    log_size_max: u64,
    log_files_max: u32,
    swap_behavior: SwapBehavior,
    cpu_manager: Option<cpu_manager::Policy>,
    memory_manager: Option<memory_manager::Policy>,
}

impl Resources {
    /// Checks the settings against this machine.
    pub(super) fn from_settings(
        settings: &ResourceSettings,
        eviction_hard: &[Threshold],
    ) -> Result<Resources> {
        let parse = |list: &Option<Vec<String>>| {
            Reserved::parse(&list.clone().unwrap_or_default().join(",")).map_err(Error::msg)
        };
        let mut system_reserved = parse(&settings.system_reserved).context("--system-reserved")?;
        let mut kube_reserved = parse(&settings.kube_reserved).context("--kube-reserved")?;
        let reserved_cpus = settings.reserved_cpus().context("--reserved-cpus")?;
        if !reserved_cpus.is_empty() {
            system_reserved.millicpu = i64::try_from(reserved_cpus.len())? * 1000;
            kube_reserved.millicpu = 0;
        }
        let (machine, reserved) =
            (Machine::read(Path::new("/")), system_reserved.plus(kube_reserved));
        let left = machine.allocatable(reserved, eviction_hard, 0);
        for (name, reserved, left) in [
            ("cpu", reserved.millicpu, left.millicpu),
            ("memory", reserved.memory, left.memory),
            ("pid", reserved.pids, i64::from(pid_capacity().unwrap_or(u32::MAX)) - reserved.pids),
        ] {
            ensure!(
                reserved == 0 || left > 0,
                "the reservations leave no {name} for pods: reserve less"
            );
        }
        let log_files_max = settings.container_log_max_files();
        ensure!(log_files_max > 1, "--container-log-max-files is at least 2");
        Ok(Resources {
            system_reserved,
            kube_reserved,
            max_pods: settings.max_pods(),
            pod_pids_limit: match settings.pod_max_pids {
                Some(limit) => u32::try_from(limit).ok().filter(|limit| *limit > 0),
                None => pid_capacity().map(|capacity| capacity / 2),
            },
            log_size_max: settings.log_size_max()?,
            log_files_max,
            swap_behavior: settings.swap(Version::detect(), swap::capacity())?,
            cpu_manager: settings.cpu_manager(reserved_cpus, reserved.millicpu)?,
            memory_manager: settings.memory_manager(machine.memory - left.memory)?,
        })
    }

    pub fn apply(&self, options: &mut Options) {
        options.system_reserved = self.system_reserved;
        options.kube_reserved = self.kube_reserved;
        options.max_pods = self.max_pods;
        options.pod_pids_limit = self.pod_pids_limit;
        options.log_size_max = self.log_size_max;
        options.log_files_max = self.log_files_max;
        options.swap_behavior = self.swap_behavior;
        options.cpu_manager.clone_from(&self.cpu_manager);
        options.memory_manager.clone_from(&self.memory_manager);
    }
}

impl ResourceSettings {
    fn reserved_cpus(&self) -> Result<Ids> {
        let Some(text) = &self.reserved_cpus else { return Ok(Ids::new()) };
        let cpus = topology::parse_list(text).map_err(Error::msg)?;
        let online = Topology::detect().cpus();
        ensure!(
            cpus.is_subset(&online),
            "{text} is not among the CPUs {}",
            topology::format_list(&online)
        );
        Ok(cpus)
    }

    fn log_size_max(&self) -> Result<u64> {
        let text = self.container_log_max_size();
        let bytes = quantity::value(&text).filter(|bytes| *bytes > 0).map(i64::unsigned_abs);
        bytes.with_context(|| format!("--container-log-max-size {text} is not a size such as 10Mi"))
    }

    fn swap(&self, version: Version, swap_bytes: i64) -> Result<SwapBehavior> {
        ensure!(
            self.fail_swap_on != Some(true) || swap_bytes == 0,
            "--fail-swap-on: swap is on; turn it off with swapoff --all"
        );
        match self.swap_behavior().as_str() {
            "NoSwap" => Ok(SwapBehavior::NoSwap),
            "LimitedSwap" if version == Version::V2 => Ok(SwapBehavior::LimitedSwap),
            "LimitedSwap" => bail!("--swap-behavior LimitedSwap needs cgroup v2"),
            other => bail!("--swap-behavior {other} is neither NoSwap nor LimitedSwap"),
        }
    }

    fn cpu_manager(&self, reserved: Ids, millicpu: i64) -> Result<Option<cpu_manager::Policy>> {
        let options = self.cpu_manager_policy_options.as_deref().unwrap_or_default();
        match self.cpu_manager_policy().as_str() {
            "none" if options.is_empty() => return Ok(None),
            "none" => bail!("--cpu-manager-policy-options needs --cpu-manager-policy static"),
            "static" => {}
            other => bail!("--cpu-manager-policy {other} is neither none nor static"),
        }
        let policy = cpu_manager::Policy::new(Topology::detect(), reserved, millicpu);
        let mut policy =
            policy.map_err(Error::msg).context("--reserved-cpus, or cpu in --kube-reserved")?;
        for option in options {
            match option.split_once('=').map(|(name, value)| (name, value.parse())) {
                Some(("full-pcpus-only", Ok(on))) => policy.full_cores_only = on,
                Some(("strict-cpu-reservation", Ok(on))) => policy.strict_reservation = on,
                _ => bail!(
                    "--cpu-manager-policy-options {option}: the options are full-pcpus-only=true \
                     and strict-cpu-reservation=true"
                ),
            }
        }
        Ok(Some(policy))
    }

    fn memory_manager(&self, reserved: i64) -> Result<Option<memory_manager::Policy>> {
        match self.memory_manager_policy().as_str() {
            "None" => return Ok(None),
            "Static" => {}
            other => bail!("--memory-manager-policy {other} is neither None nor Static"),
        }
        let text = self
            .reserved_memory
            .as_ref()
            .context("--memory-manager-policy Static needs --reserved-memory")?;
        let policy = memory_manager::Policy::new(&Topology::detect(), text, reserved);
        policy.map(Some).map_err(Error::msg).context("--reserved-memory")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(yaml: &str) -> ResourceSettings {
        serde_saphyr::from_str(yaml).unwrap()
    }

    #[test]
    fn invalid_settings_are_refused_with_their_flag() {
        for (yaml, expected) in [
            ("kube-reserved: [gpu=1]", "--kube-reserved: cannot reserve"),
            ("system-reserved: [memory=1Pi]", "leave no memory for pods"),
            ("reserved-cpus: '60000'", "--reserved-cpus: 60000 is not among"),
            ("container-log-max-size: big", "--container-log-max-size big"),
            ("container-log-max-files: 1", "at least 2"),
            ("cpu-manager-policy: static", "requires reserved CPUs"),
            ("cpu-manager-policy-options: [full-pcpus-only=true]", "needs --cpu-manager-policy"),
            ("memory-manager-policy: Static", "needs --reserved-memory"),
        ] {
            let error = Resources::from_settings(&settings(yaml), &[]).unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{yaml}: {error:#}");
        }
    }

    #[test]
    fn swap_settings_depend_on_the_machine() {
        for (yaml, version, bytes, expected) in [
            ("{}", Version::V1, 1, Some(SwapBehavior::NoSwap)),
            ("fail-swap-on: true", Version::V2, 0, Some(SwapBehavior::NoSwap)),
            ("fail-swap-on: true", Version::V2, 1, None),
            ("swap-behavior: LimitedSwap", Version::V2, 1, Some(SwapBehavior::LimitedSwap)),
            ("swap-behavior: LimitedSwap", Version::V1, 1, None),
        ] {
            assert_eq!(settings(yaml).swap(version, bytes).ok(), expected, "{yaml}");
        }
    }
}
