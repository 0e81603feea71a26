//! The paths of the routes, for the table and for clients.

pub use kontiki_api::{FEED_PATH, generation::PATH as GENERATION_PATH, import::TAKEOVER_PATH};
pub use kontiki_grpc::BACKUPS_PATH;
pub use kontiki_netproxy::announce::PATH as ANNOUNCEMENTS_PATH;

/// A server with `--store-only` serves only routes below this prefix.
pub const PREFIX: &str = "/kontiki/v1/";
pub const JOIN_AGENT_PATH: &str = "/kontiki/v1/join/agent";
pub const JOIN_SERVER_PATH: &str = "/kontiki/v1/join/server";
pub const RENEW_PATH: &str = "/kontiki/v1/renew";
pub const MEMBERS_PATH: &str = "/kontiki/v1/members";
pub const MEMBER_STATUS_PATH: &str = "/kontiki/v1/members/status";
pub const SERVERS_PATH: &str = "/kontiki/v1/servers";
pub const HASH_PATH: &str = "/kontiki/v1/hash";
pub const SECRETS_PATH: &str = "/kontiki/v1/secrets";
pub const SNAPSHOT_PATH: &str = "/kontiki/v1/snapshot";
pub const BACKUP_RUNS_PATH: &str = "/kontiki/v1/backup-runs";
pub const BACKUP_PROBE_PATH: &str = "/kontiki/v1/backup-probe";
pub const BACKUP_CONTENTS_PATH: &str = "/kontiki/v1/backup-contents";
pub const VOLUME_FILES_PATH: &str = "/kontiki/v1/volume-files";
pub const ROTATION_PATH: &str = "/kontiki/v1/rotation";
pub const ROTATION_SERVER_PATH: &str = "/kontiki/v1/rotation/server";

pub const ORDER_PATH: &str = "/kontiki/upgrade/v1/order";
pub const IMAGES_PATH: &str = "/kontiki/images";
pub const HISTORY_PATH: &str = "/kontiki/history";
pub const PLACEMENT_PATH: &str = "/kontiki/placement";
pub const CONTROLLERS_PATH: &str = "/debug/controllers";

pub const STATE_METRICS_PATH: &str = "/metrics/state";
pub const TARGETS_PREFIX: &str = "/metrics/targets/";
pub const SERVER_TARGETS_PATH: &str = "/metrics/targets/servers";
pub const NODE_TARGETS_PATH: &str = "/metrics/targets/nodes";
