//! Canary Ingresses, which have no routes of their own and take some requests of a main Ingress.

use http::HeaderName;
use k8s_openapi::api::networking::v1::Ingress;
use kontiki_routing::{
    BackendKey, Pattern,
    action::{Balance, Canary, CanaryValue},
};

use crate::{reader::Reader, values};

pub(crate) fn is_canary(ingress: &Ingress) -> bool {
    crate::reader::is_set(ingress, "canary") && Reader::new(ingress).flag("canary") == Some(true)
}

/// Which requests a canary takes.
pub(crate) struct Share<'a> {
    header: Option<(HeaderName, CanaryValue)>,
    cookie: Option<&'a str>,
    weight: u32,
    weight_total: u32,
    is_sticky: bool,
}

impl<'a> Share<'a> {
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<Share<'a>> {
        reader.flag("canary").filter(|is_canary| *is_canary)?;
        let behaviors = [("sticky", true), ("legacy", false)];
        Some(Share {
            header: header(reader),
            cookie: reader
                .parse("canary-by-cookie", "a name", |text| values::made_of(text, "-._~")),
            weight: reader.number("canary-weight").unwrap_or(0),
            weight_total: reader.number("canary-weight-total").unwrap_or(100).max(100),
            is_sticky: reader.choice("affinity-canary-behavior", &behaviors).unwrap_or(true),
        })
    }

    /// Builds the canary. `main` is the load balancing of the main Ingress, and `own` that of the
    /// canary.
    pub(crate) fn canary(&self, backend: BackendKey, main: &Balance, own: &Balance) -> Canary {
        let balance = match (main, own) {
            (Balance::Cookie(_), _) if self.is_sticky => main.clone(),
            (_, Balance::Cookie(_)) => Balance::default(),
            _ => own.clone(),
        };
        Canary {
            backend,
            balance,
            header: self.header.clone(),
            cookie: self.cookie.map(str::to_owned),
            weight: self.weight,
            weight_total: self.weight_total,
        }
    }
}

fn header(reader: &mut Reader<'_>) -> Option<(HeaderName, CanaryValue)> {
    const PATTERN: &str = "canary-by-header-pattern";
    let name =
        reader.parse("canary-by-header", "the name of a header", |text| text.parse().ok())?;
    let value = match (reader.text("canary-by-header-value"), reader.text(PATTERN)) {
        (Some(value), _) => CanaryValue::Exact(value.to_owned()),
        (None, Some(text)) => {
            let pattern = Pattern::anywhere(text).map_err(|error| reader.report(PATTERN, error));
            CanaryValue::Pattern(pattern.ok()?)
        }
        (None, None) => CanaryValue::AlwaysOrNever,
    };
    Some((name, value))
}
