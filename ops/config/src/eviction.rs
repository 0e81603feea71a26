//! Thresholds for eviction and for garbage collection of images: flags with the kubelet's names.

use std::time::Duration;

use anyhow::Result;
use anyhow::anyhow;
use anyhow::ensure;
use clap::Args;
use kontiki_kubelet::Options;
use kontiki_kubelet::node::eviction::thresholds::SoftThreshold;
use kontiki_kubelet::node::pressure::Threshold;
use serde::Deserialize;
use serde::Serialize;

use kontiki_command::duration;

/// Flags, variables and file keys.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct EvictionSettings {
    /// Thresholds of free resources below which pods are evicted [default:
    /// memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%]
    #[arg(
        long,
        env = "KONTIKI_EVICTION_HARD",
        value_name = "SIGNAL<AMOUNT",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction_hard: Option<Vec<String>>,
    /// Thresholds below which pods are evicted after a grace period
    #[arg(
        long,
        env = "KONTIKI_EVICTION_SOFT",
        value_name = "SIGNAL<AMOUNT",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction_soft: Option<Vec<String>>,
    /// How long each soft threshold must be met, as in memory.available=1m30s
    #[arg(
        long,
        env = "KONTIKI_EVICTION_SOFT_GRACE_PERIOD",
        value_name = "SIGNAL=TIME",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction_soft_grace_period: Option<Vec<String>>,
    /// Most seconds that a pod gets to stop when a soft threshold evicts it [default: 0]
    #[arg(long, env = "KONTIKI_EVICTION_MAX_POD_GRACE_PERIOD", value_name = "SECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction_max_pod_grace_period: Option<u32>,
    /// How much more than its threshold is freed of a resource, as in nodefs.available=1Gi
    #[arg(
        long,
        env = "KONTIKI_EVICTION_MINIMUM_RECLAIM",
        value_name = "SIGNAL=AMOUNT",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    eviction_minimum_reclaim: Option<Vec<String>>,
    /// How long a pressure condition of a node lasts after the pressure has ended [default: 5m]
    #[arg(long, env = "KONTIKI_EVICTION_PRESSURE_TRANSITION_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    eviction_pressure_transition_period: Option<Duration>,
    /// Percentage of the images' disk in use above which unused images are removed [default: 85]
    #[arg(long, env = "KONTIKI_IMAGE_GC_HIGH_THRESHOLD", value_name = "PERCENT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_gc_high_threshold: Option<u32>,
    /// Percentage of it down to which they are removed [default: 80]
    #[arg(long, env = "KONTIKI_IMAGE_GC_LOW_THRESHOLD", value_name = "PERCENT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_gc_low_threshold: Option<u32>,
    /// How old an unused image must be to be removed [default: 2m]
    #[arg(long, env = "KONTIKI_MINIMUM_IMAGE_TTL_DURATION", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    minimum_image_ttl_duration: Option<Duration>,
}

/// Validated settings; `None` is the kubelet's default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Eviction {
    pub(super) hard: Vec<Threshold>,
    soft: Vec<SoftThreshold>,
    minimum_reclaim: Vec<Threshold>,
    max_pod_grace_period: Duration,
    transition_period: Option<Duration>,
    image_thresholds: Option<(u32, u32)>,
    image_age_min: Option<Duration>,
}

impl Eviction {
    pub(super) fn from_settings(settings: EvictionSettings) -> Result<Eviction> {
        let hard = settings
            .eviction_hard
            .map(|list| entries("--eviction-hard", &list, Threshold::parse))
            .transpose()?;
        let grace_periods = settings.eviction_soft_grace_period.unwrap_or_default();
        let soft = settings.eviction_soft.unwrap_or_default();
        let soft = entries("--eviction-soft", &soft, |text| soft_threshold(text, &grace_periods))?;
        let reclaim = settings.eviction_minimum_reclaim.unwrap_or_default();
        let minimum_reclaim = entries("--eviction-minimum-reclaim", &reclaim, minimum_reclaim)?;
        let (high, low) = (settings.image_gc_high_threshold, settings.image_gc_low_threshold);
        let (high_or_default, low_or_default) = (high.unwrap_or(85), low.unwrap_or(80));
        ensure!(
            low_or_default <= high_or_default && high_or_default <= 100,
            "--image-gc-low-threshold {low_or_default} and --image-gc-high-threshold \
             {high_or_default}: the high one is at most 100 and not below the low one"
        );
        Ok(Eviction {
            hard: hard.unwrap_or_else(Threshold::defaults),
            soft,
            minimum_reclaim,
            max_pod_grace_period: Duration::from_secs(
                settings.eviction_max_pod_grace_period.unwrap_or(0).into(),
            ),
            transition_period: settings.eviction_pressure_transition_period,
            image_thresholds: Some((high_or_default, low_or_default)),
            image_age_min: settings.minimum_image_ttl_duration,
        })
    }

    /// Sets a kubelet's options.
    pub fn apply(&self, options: &mut Options) {
        options.eviction_hard.clone_from(&self.hard);
        options.eviction_soft.clone_from(&self.soft);
        options.eviction_minimum_reclaim.clone_from(&self.minimum_reclaim);
        options.eviction_max_pod_grace_period = self.max_pod_grace_period;
        if let Some((high, low)) = self.image_thresholds {
            options.image_gc_high_threshold_percent = high;
            options.image_gc_low_threshold_percent = low;
        }
        let period = &mut options.eviction_pressure_transition_period;
        *period = self.transition_period.unwrap_or(*period);
        options.image_minimum_gc_age = self.image_age_min.unwrap_or(options.image_minimum_gc_age);
    }
}

/// Reads the entries of a flag that are not empty.
fn entries<T>(
    flag: &str,
    list: &[String],
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>> {
    let given = list.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
    given.map(|text| parse(text).map_err(|problem| anyhow!("{flag}: {problem}"))).collect()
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
            Eviction::from_settings(settings)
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
}
