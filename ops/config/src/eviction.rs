//! Thresholds for eviction and for garbage collection of images: flags with the kubelet's names.

use std::time::Duration;

use anyhow::{Result, ensure};
use kontiki_command::duration;
use kontiki_kubelet::{
    Options,
    node::{eviction::thresholds::SoftThreshold, pressure::Threshold},
};

use crate::{list, table::settings};

settings! {
    pub(crate) struct EvictionSettings {
        /// Thresholds of free resources below which pods are evicted
        eviction_hard: Vec<String>, "SIGNAL<AMOUNT",
            default "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,\
                     imagefs.available<15%,imagefs.inodesFree<5%";
        /// Thresholds below which pods are evicted after a grace period
        eviction_soft: Vec<String>, "SIGNAL<AMOUNT";
        /// How long each soft threshold must be met, as in memory.available=1m30s
        eviction_soft_grace_period: Vec<String>, "SIGNAL=TIME";
        /// Most seconds that a pod gets to stop when a soft threshold evicts it
        eviction_max_pod_grace_period: u32, "SECONDS", default "0";
        /// How much more than its threshold is freed of a resource, as in nodefs.available=1Gi
        eviction_minimum_reclaim: Vec<String>, "SIGNAL=AMOUNT";
        /// How long a pressure condition of a node lasts after the pressure has ended
        eviction_pressure_transition_period: Duration, "TIME", prose "5m";
        /// Percentage of the images' disk in use above which unused images are removed
        image_gc_high_threshold: u32, "PERCENT", default "85";
        /// Percentage of it down to which they are removed
        image_gc_low_threshold: u32, "PERCENT", default "80";
        /// How old an unused image must be to be removed
        minimum_image_ttl_duration: Duration, "TIME", default "2m";
        /// How long an image may stay unused, however empty the disk is; 0 is no limit
        image_maximum_gc_age: Duration, "TIME", default "0s";
    }
}

#[derive(Clone, Debug)]
pub struct Eviction {
    pub(super) hard: Vec<Threshold>,
    soft: Vec<SoftThreshold>,
    minimum_reclaim: Vec<Threshold>,
    max_pod_grace_period: Duration,
    transition_period: Option<Duration>,
    image_high_percent: u32,
    image_low_percent: u32,
    image_age_min: Duration,
    image_age_max: Option<Duration>,
}

impl Eviction {
    pub(super) fn from_settings(settings: &EvictionSettings) -> Result<Eviction> {
        let hard =
            list::parse("--eviction-hard", Some(&settings.eviction_hard()), Threshold::parse)?;
        let grace_periods = settings.eviction_soft_grace_period.as_deref().unwrap_or_default();
        let soft = settings.eviction_soft.as_deref();
        let soft =
            list::parse("--eviction-soft", soft, |text| soft_threshold(text, grace_periods))?;
        let reclaim = settings.eviction_minimum_reclaim.as_deref();
        let minimum_reclaim = list::parse("--eviction-minimum-reclaim", reclaim, minimum_reclaim)?;
        let high = settings.image_gc_high_threshold();
        let low = settings.image_gc_low_threshold();
        ensure!(
            low <= high && high <= 100,
            "--image-gc-low-threshold {low} and --image-gc-high-threshold {high}: the high one is \
             at most 100 and not below the low one"
        );
        Ok(Eviction {
            hard,
            soft,
            minimum_reclaim,
            max_pod_grace_period: Duration::from_secs(
                settings.eviction_max_pod_grace_period().into(),
            ),
            transition_period: settings.eviction_pressure_transition_period,
            image_high_percent: high,
            image_low_percent: low,
            image_age_min: settings.minimum_image_ttl_duration(),
            image_age_max: image_age_max(settings)?,
        })
    }

    pub fn apply(&self, options: &mut Options) {
        options.eviction_hard.clone_from(&self.hard);
        options.eviction_soft.clone_from(&self.soft);
        options.eviction_minimum_reclaim.clone_from(&self.minimum_reclaim);
        options.eviction_max_pod_grace_period = self.max_pod_grace_period;
        options.eviction_pressure_transition_period = self.transition_period;
        options.image_gc_high_threshold_percent = self.image_high_percent;
        options.image_gc_low_threshold_percent = self.image_low_percent;
        options.image_minimum_gc_age = self.image_age_min;
        options.image_maximum_gc_age = self.image_age_max;
    }
}

fn image_age_max(settings: &EvictionSettings) -> Result<Option<Duration>> {
    let maximum = settings.image_maximum_gc_age();
    if maximum.is_zero() {
        return Ok(None);
    }
    let minimum = settings.minimum_image_ttl_duration();
    ensure!(
        maximum > minimum,
        "--image-maximum-gc-age {maximum:?} must be longer than --minimum-image-ttl-duration \
         {minimum:?}; raise it, or set it to 0 for no limit"
    );
    Ok(Some(maximum))
}

fn soft_threshold(text: &str, grace_periods: &[String]) -> Result<SoftThreshold, String> {
    let threshold = Threshold::parse(text)?;
    let name = threshold.signal.name();
    let time =
        grace_periods.iter().find_map(|entry| entry.trim().strip_prefix(name)?.strip_prefix('='));
    let time = time.filter(|time| !time.is_empty());
    let time =
        time.ok_or_else(|| format!("{text} needs --eviction-soft-grace-period {name}=TIME"))?;
    Ok(SoftThreshold { threshold, grace_period: duration::parse(time)? })
}

fn minimum_reclaim(text: &str) -> Result<Threshold, String> {
    Threshold::parse(&text.replace('=', "<"))
        .map_err(|_| format!("{text:?} is not SIGNAL=AMOUNT, as in nodefs.available=1Gi"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_thresholds_are_refused_with_their_flag() {
        let text = |settings: EvictionSettings| {
            Eviction::from_settings(&settings)
                .map_or_else(|error| error.to_string(), |_| String::new())
        };
        let hard = |text: &str| EvictionSettings {
            eviction_hard: Some(vec![text.to_owned()]),
            ..EvictionSettings::default()
        };
        assert_eq!(text(EvictionSettings::default()), "");
        assert_eq!(text(hard("nodefs.available<5%")), "");
        assert_eq!(text(hard("")), "", "none at all");
        assert!(text(hard("memory<5%")).starts_with("--eviction-hard: unknown eviction signal"));
        let high =
            EvictionSettings { image_gc_high_threshold: Some(70), ..EvictionSettings::default() };
        assert!(text(high).contains("--image-gc-high-threshold 70"));
    }

    #[test]
    fn each_soft_threshold_needs_a_grace_period() {
        let periods = ["memory.available=1m30s", "pid.available=soon"].map(str::to_owned);
        let seconds =
            |text| soft_threshold(text, &periods).ok().map(|soft| soft.grace_period.as_secs());
        assert_eq!(
            ["memory.available<1Gi", "pid.available<5%", "nodefs.available<5%"].map(seconds),
            [Some(90), None, None]
        );
    }

    #[test]
    fn maximum_age_of_images_is_zero_or_above_the_minimum() {
        let check = |seconds| {
            let image_maximum_gc_age = Some(Duration::from_secs(seconds));
            image_age_max(&EvictionSettings { image_maximum_gc_age, ..EvictionSettings::default() })
        };
        assert_eq!(check(0).unwrap(), None);
        assert_eq!(check(121).unwrap(), Some(Duration::from_secs(121)));
        assert!(check(120).unwrap_err().to_string().contains("120s must be longer"));
    }
}
