//! The service `Objects`: each call as a request for a resource.

use futures::stream::BoxStream;
use http::Method;
use kontiki_json::json;
use tonic::{Request, Response, Status};

use crate::{
    http_api::{HttpApi, Reply},
    list,
    paths::Target,
    proto::{
        ApplyRequest, DeleteRequest, GetRequest, ListRequest, ListResponse, ObjectResponse,
        WatchEvent, WatchRequest, objects_server,
    },
    watch,
};

pub(crate) struct Objects(pub(crate) HttpApi);

#[tonic::async_trait]
impl objects_server::Objects for Objects {
    type ListStream = BoxStream<'static, Result<ListResponse, Status>>;
    type WatchStream = BoxStream<'static, Result<WatchEvent, Status>>;

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<ObjectResponse>, Status> {
        let get = request.into_inner();
        let target =
            Target::object(get.resource.as_ref(), &get.namespace, &get.name, &get.subresource)?
                .with("resourceVersion", &get.resource_version);
        object(self.0.get(target).await?).await
    }

    async fn list(
        &self,
        request: Request<ListRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        let list = request.into_inner();
        let target = Target::collection(list.resource.as_ref(), &list.namespace)?
            .with("labelSelector", &list.label_selector)
            .with("fieldSelector", &list.field_selector)
            .with_if(list.limit > 0, "limit", &list.limit.to_string())
            .with("continue", &list.continue_token)
            .with("resourceVersion", &list.resource_version)
            .with("resourceVersionMatch", &list.resource_version_match);
        Ok(self.0.get(target).await?.into_stream(list::messages))
    }

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let watch = request.into_inner();
        let (initial, seconds) = (watch.send_initial_events, watch.timeout_seconds);
        let target = Target::collection(watch.resource.as_ref(), &watch.namespace)?
            .with("watch", "true")
            .with("labelSelector", &watch.label_selector)
            .with("fieldSelector", &watch.field_selector)
            .with("resourceVersion", &watch.resource_version)
            .with_if(watch.allow_bookmarks || initial, "allowWatchBookmarks", "true")
            .with_if(initial, "sendInitialEvents", "true")
            .with_if(initial, "resourceVersionMatch", "NotOlderThan")
            .with_if(seconds > 0, "timeoutSeconds", &seconds.to_string());
        Ok(self.0.without_timeout().get(target).await?.into_stream(watch::events))
    }

    async fn apply(
        &self,
        request: Request<ApplyRequest>,
    ) -> Result<Response<ObjectResponse>, Status> {
        let apply = request.into_inner();
        let resource = apply.resource.as_ref();
        let target = Target::object(resource, &apply.namespace, &apply.name, &apply.subresource)?
            .with("fieldManager", &apply.field_manager)
            .with("fieldValidation", &apply.field_validation)
            .with_if(apply.force, "force", "true")
            .with_if(apply.dry_run, "dryRun", "All");
        let body = Some(("application/apply-patch+yaml", apply.object));
        object(self.0.send(Method::PATCH, target, body).await?.success().await?).await
    }

    async fn delete(
        &self,
        request: Request<DeleteRequest>,
    ) -> Result<Response<ObjectResponse>, Status> {
        let delete = request.into_inner();
        let target = Target::object(delete.resource.as_ref(), &delete.namespace, &delete.name, "")?
            .with_if(delete.dry_run, "dryRun", "All");
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let options = json!({
            "kind": "DeleteOptions",
            "apiVersion": "meta.k8s.io/v1",
            "gracePeriodSeconds": delete.grace_period_seconds,
            "propagationPolicy": given(delete.propagation_policy),
            "preconditions": {
                "uid": given(delete.uid),
                "resourceVersion": given(delete.resource_version),
            },
            // Upstream's API servers ignore the query of a deletion that has a body.
            "dryRun": delete.dry_run.then_some(["All"]),
        });
        let body = Some(("application/json", options.to_string().into()));
        object(self.0.send(Method::DELETE, target, body).await?.success().await?).await
    }
}

async fn object(mut reply: Reply) -> Result<Response<ObjectResponse>, Status> {
    let object = reply.bytes().await?;
    let warnings = std::mem::take(&mut reply.warnings);
    Ok(reply.respond(ObjectResponse { object, warnings }))
}
