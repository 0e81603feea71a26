//! Asks for the conversions that code lacked which cannot wait.

use std::time::Duration;

use kontiki_api::Status;
use kontiki_json::Value;
use tokio::time::timeout;

use super::Converters;
use crate::conversions::{Conversions, Outcome};

/// Most conversions of one request.
const CONVERSIONS_MAX: usize = 64;
/// Longest wait where an approximation will do.
const APPROXIMATE_AFTER: Duration = Duration::from_secs(5);

/// What to do if the webhook does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    Fail,
    /// Fields that have the same name in both versions are the same.
    Approximate,
}

impl Converters {
    /// Asks for what was lacking since the last call. Returns whether there was anything: then what
    /// needed it has to be repeated.
    pub(crate) async fn complete(
        &self,
        conversions: &Conversions,
        fallback: Fallback,
    ) -> Result<bool, Status> {
        let (wanted, count) = conversions.wanted();
        if wanted.is_empty() {
            return Ok(false);
        }
        if count > CONVERSIONS_MAX {
            let what = format!("the request needs more than {CONVERSIONS_MAX} conversions");
            return Err(Status::internal_error(&what));
        }
        for (api_version, objects) in wanted {
            let (places, objects): (Vec<usize>, Vec<Value>) = objects.into_iter().unzip();
            let outcomes = self.outcomes(&api_version, objects, fallback).await?;
            conversions.add(places.into_iter().zip(outcomes));
        }
        Ok(true)
    }

    async fn outcomes(
        &self,
        api_version: &str,
        objects: Vec<Value>,
        fallback: Fallback,
    ) -> Result<Vec<Outcome>, Status> {
        let kind = objects.first().and_then(|object| object["kind"].as_str()).unwrap_or_default();
        let to = self.network.caches.for_kind(api_version, kind);
        let Some((to, versions)) = to.as_ref().and_then(|to| Some((to, to.converted.as_ref()?)))
        else {
            return Ok(objects.iter().map(|_| Outcome::Impossible).collect());
        };
        let converting = self.values(versions, objects.clone(), &to.row);
        if fallback == Fallback::Fail {
            return Ok(converting.await?.into_iter().map(Outcome::Converted).collect());
        }
        let converted = timeout(APPROXIMATE_AFTER, converting).await.ok().and_then(Result::ok);
        let renamed = || {
            let rename = |mut object: Value| {
                object["apiVersion"] = api_version.into();
                object
            };
            objects.into_iter().map(rename).collect()
        };
        Ok(converted.unwrap_or_else(renamed).into_iter().map(Outcome::Converted).collect())
    }
}
