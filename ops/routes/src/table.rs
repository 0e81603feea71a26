//! The routes and their access rules. The first matching row wins.

use http::Method;

use crate::{access::Access, paths};

macro_rules! routes {
    ($($name:ident $method:literal $form:ident($path:ident) $access:ident $purpose:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Route {
            $(#[doc = $purpose] $name,)*
        }

        pub(crate) const ROWS: &[Row] = &[$(Row {
            route: Route::$name,
            method: $method,
            path: Path::$form(paths::$path),
            access: Access::$access,
            #[cfg(test)]
            purpose: $purpose,
        },)*];
    };
}

routes! {
    JoinAgent         "POST"   Exact(JOIN_AGENT_PATH)      AnyJoinToken
        "signs the certificates of an agent",
    JoinServer        "POST"   Exact(JOIN_SERVER_PATH)     ServerJoinToken
        "gives a server the cluster's private keys",
    Renew             "POST"   Exact(RENEW_PATH)           NodeCertificate
        "renews the certificates of the node that asks",
    Takeover          "*"      Exact(TAKEOVER_PATH)        NodeCertificate
        "during an import: tells the node that asks its settings, takes it over, or hands it back",
    ListServers       "GET"    Exact(SERVERS_PATH)         AdministratorsAndNodes
        "lists the servers and the cluster's settings",
    ListMembers       "GET"    Exact(MEMBERS_PATH)         Administrators
        "lists the members of the store",
    MemberStatus      "GET"    Exact(MEMBER_STATUS_PATH)   Administrators
        "reports the status of all members",
    AddMember         "POST"   Exact(MEMBERS_PATH)         Administrators
        "adds a member",
    ChangeMember      "POST"   Prefix(MEMBERS_PATH)        Administrators
        "changes members: `/ID/promote`, `/ID/replace?with=ID` or `/leader?to=ID`",
    RemoveMember      "DELETE" Prefix(MEMBERS_PATH)        Administrators
        "removes the member `/ID`",
    Hash              "GET"    Exact(HASH_PATH)            Administrators
        "hashes this member's state, at `?revision=N` if given",
    Secrets           "GET"    Exact(SECRETS_PATH)         Administrators
        "returns the cluster's private keys, for a backup",
    Snapshot          "*"      Exact(SNAPSHOT_PATH)        Administrators
        "sends a backup with the attachments of the request",
    ListBackups       "GET"    Exact(BACKUPS_PATH)         Administrators
        "lists the scheduled backups",
    TakeBackup        "POST"   Exact(BACKUPS_PATH)         Administrators
        "takes a backup and sends it",
    BackupRuns        "*"      Exact(BACKUP_RUNS_PATH)     Administrators
        "starts a backup or a check with volumes, reports on it, or pins a backup",
    BackupProbe       "POST"   Exact(BACKUP_PROBE_PATH)    Administrators
        "tests this server's access to the destination of backups",
    BackupContents    "GET"    Exact(BACKUP_CONTENTS_PATH) Administrators
        "sends the objects of a namespace in a backup, and the list of its volumes",
    Generation        "GET"    Exact(GENERATION_PATH)      AdministratorsAndNodes
        "reports the cluster's generation, by which nodes recognize a restored copy",
    VolumeFiles       "GET"    Exact(VOLUME_FILES_PATH)    Administrators
        "reports whether a node has the image of a volume",
    RotationOverview  "GET"    Exact(ROTATION_PATH)        Administrators
        "reports the keys and certificates of all hosts",
    RotationReport    "GET"    Exact(ROTATION_SERVER_PATH) Administrators
        "reports those of this server, once it has read the latest keyring",
    RotationStep      "POST"   Exact(ROTATION_PATH)        Administrators
        "takes a step of a rotation",
    Announce          "POST"   Exact(ANNOUNCEMENTS_PATH)   Nodes
        "takes the heartbeat of a node that announces addresses of load balancers",
    Feed              "POST"   Exact(FEED_PATH)            Nodes
        "streams what a node needs of Services, endpoints, other nodes and network policies",
    UpgradeOrder      "GET"    Exact(ORDER_PATH)           Nodes
        "returns the order of an upgrade for the node that asks",
    ImageArchives     "*"      Exact(IMAGES_PATH)          Administrators
        "sends a piece of an image archive to nodes, asks about the archive, or deletes it",
    ObjectHistory     "GET"    Prefix(HISTORY_PATH)        RightsOnObjects
        "lists the versions of the object whose path follows",
    PlaceWorkloads    "POST"   Exact(PLACEMENT_PATH)       RightsOnObjects
        "simulates the scheduling of workloads",
    PlacePod          "GET"    Prefix(PLACEMENT_PATH)      RightsOnObjects
        "simulates the scheduling of the pod whose path follows",
    ControllerHistory "GET"    Exact(CONTROLLERS_PATH)     Administrators
        "reports what the controllers did last",
    StateMetrics      "GET"    Exact(STATE_METRICS_PATH)   RightOnUrl
        "reports the state of objects as metrics",
    ServerTargets     "GET"    Exact(SERVER_TARGETS_PATH)  RightOnUrl
        "lists the servers for Prometheus",
    NodeTargets       "GET"    Exact(NODE_TARGETS_PATH)    RightOnUrl
        "lists the nodes for Prometheus",
}

pub(crate) struct Row {
    pub route: Route,
    /// `*` stands for all methods.
    pub method: &'static str,
    pub path: Path,
    pub access: Access,
    /// The route's description in the manual, which a test generates.
    #[cfg(test)]
    pub(crate) purpose: &'static str,
}

#[derive(Clone, Copy)]
pub(crate) enum Path {
    Exact(&'static str),
    Prefix(&'static str),
}

pub(crate) fn find(method: &Method, path: &str) -> Option<&'static Row> {
    ROWS.iter().filter(|row| row.method == "*" || method == row.method).find(|row| match row.path {
        Path::Exact(exact) => path == exact,
        Path::Prefix(prefix) => path.starts_with(prefix),
    })
}
