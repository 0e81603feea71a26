//! Converts messages from and to JSON, by the descriptors of the API. Pure.

use std::sync::LazyLock;

use bytes::Bytes;
use http::{StatusCode, uri::PathAndQuery};
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use serde_json::json;
use tonic::Status;

use crate::etcd::proto::DESCRIPTORS;

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTORS).expect("the build has made the descriptors")
});

/// The gateway's paths with the gRPC methods, from etcd's proto files.
const CALLS: &[(&str, &[(&str, &str)])] = &[
    (
        "etcdserverpb.KV",
        &[
            ("kv/range", "Range"),
            ("kv/put", "Put"),
            ("kv/deleterange", "DeleteRange"),
            ("kv/txn", "Txn"),
            ("kv/compaction", "Compact"),
        ],
    ),
    ("etcdserverpb.Watch", &[("watch", "Watch")]),
    (
        "etcdserverpb.Lease",
        &[
            ("lease/grant", "LeaseGrant"),
            ("lease/revoke", "LeaseRevoke"),
            ("kv/lease/revoke", "LeaseRevoke"),
            ("lease/keepalive", "LeaseKeepAlive"),
            ("lease/timetolive", "LeaseTimeToLive"),
            ("kv/lease/timetolive", "LeaseTimeToLive"),
            ("lease/leases", "LeaseLeases"),
            ("kv/lease/leases", "LeaseLeases"),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("cluster/member/add", "MemberAdd"),
            ("cluster/member/remove", "MemberRemove"),
            ("cluster/member/update", "MemberUpdate"),
            ("cluster/member/list", "MemberList"),
            ("cluster/member/promote", "MemberPromote"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("maintenance/alarm", "Alarm"),
            ("maintenance/status", "Status"),
            ("maintenance/defragment", "Defragment"),
            ("maintenance/hash", "Hash"),
            ("maintenance/hashkv", "HashKV"),
            ("maintenance/snapshot", "Snapshot"),
            ("maintenance/transfer-leadership", "MoveLeader"),
            ("maintenance/downgrade", "Downgrade"),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("auth/enable", "AuthEnable"),
            ("auth/disable", "AuthDisable"),
            ("auth/status", "AuthStatus"),
            ("auth/authenticate", "Authenticate"),
            ("auth/user/add", "UserAdd"),
            ("auth/user/get", "UserGet"),
            ("auth/user/list", "UserList"),
            ("auth/user/delete", "UserDelete"),
            ("auth/user/changepw", "UserChangePassword"),
            ("auth/user/grant", "UserGrantRole"),
            ("auth/user/revoke", "UserRevokeRole"),
            ("auth/role/add", "RoleAdd"),
            ("auth/role/get", "RoleGet"),
            ("auth/role/list", "RoleList"),
            ("auth/role/delete", "RoleDelete"),
            ("auth/role/grant", "RoleGrantPermission"),
            ("auth/role/revoke", "RoleRevokePermission"),
        ],
    ),
    ("v3lockpb.Lock", &[("lock/lock", "Lock"), ("lock/unlock", "Unlock")]),
    (
        "v3electionpb.Election",
        &[
            ("election/campaign", "Campaign"),
            ("election/proclaim", "Proclaim"),
            ("election/leader", "Leader"),
            ("election/observe", "Observe"),
            ("election/resign", "Resign"),
        ],
    ),
];

/// A gRPC method.
pub(super) struct Call(MethodDescriptor);

impl Call {
    /// The method for a path of the gateway.
    pub(super) fn from_path(path: &str) -> Option<Call> {
        let path = path.strip_prefix(super::PREFIX)?;
        let found = CALLS.iter().find_map(|(service, calls)| {
            calls.iter().find(|(own, _)| *own == path).map(|(_, name)| (service, name))
        });
        let (service, name) = found?;
        let service = POOL.get_service_by_name(service)?;
        service.methods().find(|method| method.name() == *name).map(Call)
    }

    /// Its path in gRPC.
    pub(super) fn path(&self) -> PathAndQuery {
        let path = format!("/{}/{}", self.0.parent_service().full_name(), self.0.name());
        path.parse().expect("names of services are paths")
    }

    /// The type of the request.
    pub(super) fn input(&self) -> MessageDescriptor {
        self.0.input()
    }

    /// The type of the response.
    pub(super) fn output(&self) -> MessageDescriptor {
        self.0.output()
    }

    /// Whether it has a stream of responses.
    pub(super) fn is_stream(&self) -> bool {
        self.0.is_server_streaming()
    }
}

/// Encodes a JSON message; unknown fields are ignored.
pub(super) fn message(kind: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    if text.trim_ascii().is_empty() {
        return Ok(Bytes::new());
    }
    let mut reader = serde_json::Deserializer::from_slice(text);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    DynamicMessage::deserialize_with_options(kind.clone(), &mut reader, &options)
        .map(|message| message.encode_to_vec().into())
        .map_err(|error| Status::invalid_argument(error.to_string()))
}

/// An encoded message as JSON.
pub(super) fn text(kind: &MessageDescriptor, message: Bytes) -> Result<Bytes, Status> {
    let failed = |error: &dyn std::fmt::Display| Status::internal(error.to_string());
    let message = DynamicMessage::decode(kind.clone(), message).map_err(|error| failed(&error))?;
    let mut text = Vec::new();
    let mut writer = serde_json::Serializer::new(&mut text);
    let options = SerializeOptions::new().use_proto_field_name(true);
    message.serialize_with_options(&mut writer, &options).map_err(|error| failed(&error))?;
    Ok(text.into())
}

/// The body of an error response.
pub(super) fn error(status: &Status) -> Bytes {
    let (why, code) = (status.message(), i32::from(status.code()));
    json!({"error": why, "message": why, "code": code}).to_string().into()
}

/// A message of a stream, as one line.
pub(super) fn result_line(text: &[u8]) -> Bytes {
    [b"{\"result\":", text, b"}\n"].concat().into()
}

/// The last line of a stream that failed.
pub(super) fn error_line(status: &Status, http: StatusCode) -> Bytes {
    let error = json!({
        "grpc_code": i32::from(status.code()),
        "http_code": http.as_u16(),
        "message": status.message(),
        "http_status": http.canonical_reason().unwrap_or_default(),
    });
    format!("{}\n", json!({"error": error})).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_grpc_method_has_a_gateway_path() {
        let mut found = BTreeSet::new();
        for (service, calls) in CALLS {
            for (path, name) in *calls {
                let call =
                    Call::from_path(&format!("/v3/{path}")).unwrap_or_else(|| panic!("{path}"));
                assert_eq!(call.path(), format!("/{service}/{name}").as_str());
                found.insert(call.0.full_name().to_owned());
            }
        }
        let all = POOL.services().flat_map(|service| {
            service.methods().map(|method| method.full_name().to_owned()).collect::<Vec<_>>()
        });
        assert_eq!(found, all.collect());
        assert!(Call::from_path("/v3/nothing").is_none());
        assert!(Call::from_path("/v3/kv/range/").is_none());
    }

    #[test]
    fn json_round_trips_in_etcds_form() {
        let put = Call::from_path("/v3/kv/txn").unwrap();
        for text in [
            r#"{"compare":[{"target":"MOD","key":"Zm9v","mod_revision":"5"}],"success":[{"request_put":{"key":"Zm9v","value":"eA==","lease":"-7"}}]}"#,
            r#"{"compare":[{"result":"NOT_EQUAL","key":"Zm9v","version":"0"}]}"#,
        ] {
            let encoded = message(&put.input(), text.as_bytes()).unwrap();
            assert_eq!(super::text(&put.input(), encoded).unwrap(), text);
        }
        // Field names and numbers are accepted in either form.
        let range = Call::from_path("/v3/kv/range").unwrap().input();
        let either = [
            r#"{"key":"Zm9v","sort_order":"DESCEND","limit":"5","range_end":"AA==","new":1}"#,
            r#"{"key":"Zm9v","sortOrder":2,"limit":5,"rangeEnd":"AA=="}"#,
        ];
        let [one, other] = either.map(|text| message(&range, text.as_bytes()).unwrap());
        assert_eq!(one, other);
        for text in ["{", r#"{"key":"!!"}"#, r#"{"key":5}"#, "[]", r#"{"limit":"many"}"#] {
            let refused = message(&range, text.as_bytes()).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{text}");
        }
    }

    #[test]
    fn error_body_equals_etcds() {
        let status = Status::not_found("etcdserver: requested lease not found");
        let expected = r#"{"error":"etcdserver: requested lease not found","message":"etcdserver: requested lease not found","code":5}"#;
        assert_eq!(error(&status), expected);
    }
}
