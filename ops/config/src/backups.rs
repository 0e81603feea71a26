//! Scheduled backups: how often, how many, and where to.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use url::Url;

use crate::table::settings;

const INTERVAL_MAX: Duration = Duration::from_secs(366 * 86_400);

settings! {
    #[derive(PartialEq)]
    pub(crate) struct BackupSettings {
        /// Folder for scheduled backups
        backup_dir: PathBuf, "DIR", prose "only local snapshots";
        /// Time between scheduled backups
        backup_interval: Duration, "TIME", default "1h";
        /// Newest backups to keep, besides those that the flags --backup-keep-* keep
        backup_retention: usize, "NUMBER", default "24";
        /// Hours of which the last backup is kept
        backup_keep_hourly: usize, "NUMBER", default "24";
        /// Days of which the last backup is kept
        backup_keep_daily: usize, "NUMBER", default "7";
        /// Weeks of which the last backup is kept
        backup_keep_weekly: usize, "NUMBER", default "4";
        /// Months of which the last backup is kept
        backup_keep_monthly: usize, "NUMBER", default "3";
        /// How long the last backup of a deleted claim is kept
        backup_keep_deleted: Duration, "TIME", default "720h";
        /// MiB a day that are downloaded to verify the backups of volumes
        backup_verify_budget: u32, "MIB", default "2048";
        /// Only restore from the destination, and never write or delete there
        backup_read_only: bool, default "false";
        /// File whose first line is the passphrase that encrypts backups; a cluster that is created
        /// with it encrypts its Secrets
        backup_passphrase_file: PathBuf, "FILE", prose "keys and volumes are left out";
        /// Encrypt all objects in a scheduled backup with that passphrase, not only the cluster's keys
        backup_encrypt_state: bool, prose "on with a passphrase";
        /// Back up the data of local volumes too
        backup_volumes: bool, prose "on with a destination and a passphrase";
        /// S3 bucket for scheduled backups
        backup_s3_bucket: String, "NAME", prose "only local snapshots";
        /// Address of the S3 server with that bucket
        backup_s3_endpoint: String, "URL";
        /// Folder in the bucket
        backup_s3_prefix: String, "PATH", prose "none";
        /// Region of the bucket
        backup_s3_region: String, "NAME", default "us-east-1";
        /// File with the CA certificates of the S3 server
        backup_s3_ca_file: PathBuf, "FILE", prose "the system's";
        /// AWS credentials file for the bucket
        backup_s3_credentials_file: PathBuf, "FILE",
            prose "the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        /// Put the bucket's name into the host name of requests, not into their path
        backup_s3_host_style: bool;
        /// Get credentials for the bucket from the metadata service of this EC2 instance
        backup_s3_instance_role: bool;
        /// Role that is assumed for the bucket with --backup-s3-web-identity-file
        backup_s3_role_arn: String, "ARN";
        /// File with an OpenID Connect token, which is exchanged for credentials of that role
        backup_s3_web_identity_file: PathBuf, "FILE";
    }
}

#[derive(Clone, Debug)]
pub struct Backups {
    /// The backup schedule, or `None` if no backups are scheduled.
    pub schedule: Option<Schedule>,
    pub passphrase_file: Option<PathBuf>,
    volumes: Option<bool>,
}

/// When and where backups are written.
#[derive(Clone, Debug)]
pub struct Schedule {
    pub interval: Duration,
    pub retention: Retention,
    /// The daily download budget for verifying volume backups, in bytes.
    pub verified_bytes_a_day: u64,
    /// Whether the destination is used only for restores. If so, no backups are scheduled.
    pub is_read_only: bool,
    /// Whether the whole state backup is encrypted, rather than only its Secrets and keys.
    pub encrypts_state: bool,
    pub location: Location,
}

/// The retention policy. A backup is kept if any rule selects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub last: NonZeroUsize,
    /// How many hourly, daily, weekly and monthly backups to keep. Each tier keeps the last backup
    /// of a period, and skips periods without backups.
    pub hourly: usize,
    pub daily: usize,
    pub weekly: usize,
    pub monthly: usize,
    /// How long to keep the last backup of a deleted claim.
    pub deleted_claims: Duration,
}

impl Retention {
    fn from_settings(settings: &BackupSettings) -> Result<Retention> {
        let last = NonZeroUsize::new(settings.backup_retention())
            .context("--backup-retention 0 would keep no backup; it must be positive")?;
        Ok(Retention {
            last,
            hourly: settings.backup_keep_hourly(),
            daily: settings.backup_keep_daily(),
            weekly: settings.backup_keep_weekly(),
            monthly: settings.backup_keep_monthly(),
            deleted_claims: settings.backup_keep_deleted(),
        })
    }
}

#[derive(Clone, Debug)]
pub enum Location {
    Directory(PathBuf),
    S3(Box<S3Location>),
}

/// A directory in a bucket.
#[derive(Clone, Debug)]
pub struct S3Location {
    /// The endpoint's URL, with only scheme, host and port.
    pub endpoint: Url,
    /// Whether requests use virtual-hosted style. If so, `endpoint` includes the bucket name.
    pub is_host_style: bool,
    pub bucket: String,
    /// The key prefix, which is empty or ends with a slash.
    pub prefix: String,
    pub region: String,
    pub ca_file: Option<PathBuf>,
    pub credentials: S3Credentials,
}

/// The source of a bucket's credentials. There is no fallback to another source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum S3Credentials {
    Variables,
    File(PathBuf),
    InstanceRole,
    WebIdentity { token_file: PathBuf, role_arn: String },
}

impl Backups {
    /// Whether volumes are backed up, which requires a destination and a passphrase.
    pub fn has_volumes(&self) -> bool {
        !self.declines_volumes() && self.schedule.is_some() && self.passphrase_file.is_some()
    }

    /// Whether the user has explicitly turned volume backups off.
    pub fn declines_volumes(&self) -> bool {
        self.volumes == Some(false)
    }

    pub fn is_read_only(&self) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| schedule.is_read_only)
    }

    pub fn encrypts_state(&self) -> bool {
        self.schedule.as_ref().is_some_and(|schedule| schedule.encrypts_state)
    }

    pub(crate) fn from_settings(settings: &BackupSettings) -> Result<Backups> {
        let passphrase_file = settings.backup_passphrase_file.clone();
        let volumes = settings.backup_volumes;
        ensure!(
            volumes != Some(true) || passphrase_file.is_some(),
            "--backup-volumes needs --backup-passphrase-file: the data is encrypted with it"
        );
        ensure!(
            settings.backup_encrypt_state != Some(true) || passphrase_file.is_some(),
            "--backup-encrypt-state needs --backup-passphrase-file: the state is encrypted with it"
        );
        let location = match (&settings.backup_dir, &settings.backup_s3_bucket) {
            (Some(_), Some(_)) => bail!("give --backup-dir or --backup-s3-bucket, not both"),
            (Some(directory), None) => {
                let s3 = [
                    settings.backup_s3_endpoint.is_some(),
                    settings.backup_s3_prefix.is_some(),
                    settings.backup_s3_region.is_some(),
                    settings.backup_s3_ca_file.is_some(),
                    settings.backup_s3_credentials_file.is_some(),
                    settings.backup_s3_host_style.is_some(),
                    settings.backup_s3_instance_role.is_some(),
                    settings.backup_s3_role_arn.is_some(),
                    settings.backup_s3_web_identity_file.is_some(),
                ];
                ensure!(!s3.contains(&true), "--backup-s3-* flags do not go with --backup-dir");
                Location::Directory(std::path::absolute(directory).context("--backup-dir")?)
            }
            (None, Some(bucket)) => Location::S3(Box::new(s3_location(settings, bucket)?)),
            (None, None) => {
                let others = BackupSettings {
                    backup_passphrase_file: None,
                    backup_volumes: volumes.filter(|is_on| *is_on),
                    ..settings.clone()
                };
                ensure!(
                    others == BackupSettings::default(),
                    "--backup-* flags need a destination: give --backup-dir or --backup-s3-bucket"
                );
                return Ok(Backups { schedule: None, passphrase_file, volumes });
            }
        };
        let interval = settings.backup_interval();
        ensure!(
            (Duration::from_secs(1)..=INTERVAL_MAX).contains(&interval)
                && interval.subsec_nanos() == 0,
            "--backup-interval {interval:?} must be whole seconds between 1s and 366d"
        );
        let schedule = Schedule {
            interval,
            retention: Retention::from_settings(settings)?,
            verified_bytes_a_day: u64::from(settings.backup_verify_budget()) << 20,
            is_read_only: settings.backup_read_only(),
            encrypts_state: passphrase_file.is_some()
                && settings.backup_encrypt_state != Some(false),
            location,
        };
        Ok(Backups { schedule: Some(schedule), passphrase_file, volumes })
    }
}

settings! {
    /// The servers' flags for the destination, for a command that reads it.
    pub struct LocationArguments {
        /// Folder with scheduled backups
        backup_dir: PathBuf, "DIR";
        /// S3 bucket with scheduled backups
        backup_s3_bucket: String, "NAME";
        /// Address of the S3 server with that bucket
        backup_s3_endpoint: String, "URL";
        /// Folder in the bucket
        backup_s3_prefix: String, "PATH", prose "none";
        /// Region of the bucket
        backup_s3_region: String, "NAME", prose "us-east-1";
        /// File with the CA certificates of the S3 server
        backup_s3_ca_file: PathBuf, "FILE", prose "the system's";
        /// AWS credentials file for the bucket
        backup_s3_credentials_file: PathBuf, "FILE",
            prose "the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        /// Put the bucket's name into the host name of requests, not into their path
        backup_s3_host_style: bool;
        /// Get credentials for the bucket from the metadata service of this EC2 instance
        backup_s3_instance_role: bool;
        /// Role that is assumed for the bucket with --backup-s3-web-identity-file
        backup_s3_role_arn: String, "ARN";
        /// File with an OpenID Connect token, which is exchanged for credentials of that role
        backup_s3_web_identity_file: PathBuf, "FILE";
    }
}

impl LocationArguments {
    pub fn into_location(self) -> Result<Option<Location>> {
        let settings = BackupSettings {
            backup_dir: self.backup_dir,
            backup_s3_bucket: self.backup_s3_bucket,
            backup_s3_endpoint: self.backup_s3_endpoint,
            backup_s3_prefix: self.backup_s3_prefix,
            backup_s3_region: self.backup_s3_region,
            backup_s3_ca_file: self.backup_s3_ca_file,
            backup_s3_credentials_file: self.backup_s3_credentials_file,
            backup_s3_host_style: self.backup_s3_host_style,
            backup_s3_instance_role: self.backup_s3_instance_role,
            backup_s3_role_arn: self.backup_s3_role_arn,
            backup_s3_web_identity_file: self.backup_s3_web_identity_file,
            ..BackupSettings::default()
        };
        Ok(Backups::from_settings(&settings)?.schedule.map(|schedule| schedule.location))
    }
}

fn s3_location(settings: &BackupSettings, bucket: &str) -> Result<S3Location> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };
    ensure!(
        is_name(bucket),
        "--backup-s3-bucket {bucket:?} is no name of a bucket; a folder in it is --backup-s3-prefix"
    );
    let region = settings.backup_s3_region();
    ensure!(is_name(&region), "--backup-s3-region {region:?} is no name of a region");
    let prefix = settings.backup_s3_prefix.as_deref().unwrap_or_default();
    let directories: Vec<&str> =
        prefix.split('/').filter(|directory| !directory.is_empty()).collect();
    ensure!(
        !directories.iter().any(|directory| matches!(*directory, "." | "..")),
        "--backup-s3-prefix {prefix:?} may not have the folders . and .."
    );
    let endpoint = endpoint(settings.backup_s3_endpoint.as_deref())?;
    let is_host_style = settings.backup_s3_host_style == Some(true);
    Ok(S3Location {
        endpoint: if is_host_style { with_bucket_in_host(endpoint, bucket)? } else { endpoint },
        is_host_style,
        bucket: bucket.to_owned(),
        prefix: directories.iter().map(|directory| format!("{directory}/")).collect(),
        region,
        ca_file: settings.backup_s3_ca_file.clone(),
        credentials: s3_credentials(settings)?,
    })
}

fn with_bucket_in_host(mut endpoint: Url, bucket: &str) -> Result<Url> {
    let domain = endpoint.domain().with_context(|| {
        format!("--backup-s3-host-style needs a host name in --backup-s3-endpoint {endpoint}")
    })?;
    let host = format!("{bucket}.{domain}");
    // Host names are converted to lower case, which could change the bucket's name.
    let is_kept = endpoint.set_host(Some(&host)).is_ok() && endpoint.domain() == Some(&*host);
    ensure!(
        is_kept,
        "--backup-s3-bucket {bucket:?} cannot be in a host name; leave out --backup-s3-host-style"
    );
    Ok(endpoint)
}

fn s3_credentials(settings: &BackupSettings) -> Result<S3Credentials> {
    let web_identity = match (&settings.backup_s3_web_identity_file, &settings.backup_s3_role_arn) {
        (Some(token_file), Some(role_arn)) => Some(S3Credentials::WebIdentity {
            token_file: token_file.clone(),
            role_arn: role_arn.clone(),
        }),
        (None, None) => None,
        _ => bail!("give both --backup-s3-web-identity-file and --backup-s3-role-arn"),
    };
    let file = settings.backup_s3_credentials_file.clone().map(S3Credentials::File);
    let instance =
        (settings.backup_s3_instance_role == Some(true)).then_some(S3Credentials::InstanceRole);
    let mut given = [file, instance, web_identity].into_iter().flatten();
    let credentials = given.next().unwrap_or(S3Credentials::Variables);
    ensure!(
        given.next().is_none(),
        "give only one of --backup-s3-credentials-file, --backup-s3-instance-role and \
         --backup-s3-web-identity-file"
    );
    Ok(credentials)
}

fn endpoint(text: Option<&str>) -> Result<Url> {
    let text = text.context("--backup-s3-bucket needs --backup-s3-endpoint https://HOST[:PORT]")?;
    // This check comes first, because the later error would print the credentials.
    ensure!(
        !text.contains('@'),
        "--backup-s3-endpoint may not have credentials; use --backup-s3-credentials-file"
    );
    let is_origin = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && (url.path(), url.query(), url.fragment()) == ("/", None, None)
    };
    Url::parse(text).ok().filter(is_origin).with_context(|| {
        format!("--backup-s3-endpoint {text:?} must be https://HOST[:PORT], without a path")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(yaml: &str) -> Result<Option<Schedule>> {
        let settings = serde_saphyr::from_str(&format!("{{{yaml}}}"))?;
        Ok(Backups::from_settings(&settings)?.schedule)
    }

    #[test]
    fn destination_turns_backups_on() {
        assert!(check("").unwrap().is_none());
        let schedule = check("backup-dir: /b").unwrap().unwrap();
        assert_eq!(schedule.interval, Duration::from_hours(1));
        let yaml = "backup-s3-bucket: b, backup-s3-endpoint: 'https://h', backup-s3-prefix: /x//y";
        let Location::S3(s3) = check(yaml).unwrap().unwrap().location else { panic!("a folder") };
        assert_eq!([s3.prefix, s3.region], ["x/y/", "us-east-1"]);
    }

    fn check_s3(yaml: &str) -> Result<S3Location> {
        match check(&format!("backup-s3-{}", yaml.replace(", ", ", backup-s3-")))? {
            Some(Schedule { location: Location::S3(s3), .. }) => Ok(*s3),
            _ => bail!("no bucket"),
        }
    }

    #[test]
    fn host_style_puts_the_bucket_into_the_host() {
        for (bucket, endpoint, expected) in [
            ("a.b", "https://h:9000", "https://a.b.h:9000/"),
            ("b", "https://127.0.0.1", "needs a host name"),
            ("b", "https://[::1]", "needs a host name"),
            ("B", "https://h", "cannot be in a host name"),
        ] {
            let s3 =
                check_s3(&format!("bucket: {bucket}, endpoint: '{endpoint}', host-style: true"));
            let found = s3.map_or_else(|error| error.to_string(), |s3| s3.endpoint.into());
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn credentials_have_one_source() {
        for (yaml, expected) in [
            ("instance-role: false", "Variables"),
            ("instance-role: true", "InstanceRole"),
            ("instance-role: false, credentials-file: /c", "File"),
            ("role-arn: r, web-identity-file: /t", "WebIdentity"),
            ("role-arn: r", "give both"),
            ("web-identity-file: /t", "give both"),
            ("instance-role: true, credentials-file: /c", "give only one"),
            ("instance-role: true, role-arn: r, web-identity-file: /t", "give only one"),
        ] {
            let s3 = check_s3(&format!("bucket: b, endpoint: 'https://h', {yaml}"));
            let found =
                s3.map_or_else(|error| error.to_string(), |s3| format!("{:?}", s3.credentials));
            assert!(found.starts_with(expected), "{yaml}: {found}");
        }
    }

    #[test]
    fn no_setting_of_retention_changes_another() {
        for (yaml, expected) in [
            ("", [24, 24, 7, 4, 3]),
            ("backup-keep-monthly: 12", [24, 24, 7, 4, 12]),
            ("backup-retention: 26", [26, 24, 7, 4, 3]),
            ("backup-retention: 2, backup-keep-daily: 0", [2, 24, 0, 4, 3]),
        ] {
            let kept = check(&format!("backup-dir: /b, {yaml}")).unwrap().unwrap().retention;
            let found = [kept.last.get(), kept.hourly, kept.daily, kept.weekly, kept.monthly];
            assert_eq!(found, expected, "{yaml}");
            assert_eq!(kept.deleted_claims, Duration::from_hours(720), "{yaml}");
        }
    }

    #[test]
    fn a_destination_with_a_passphrase_takes_volumes_and_is_encrypted() {
        let both = "backup-dir: /b, backup-passphrase-file: /p";
        for (yaml, has_volumes, encrypts_state) in [
            (both, true, true),
            (&format!("{both}, backup-volumes: true, backup-encrypt-state: true"), true, true),
            (&format!("{both}, backup-volumes: false"), false, true),
            (&format!("{both}, backup-encrypt-state: false"), true, false),
            ("backup-dir: /b", false, false),
            ("backup-passphrase-file: /p", false, false),
            ("backup-volumes: false", false, false),
        ] {
            let settings = serde_saphyr::from_str(&format!("{{{yaml}}}")).unwrap();
            let backups = Backups::from_settings(&settings).unwrap();
            assert_eq!(backups.has_volumes(), has_volumes, "{yaml}");
            assert_eq!(backups.encrypts_state(), encrypts_state, "{yaml}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (yaml, expected) in [
            ("backup-interval: 1h", "need a destination"),
            ("backup-volumes: true, backup-passphrase-file: /p", "need a destination"),
            ("backup-volumes: true, backup-dir: /b", "needs --backup-passphrase-file"),
            ("backup-dir: /b, backup-s3-bucket: b", "not both"),
            ("backup-dir: /b, backup-s3-prefix: p", "do not go with --backup-dir"),
            ("backup-dir: /b, backup-interval: 0s", "between 1s and 366d"),
            ("backup-dir: /b, backup-interval: 1500ms", "whole seconds"),
            ("backup-dir: /b, backup-retention: 0", "would keep no backup"),
            ("backup-s3-bucket: b", "needs --backup-s3-endpoint"),
            ("backup-s3-bucket: 's3://b/p'", "no name of a bucket"),
            ("backup-s3-bucket: b, backup-s3-prefix: ../c", "the folders . and .."),
            ("backup-s3-bucket: b, backup-s3-endpoint: 'h:9000'", "must be https://HOST"),
            ("backup-s3-bucket: b, backup-s3-endpoint: 'https://h/b'", "without a path"),
            ("backup-s3-bucket: b, backup-s3-endpoint: 'https://u:secret@h'", "have credentials"),
        ] {
            let error = check(yaml).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{yaml}: {error}");
        }
    }
}
