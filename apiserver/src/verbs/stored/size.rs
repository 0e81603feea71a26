//! The limit on the size of stored objects, regardless of the verb that wrote them.

use kontiki_api::{Status, meta};
use kontiki_json::Value;
use kontiki_resources::protobuf;

use crate::{
    cache::ObjectRef,
    server_state::ServerState,
    writer::{ManagedFieldsMode, Writer},
};

/// The default of etcd's `--max-request-bytes`.
const BYTES_MAX: usize = 1536 << 10;
/// An object that is above the limit already may still change as long as a request can hold it.
const OVERSIZED_BYTES_MAX: usize = 3 << 20;
/// What a write may add to an object of any size that is being deleted.
const DELETION_BYTES_MAX: usize = 4 << 10;

/// Encodes an object for the store, unless it is too large. As upstream does, a write other than an
/// apply drops `managedFields` before it gives up.
pub(super) async fn seal(
    state: &ServerState,
    writer: &Writer,
    target: ObjectRef<'_>,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<Vec<u8>, Status> {
    let resource = target.resource;
    // Upstream stores built-in kinds as protobuf, which needs neither base64 nor escapes.
    let size = |object: &Value, sealed: &[u8]| {
        let encoded = resource.row.schema.is_none().then(|| protobuf::encode::from_json(object));
        encoded.and_then(Result::ok).map_or(sealed.len(), |encoded| encoded.len())
    };
    loop {
        let sealed = state.converters.seal(resource, new, &writer.seat).await?;
        if sealed.len() <= BYTES_MAX {
            return Ok(sealed);
        }
        let old_bytes = match old {
            Some(old) => size(old, &state.converters.seal(resource, old, &writer.seat).await?),
            None => 0,
        };
        let bytes = size(new, &sealed);
        let limit = limit(old_bytes, meta::is_deleting(new));
        if bytes <= limit {
            return Ok(sealed);
        }
        if writer.managed_fields != ManagedFieldsMode::Update
            || meta::metadata_mut(new).shift_remove("managedFields").is_none()
        {
            // Some controllers recognise etcd's words, and then shorten their object.
            return Err(Status::request_entity_too_large(&format!(
                "etcdserver: request is too large: the object would have {bytes} bytes, and the \
                 limit is {limit}"
            )));
        }
    }
}

fn limit(old_bytes: usize, is_deleting: bool) -> usize {
    let general = if old_bytes > BYTES_MAX { OVERSIZED_BYTES_MAX } else { BYTES_MAX };
    general.max(old_bytes + if is_deleting { DELETION_BYTES_MAX } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_of_any_size_can_shrink_and_be_deleted() {
        for (old_kib, is_deleting, limit_kib) in [
            (0, false, 1536),
            (1536, false, 1536),
            (1536, true, 1540),
            (1537, false, 3072),
            (9000, false, 9000),
            (9000, true, 9004),
        ] {
            assert_eq!(limit(old_kib << 10, is_deleting), limit_kib << 10, "{old_kib} KiB");
        }
    }
}
