//! The schemas of `metrics.k8s.io`, which `k8s_openapi` lacks.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::{
    api::resource::Quantity,
    apis::meta::v1::{ObjectMeta, Time},
};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

/// Usage of a node.
pub(super) struct NodeMetrics;
/// Usage of a pod.
pub(super) struct PodMetrics;
struct ContainerMetrics;
struct Duration;

impl JsonSchema for NodeMetrics {
    fn schema_name() -> Cow<'static, str> {
        "io.k8s.metrics.pkg.apis.metrics.v1beta1.NodeMetrics".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let usage = usage(generator);
        measured(generator, "NodeMetrics is the resource usage of a node.", "usage", &usage)
    }
}

impl JsonSchema for PodMetrics {
    fn schema_name() -> Cow<'static, str> {
        "io.k8s.metrics.pkg.apis.metrics.v1beta1.PodMetrics".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let containers = json_schema!({
            "description": "Usage of each container, measured over the same window.",
            "type": "array",
            "items": generator.subschema_for::<ContainerMetrics>(),
        });
        let description = "PodMetrics is the resource usage of a pod.";
        measured(generator, description, "containers", &containers)
    }
}

impl JsonSchema for ContainerMetrics {
    fn schema_name() -> Cow<'static, str> {
        "io.k8s.metrics.pkg.apis.metrics.v1beta1.ContainerMetrics".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "ContainerMetrics is the resource usage of a container.",
            "type": "object",
            "properties": {
                "name": {"description": "Name of the container.", "type": "string"},
                "usage": usage(generator),
            },
            "required": ["name", "usage"],
        })
    }
}

impl JsonSchema for Duration {
    fn schema_name() -> Cow<'static, str> {
        "io.k8s.apimachinery.pkg.apis.meta.v1.Duration".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": "Duration is a time span such as `15.04s`.", "type": "string"})
    }
}

/// An object with a time, a window and one more field.
fn measured(
    generator: &mut SchemaGenerator,
    description: &str,
    name: &str,
    figures: &Schema,
) -> Schema {
    json_schema!({
        "description": description,
        "type": "object",
        "properties": {
            "apiVersion": {
                "description": "APIVersion defines the versioned schema of this object.",
                "type": "string",
            },
            "kind": {
                "description": "Kind is the REST resource that this object represents.",
                "type": "string",
            },
            "metadata": generator.subschema_for::<ObjectMeta>(),
            "timestamp": generator.subschema_for::<Time>(),
            "window": generator.subschema_for::<Duration>(),
            name: figures,
        },
        "required": ["metadata", "timestamp", "window", name],
    })
}

fn usage(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "CPU in cores, and the working set of memory in bytes.",
        "type": "object",
        "additionalProperties": generator.subschema_for::<Quantity>(),
    })
}
