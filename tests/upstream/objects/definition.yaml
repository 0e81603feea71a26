# A custom resource with each way of merging, in two versions.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.compare.example.com}
spec:
  group: compare.example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: &subresources
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
    schema: &schema
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [colour]
            x-kubernetes-validations:
            - {rule: "!has(self.limit) || !has(self.replicas) || self.replicas <= self.limit"}
            properties:
              colour: {type: string, enum: [red, green]}
              replicas: {type: integer, minimum: 0, default: 1}
              limit: {type: integer, maximum: 100}
              ratio: {type: number}
              port: {x-kubernetes-int-or-string: true}
              note: {type: string, nullable: true, maxLength: 5}
              fixed:
                type: string
                x-kubernetes-validations: [{rule: self == oldSelf}]
              free: {type: object, x-kubernetes-preserve-unknown-fields: true}
              tags: {type: array, items: {type: string}, x-kubernetes-list-type: set}
              words: {type: array, items: {type: string, pattern: "^[a-z]*$"}}
              options: {type: object, additionalProperties: {type: string}}
              selector: {type: object, additionalProperties: {type: string}, x-kubernetes-map-type: atomic}
              parts:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name, side]
                items:
                  type: object
                  required: [name]
                  properties:
                    name: {type: string}
                    side: {type: string, default: a}
                    size: {type: integer, default: 2}
                    inner: {type: object, properties: {deep: {type: boolean}, name: {type: string}}}
          status:
            type: object
            properties:
              replicas: {type: integer}
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type]
                  properties: {type: {type: string}, status: {type: string}}
  - {name: v2, served: true, storage: false, subresources: *subresources, schema: *schema}
