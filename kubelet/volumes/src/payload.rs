//! The files of ConfigMap, Secret, downward API and projected volumes. Pure.

use std::collections::BTreeMap;

use k8s_openapi::{
    ByteString,
    api::core::v1::{
        ConfigMap, DownwardAPIVolumeFile, KeyToPath, Pod, Secret, Volume, VolumeProjection,
    },
};
use kontiki_kubelet_core::{
    environment,
    environment::fields::{field, resource_field},
    spec::PodExt,
    tokens::{PodTokenRequest, TokenKey},
};

/// The default mode of these files.
const DEFAULT_MODE: i32 = 0o644;

/// Tokens that were fetched for the pod's projections.
pub(crate) type Tokens = BTreeMap<TokenKey, String>;

/// The mode of a token that belongs to the pod's user.
const TOKEN_MODE: u32 = 0o600;

/// A file: its contents, mode and owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub bytes: Vec<u8>,
    /// Permission bits.
    pub mode: u32,
    /// The owner, if it is not root.
    pub owner: Option<u32>,
}

type Files = BTreeMap<String, File>;

/// The files of a volume by path.
pub(crate) fn volume_files(
    volume: &Volume,
    context: &environment::Context<'_>,
    tokens: &Tokens,
) -> Result<Files, String> {
    let objects = context.objects;
    if let Some(source) = &volume.config_map {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let object = objects.config_maps.get(&source.name).map(|map| config_map(map));
        let optional = source.optional == Some(true);
        return select_keys(
            "configmap",
            &source.name,
            object,
            source.items.as_deref(),
            mode,
            optional,
        );
    }
    if let Some(source) = &volume.secret {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        let name = source.secret_name.as_deref().unwrap_or_default();
        let object = objects.secrets.get(name).map(|secret| secret_data(secret));
        let optional = source.optional == Some(true);
        return select_keys("secret", name, object, source.items.as_deref(), mode, optional);
    }
    if let Some(source) = &volume.downward_api {
        let mode = source.default_mode.unwrap_or(DEFAULT_MODE);
        return downward_api_files(context, source.items.as_deref().unwrap_or_default(), mode);
    }
    let mut files = Files::new();
    if let Some(projected) = &volume.projected {
        let mode = projected.default_mode.unwrap_or(DEFAULT_MODE);
        for source in projected.sources.iter().flatten() {
            files.extend(projection(source, context, tokens, mode)?);
        }
    }
    Ok(files)
}

fn projection(
    source: &VolumeProjection,
    context: &environment::Context<'_>,
    tokens: &Tokens,
    mode: i32,
) -> Result<Files, String> {
    let objects = context.objects;
    if let Some(source) = &source.config_map {
        let object = objects.config_maps.get(&source.name).map(|map| config_map(map));
        let optional = source.optional == Some(true);
        return select_keys(
            "configmap",
            &source.name,
            object,
            source.items.as_deref(),
            mode,
            optional,
        );
    }
    if let Some(source) = &source.secret {
        let object = objects.secrets.get(&source.name).map(|secret| secret_data(secret));
        let optional = source.optional == Some(true);
        return select_keys(
            "secret",
            &source.name,
            object,
            source.items.as_deref(),
            mode,
            optional,
        );
    }
    if let Some(source) = &source.downward_api {
        return downward_api_files(context, source.items.as_deref().unwrap_or_default(), mode);
    }
    if let Some(source) = &source.service_account_token {
        let key = PodTokenRequest::projection(context.pod, source).key();
        let token = tokens.get(&key).ok_or("the token was not fetched")?;
        let owner = common_user(context.pod);
        let security = context.pod.pod_spec().security_context.as_ref();
        let has_group = security.is_some_and(|security| security.fs_group.is_some());
        let mode = if owner.is_some() || has_group { TOKEN_MODE } else { permissions(mode) };
        let file = File { bytes: token.clone().into_bytes(), mode, owner };
        return Ok([(source.path.clone(), file)].into());
    }
    Err("this node does not support this projected source".to_owned())
}

/// The `runAsUser` of all containers of a pod, if it is set and the same.
fn common_user(pod: &Pod) -> Option<u32> {
    let of_pod = pod.pod_spec().security_context.as_ref().and_then(|own| own.run_as_user);
    let declared = pod.init_containers().iter().chain(&pod.pod_spec().containers);
    let ephemeral = pod.ephemeral_containers().iter();
    let mut users = declared
        .map(|container| &container.security_context)
        .chain(ephemeral.map(|container| &container.security_context))
        .map(|security| security.as_ref().and_then(|own| own.run_as_user).or(of_pod));
    let first = users.next()??;
    users.all(|user| user == Some(first)).then(|| u32::try_from(first).ok()).flatten()
}

fn config_map(map: &ConfigMap) -> BTreeMap<String, Vec<u8>> {
    let text =
        map.data.iter().flatten().map(|(key, text)| (key.clone(), text.clone().into_bytes()));
    let binary =
        map.binary_data.iter().flatten().map(|(key, bytes)| (key.clone(), bytes.0.clone()));
    text.chain(binary).collect()
}

fn secret_data(secret: &Secret) -> BTreeMap<String, Vec<u8>> {
    let entry = |(key, ByteString(bytes)): (&String, &ByteString)| (key.clone(), bytes.clone());
    secret.data.iter().flatten().map(entry).collect()
}

/// The files of an object's keys: all keys, or those in `items`.
fn select_keys(
    kind: &str,
    name: &str,
    object: Option<BTreeMap<String, Vec<u8>>>,
    items: Option<&[KeyToPath]>,
    mode: i32,
    optional: bool,
) -> Result<Files, String> {
    let data = match object {
        Some(data) => data,
        None if optional => return Ok(Files::new()),
        None => return Err(format!("{kind} {name:?} not found")),
    };
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        let file = |bytes| File { bytes, mode: permissions(mode), owner: None };
        return Ok(data.into_iter().map(|(key, bytes)| (key, file(bytes))).collect());
    };
    let mut files = Files::new();
    for item in items {
        match data.get(&item.key) {
            Some(bytes) => {
                let mode = permissions(item.mode.unwrap_or(mode));
                let file = File { bytes: bytes.clone(), mode, owner: None };
                files.insert(item.path.clone(), file);
            }
            None if optional => {}
            None => return Err(format!("{kind} references non-existent config key: {}", item.key)),
        }
    }
    Ok(files)
}

fn downward_api_files(
    context: &environment::Context<'_>,
    items: &[DownwardAPIVolumeFile],
    mode: i32,
) -> Result<Files, String> {
    let mut files = Files::new();
    for item in items {
        let value = if let Some(reference) = &item.field_ref {
            field(context, &reference.field_path)
        } else if let Some(reference) = &item.resource_field_ref {
            resource_field(context.pod, None, reference, context.allocatable)
        } else {
            continue;
        };
        let bytes = value.map_err(|error| error.to_string())?.into_bytes();
        let mode = permissions(item.mode.unwrap_or(mode));
        files.insert(item.path.clone(), File { bytes, mode, owner: None });
    }
    Ok(files)
}

fn permissions(mode: i32) -> u32 {
    u32::try_from(mode).unwrap_or(0) & 0o777
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kontiki_api::Object;
    use kontiki_kubelet_core::environment::{Context, Objects, fields::Allocatable};

    use super::*;

    fn check(volume: &str, expected: &str) {
        check_in(r#""containers":[{}]"#, volume, expected);
    }

    fn check_in(spec: &str, volume: &str, expected: &str) {
        let pod = Pod::decode(
            format!(
                r#"{{"metadata":{{"name":"web","namespace":"shop","uid":"u1"}},"spec":{{"serviceAccountName":"default",{spec},"volumes":[{volume}]}}}}"#
            )
            .as_bytes(),
        )
        .unwrap();
        let map = ConfigMap::decode(br#"{"data":{"a":"1","b":"2"},"binaryData":{"c":"Mw=="}}"#);
        let objects = Objects {
            config_maps: [("map".to_owned(), Arc::new(map.unwrap()))].into(),
            ..Objects::default()
        };
        let context = Context {
            pod: &pod,
            pod_addresses: &[],
            node_addresses: &[],
            allocatable: Allocatable::default(),
            objects: &objects,
            services: &BTreeMap::new(),
        };
        let volume = &pod.spec.as_ref().unwrap().volumes.as_ref().unwrap()[0];
        let key = TokenKey {
            uid: "u1".to_owned(),
            namespace: "shop".to_owned(),
            account: "default".to_owned(),
            audience: None,
            seconds: 3607,
        };
        let tokens = [(key, "T".to_owned())].into();
        let text = match volume_files(volume, &context, &tokens) {
            Ok(files) => files
                .into_iter()
                .map(|(path, file)| {
                    let owner = file.owner.map(|user| format!(" of {user}")).unwrap_or_default();
                    let text = String::from_utf8_lossy(&file.bytes);
                    format!("{path}={text} {:o}{owner}", file.mode)
                })
                .collect::<Vec<_>>()
                .join(", "),
            Err(reason) => reason,
        };
        assert_eq!(text, expected);
    }

    #[test]
    fn volume_files_come_from_referenced_objects() {
        check(r#"{"name":"v","configMap":{"name":"map"}}"#, "a=1 644, b=2 644, c=3 644");
        check(
            r#"{"name":"v","configMap":{"name":"map","defaultMode":256,"items":[{"key":"a","path":"x/y"},{"key":"b","path":"z","mode":511}]}}"#,
            "x/y=1 400, z=2 777",
        );
        check(r#"{"name":"v","configMap":{"name":"none"}}"#, "configmap \"none\" not found");
        check(r#"{"name":"v","configMap":{"name":"none","optional":true}}"#, "");
        check(
            r#"{"name":"v","projected":{"sources":[
                {"serviceAccountToken":{"path":"token","expirationSeconds":3607}},
                {"configMap":{"name":"map","items":[{"key":"a","path":"ca.crt"}]}},
                {"downwardAPI":{"items":[{"path":"namespace","fieldRef":{"fieldPath":"metadata.namespace"}}]}}]}}"#,
            "ca.crt=1 644, namespace=shop 644, token=T 644",
        );
    }

    #[test]
    fn token_is_readable_only_by_pod_user_or_group() {
        let token = r#"{"name":"v","projected":{"sources":[{"serviceAccountToken":{"path":"token","expirationSeconds":3607}}]}}"#;
        let user = |uid: i64| format!(r#"{{"securityContext":{{"runAsUser":{uid}}}}}"#);
        for (spec, expected) in [
            (r#""containers":[{}]"#.to_owned(), "644"),
            (r#""containers":[{}],"securityContext":{"runAsUser":7}"#.to_owned(), "600 of 7"),
            (r#""containers":[{}],"securityContext":{"fsGroup":7}"#.to_owned(), "600"),
            (format!(r#""containers":[{},{}]"#, user(7), user(7)), "600 of 7"),
            (format!(r#""containers":[{},{}]"#, user(7), user(8)), "644"),
            (format!(r#""containers":[{},{{}}]"#, user(7)), "644"),
            (format!(r#""initContainers":[{{}}],"containers":[{}]"#, user(7)), "644"),
        ] {
            check_in(&spec, token, &format!("token=T {expected}"));
        }
    }
}
