//! One pull: waits for a slot, tries each credential, and records who may use the image.

use std::time::Duration;

use k8s_cri::v1 as cri;
use kontiki_api::duration;
use tokio::time::Instant;

use crate::{
    Error, ImageManager, Request, credentials,
    keyring::Credential,
    policy,
    progress::Progress,
    records::{Owners, Records},
    spec, status,
};

/// Pulls an image. The caller holds its lock.
pub(crate) async fn pull(
    manager: &ImageManager,
    request: Request<'_>,
    asked_at: Instant,
) -> Result<cri::Image, Error> {
    let image = request.image;
    let _slot = manager.slots.acquire().await;
    let credentials = credentials::collect(manager, request).await;
    let (started, reference) = (Instant::now(), policy::reference(image));
    let before = status(&manager.runtime, image).await?.unwrap_or_default().id;
    {
        let mut records = manager.records.lock().await;
        let present = manager.runtime.list_images(cri::ListImagesRequest::default()).await;
        records.prune(&present.map_err(Error::Runtime)?.images, |name| manager.pulls.is_held(name));
        records.begin(&reference, before);
        save(manager, &records).await?;
    }
    let progress = Progress::begin(manager).await;
    let outcome = tokio::select! { biased;
        outcome = try_each(manager, image, credentials, progress.lease()) => outcome,
        error = progress.report_until_stalled(request) => Err(error),
    };
    {
        let mut records = manager.records.lock().await;
        if let Ok((id, owners)) = &outcome {
            records.finish(&reference, id, owners.clone());
        } else if let Ok(present) = status(&manager.runtime, image).await {
            records.fail(&reference, &present.unwrap_or_default().id);
        }
        save(manager, &records).await?;
    }
    let (id, _) = outcome?;
    let pulled = status(&manager.runtime, &id)
        .await?
        .ok_or_else(|| Error::Disappeared { image: image.to_owned() })?;
    let message = format!(
        "Successfully pulled image {image:?} in {} ({} including waiting). Image size: {} bytes.",
        since(started),
        since(asked_at),
        pulled.size
    );
    request.event(manager, "Pulled", &message);
    Ok(pulled)
}

async fn save(manager: &ImageManager, records: &Records) -> Result<(), Error> {
    let bytes = records.encode();
    manager.records_file.write(|| bytes).await.map_err(Error::Records)
}

/// The time since an instant, in whole milliseconds.
fn since(instant: Instant) -> String {
    let took = instant.elapsed();
    duration::format(Duration::new(took.as_secs(), took.subsec_millis() * 1_000_000))
}

/// Pulls with the first credential that the registry accepts. Returns the image's id and the
/// credential's owners.
async fn try_each(
    manager: &ImageManager,
    image: &str,
    credentials: Vec<Credential>,
    lease: Option<&str>,
) -> Result<(String, Owners), Error> {
    let mut attempts: Vec<_> =
        credentials.into_iter().map(|one| (Some(one.auth), one.owners)).collect();
    if attempts.is_empty() {
        attempts.push((None, Owners::new()));
    }
    let mut problems: Vec<String> = Vec::new();
    for (auth, owners) in attempts {
        let request =
            cri::PullImageRequest { image: Some(spec(image)), auth, sandbox_config: None };
        match manager.runtime.pull_image(request, lease).await {
            Ok(id) => return Ok((id, owners)),
            Err(error) if problems.iter().any(|known| known == error.message()) => {}
            Err(error) => problems.push(error.message().to_owned()),
        }
    }
    let message =
        if problems.len() == 1 { problems.remove(0) } else { format!("[{}]", problems.join(", ")) };
    Err(Error::Pull { message })
}
