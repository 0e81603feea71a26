//! Makes the images of pods available on the node.
//!
//! ```text
//! policy -> present, and the pod may use it (records)? -> done
//!            '-> credentials (secrets, node, providers) -> a free slot -> pull, with progress
//! ```
//!
//! The pull policy (`policy`), `keyring` and [`records`] are pure.

pub mod archives;
mod builtin;
mod credentials;
mod gc;
mod keyring;
mod metrics;
mod policy;
mod progress;
pub mod providers;
mod pull;
pub mod records;

use std::{
    collections::BTreeSet,
    num::NonZeroU16,
    path::{Path, PathBuf},
    sync::Arc,
};

use archives::Archives;
pub use gc::GcPolicy;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::{
    NodeHandle,
    locks::Locks,
    state_file::{StateFile, WriteError},
    tokens::Tokens,
};
use kontiki_kubelet_runtime::{Error as RuntimeError, Runtime};
use policy::{PullPolicy, is_valid, policy};
use providers::{Providers, config::ProviderConfig};
use records::{Records, Verification};
use tokio::sync::Semaphore;

/// The node's own registry credentials, below its data directory. Where both exist, the second is a
/// link to the first, unless an editor has replaced it with a file.
const DOCKER_CONFIGS: [&str; 2] = ["root-dir/config.json", "config.json"];

/// How images are pulled.
#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum number of concurrent pulls (`maxParallelImagePulls`).
    pub parallel_pulls_max: NonZeroU16,
    /// Credential provider plugins.
    pub providers: Vec<ProviderConfig>,
    /// The policy for when a pod needs credentials to use an image that is already on the node.
    pub verification: Verification,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            parallel_pulls_max: NonZeroU16::new(5).expect("it is not zero"),
            providers: Vec::new(),
            verification: Verification::default(),
        }
    }
}

/// Why an image is not available.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "Failed to apply default image tag {image:?}: couldn't parse image name {image:?}: invalid reference format"
    )]
    InvalidName { image: String },
    /// The image is missing, and the pull policy forbids pulling it.
    #[error("Container image {image:?} is not present with pull policy of Never")]
    NeverPull { image: String },
    /// The pull failed with all credentials.
    #[error("{message}")]
    Pull { message: String },
    /// A call of the runtime failed.
    #[error(transparent)]
    Runtime(RuntimeError),
    #[error("the pull made no progress for {}", kontiki_api::duration::format(*.0))]
    Stalled(std::time::Duration),
    #[error("image {image:?} disappeared after its pull")]
    Disappeared { image: String },
    #[error(transparent)]
    Records(#[from] WriteError),
}

impl Error {
    pub fn reason(&self) -> &'static str {
        match self {
            Error::InvalidName { .. } => "InvalidImageName",
            Error::NeverPull { .. } => "ErrImageNeverPull",
            Error::Pull { .. }
            | Error::Stalled(_)
            | Error::Disappeared { .. }
            | Error::Records(_) => "ErrImagePull",
            Error::Runtime(_) => "ImageInspectError",
        }
    }
}

/// An image that a container or a volume needs.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub pod: &'a Pod,
    /// The container that events are about.
    pub container: &'a str,
    /// The image, as the pod names it.
    pub image: &'a str,
    pub policy: Option<&'a str>,
}

impl Request<'_> {
    fn event(&self, manager: &ImageManager, reason: &str, message: &str) {
        manager.node.event(self.pod, Some(self.container), reason, message);
    }

    fn report_present(&self, manager: &ImageManager) {
        let message = present_message(self.image);
        self.event(manager, "Pulled", &message);
    }
}

/// Pulls, imports and garbage-collects the node's images.
pub struct ImageManager {
    pub archives: Arc<Archives>,
    /// The locks that prevent concurrent pulls of the same image.
    pulls: Locks,
    /// The built-in images that this process has imported.
    imported: tokio::sync::Mutex<BTreeSet<&'static str>>,
    slots: Semaphore,
    providers: Providers,
    records: tokio::sync::Mutex<Records>,
    records_file: StateFile,
    verification: Verification,
    docker_configs: [PathBuf; 2],
    gc: gc::Collector,
    node: NodeHandle,
    runtime: Runtime,
    tokens: Arc<Tokens>,
}

impl ImageManager {
    /// Creates the manager, and loads the records from the data directory.
    pub fn open(
        options: &Options,
        gc: GcPolicy,
        archives: archives::Options,
        data_dir: &Path,
        node: NodeHandle,
        runtime: Runtime,
        tokens: Arc<Tokens>,
    ) -> ImageManager {
        let records_file = StateFile::new(data_dir.join("image-pulls.json"));
        let records = std::fs::read(records_file.path()).map(|bytes| Records::decode(&bytes));
        ImageManager {
            archives: Arc::new(Archives::open(archives, node.clone(), runtime.clone())),
            pulls: Locks::default(),
            imported: Default::default(),
            slots: Semaphore::new(options.parallel_pulls_max.get().into()),
            providers: Providers::new(&options.providers),
            records: records.unwrap_or_default().into(),
            records_file,
            verification: options.verification.clone(),
            docker_configs: DOCKER_CONFIGS.map(|name| data_dir.join(name)),
            gc: gc::Collector::new(gc),
            node,
            runtime,
            tokens,
        }
    }
}

impl ImageManager {
    /// Makes sure that an image is on this node and that the pod may use it.
    pub async fn ensure(&self, request: Request<'_>) -> Result<cri::Image, Error> {
        let image = request.image;
        if !is_valid(image) {
            return Err(Error::InvalidName { image: image.to_owned() });
        }
        if let Some(image) = kontiki_kubelet_runtime::builtin::find(image) {
            return Box::pin(builtin::ensure(self, request, image)).await;
        }
        let policy = policy(request.policy, image);
        // An archive import may be about to provide the image, and a failed pull would cause a
        // back-off.
        if policy != PullPolicy::Always
            && self.archives.is_starting()
            && status(&self.runtime, image).await?.is_none()
        {
            self.archives.wait_for_start().await;
        }
        if let Some(present) = usable(self, request, policy).await? {
            return Ok(present);
        }
        if policy == PullPolicy::Never {
            return Err(Error::NeverPull { image: image.to_owned() });
        }
        request.event(self, "Pulling", &format!("Pulling image {image:?}"));
        let asked_at = tokio::time::Instant::now();
        let _guard = self.pulls.lock(&policy::reference(image)).await;
        // Another pod may have pulled the image in the meantime.
        if let Some(present) = usable(self, request, policy).await? {
            return Ok(present);
        }
        let pulled = Box::pin(pull::pull(self, request, asked_at)).await?;
        metrics::observe_pull(pulled.size, asked_at.elapsed());
        Ok(pulled)
    }
}

/// Returns the image if the pod can use it without a pull.
async fn usable(
    manager: &ImageManager,
    request: Request<'_>,
    policy: PullPolicy,
) -> Result<Option<cri::Image>, Error> {
    if policy == PullPolicy::Always {
        return Ok(None);
    }
    let Some(present) = status(&manager.runtime, request.image).await? else { return Ok(None) };
    let verification = &manager.verification;
    let required = manager.records.lock().await.required(verification, &present);
    // A pod that has already run the image skips the credential check, so that its containers can
    // restart while the API, and with it the credentials, is unreachable.
    if let Some(required) = required.filter(|_| !records::has_run(request.pod, &present)) {
        let all = Box::pin(credentials::collect(manager, request)).await;
        if all.iter().all(|credential| credential.owners.is_disjoint(&required)) {
            return Ok(None);
        }
    }
    request.report_present(manager);
    Ok(Some(present))
}

async fn status(runtime: &Runtime, image: &str) -> Result<Option<cri::Image>, Error> {
    let request = cri::ImageStatusRequest { image: Some(spec(image)), verbose: false };
    Ok(runtime.image_status(request).await.map_err(Error::Runtime)?.image)
}

fn spec(image: &str) -> cri::ImageSpec {
    cri::ImageSpec { image: image.to_owned(), ..cri::ImageSpec::default() }
}

/// Returns the Event message for an image that needs no pull.
pub fn present_message(image: &str) -> String {
    format!("Container image {image:?} already present on machine and can be accessed by the pod")
}
