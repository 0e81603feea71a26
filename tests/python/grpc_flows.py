"""What programs do with a client that is generated from the published proto.

    grpc_flows.py PKI AUDIT_LOG OUTPUT FIRST FIRST_PID SECOND

FIRST and SECOND are HOST:PORT of two servers; the first schedules backups and knows the token
"ann-token", the second is a learner. A backup is written to OUTPUT, and the first server is stopped
at the end. The first thing that is not as it should be ends the script with a traceback.
"""

import faulthandler
import importlib
import json
import os
import pathlib
import signal
import sys
import tempfile
import time

import grpc
from grpc import StatusCode as Code
from grpc_tools import protoc

SOON = 60
faulthandler.dump_traceback_later(5 * SOON, exit=True)
PKI, AUDIT_LOG, OUTPUT, FIRST, FIRST_PID, SECOND = sys.argv[1:]

# Messages with the field numbers of gRPC's health and reflection, and of google.rpc.Status.
STANDARD = """
syntax = "proto3";
message Error { int32 code = 1; string message = 2; repeated Detail details = 3; }
message Detail { string type_url = 1; bytes value = 2; }
message Named { string name = 1; }
message Health { int32 status = 1; }
message Question { oneof kind { string symbol = 4; string list = 7; } }
message Answer { Files files = 4; Services services = 6; }
message Files { repeated bytes files = 1; }
message Services { repeated Named services = 1; }
"""


def generate():
    published = pathlib.Path(__file__).resolve().parents[2] / "apiserver/grpc/proto"
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "standard.proto").write_text(STANDARD)
        options = [f"-I{published}", f"-I{folder}", f"--python_out={folder}"]
        files = ["kontiki/v1/kontiki.proto", "standard.proto"]
        assert protoc.main(["protoc", *options, f"--grpc_python_out={folder}", *files]) == 0
        sys.path.insert(0, folder)
        names = ["kontiki.v1.kontiki_pb2", "kontiki.v1.kontiki_pb2_grpc", "standard_pb2"]
        return [importlib.import_module(name) for name in names]


pb, stubs, standard = generate()


def connect(server, certificate=False, token=None):
    def read(name):
        return pathlib.Path(PKI, name).read_bytes()

    identity = [read("admin.key"), read("admin.crt")] if certificate else []
    credentials = grpc.ssl_channel_credentials(read("ca.crt"), *identity)
    if token:
        bearer = grpc.access_token_call_credentials(token)
        credentials = grpc.composite_channel_credentials(credentials, bearer)
    return grpc.secure_channel(server, credentials, [("grpc.enable_http_proxy", 0)])


admin, anonymous = connect(FIRST, certificate=True), connect(FIRST)
ann = connect(FIRST, token="ann-token")
objects, cluster = stubs.ObjectsStub(admin), stubs.ClusterStub(admin)


def resource(api_version, plural):
    group, _, version = api_version.rpartition("/")
    return pb.Resource(group=group, version=version, resource=plural)


MAPS = {"resource": resource("v1", "configmaps"), "namespace": "shop"}
RBAC = "rbac.authorization.k8s.io/v1"


def until(what, look):
    deadline = time.monotonic() + SOON
    while True:
        try:
            if found := look():
                return found
        except grpc.RpcError as error:
            found = error
        assert time.monotonic() < deadline, (what, found)
        time.sleep(0.05)


def refused(code, text, call):
    """Kubernetes' Status of a call that must fail, if it has one."""
    try:
        call()
    except grpc.RpcError as error:
        assert error.code() == code and text in error.details(), error
        encoded = dict(error.trailing_metadata()).get("grpc-status-details-bin")
        if encoded is None:
            return None
        whole = standard.Error.FromString(encoded)
        assert (whole.code, whole.message) == (code.value[0], error.details()), whole
        assert whole.details[0].type_url == "type.googleapis.com/kontiki.v1.Status"
        return pb.Status.FromString(whole.details[0].value)
    raise AssertionError(f"expected {code}: {text}")


def request(api_version, kind, plural, name, namespace="shop", labels=None, **fields):
    body = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
    if labels:
        body["metadata"]["labels"] = labels
    return pb.ApplyRequest(
        resource=resource(api_version, plural),
        namespace=namespace,
        name=name,
        object=json.dumps(body).encode(),
        field_manager="test",
    )


def config_map(name, data=None, labels=None, **options):
    made = request("v1", "ConfigMap", "configmaps", name, labels=labels, data=data or {})
    made.MergeFrom(pb.ApplyRequest(**options))
    return made


def apply(made):
    return json.loads(objects.Apply(made).object)


def get(name, stub=objects, **call):
    return json.loads(stub.Get(pb.GetRequest(**MAPS, name=name), **call).object)


def names(messages):
    return [json.loads(one)["metadata"]["name"] for part in messages for one in part.objects]


def applies_and_deletes():
    apply(request("v1", "Namespace", "namespaces", "shop", namespace=""))
    made = apply(config_map("a", {"k": 'ü "}\\'}))
    assert get("a") == made and made["data"] == {"k": 'ü "}\\'}, made
    other = {"data": {"k": "2"}, "field_manager": "other"}
    status = refused(Code.ABORTED, 'conflict with "test"', lambda: apply(config_map("a", **other)))
    assert (status.code, status.reason, status.causes[0].field) == (409, "Conflict", ".data.k")
    assert apply(config_map("a", **other, force=True, dry_run=True))["data"] == {"k": "2"}
    assert get("a") == made
    assert apply(config_map("a", **other, force=True))["data"] == get("a")["data"] == {"k": "2"}

    twice = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b}\ndata: {k: x, k: z}\n"
    warnings = objects.Apply(config_map("b", object=twice)).warnings
    assert len(warnings) == 1 and '"k"' in warnings[0], warnings
    strict = config_map("b", object=twice, field_validation="Strict")
    refused(Code.INVALID_ARGUMENT, "strict decoding", lambda: apply(strict))
    invalid = config_map("c", {f"no key {n}": "" for n in range(200)})
    status = refused(Code.INVALID_ARGUMENT, 'ConfigMap "c" is invalid', lambda: apply(invalid))
    assert status.causes and len(status.causes) + status.omitted == 200, status

    def delete(name, **options):
        return objects.Delete(pb.DeleteRequest(**MAPS, name=name, **options))

    refused(Code.ABORTED, "UID", lambda: delete("a", uid="another"))
    refused(Code.ABORTED, "ResourceVersion", lambda: delete("a", resource_version="1"))
    refused(Code.INVALID_ARGUMENT, "name may not be empty", lambda: delete(""))
    refused(Code.INVALID_ARGUMENT, "may not contain", lambda: get("../secrets/a"))
    refused(Code.NOT_FOUND, '"a?watch=1" not found', lambda: get("a?watch=1"))
    delete("a", dry_run=True)
    assert json.loads(delete("a", uid=made["metadata"]["uid"]).object)["status"] == "Success"
    status = refused(Code.NOT_FOUND, 'configmaps "a" not found', lambda: get("a"))
    assert (status.reason, status.kind, status.name) == ("NotFound", "configmaps", "a"), status
    orphaning = json.loads(delete("b", propagation_policy="Orphan").object)
    assert orphaning["metadata"]["finalizers"] == ["orphan"], orphaning


def lists():
    # Together they exceed the 4 MiB that clients accept in one message.
    large = [f"large-{n}" for n in range(5)]
    for name in large:
        apply(config_map(name, {"k": "x" * 1_000_000}, {"size": "large"}))

    def page(**options):
        return list(objects.List(pb.ListRequest(**MAPS, **options)))

    selector = {"label_selector": "size in (large)"}
    assert names(page(**selector)) == large
    assert names(page(field_selector="metadata.name=large-3")) == ["large-3"]
    first = page(**selector, limit=3)
    objects.Delete(pb.DeleteRequest(**MAPS, name="large-4"))
    second = page(**selector, limit=3, continue_token=first[-1].metadata.continue_token)
    assert (names(first), names(second)) == (large[:3], large[3:])
    assert not second[-1].metadata.continue_token
    refused(Code.INVALID_ARGUMENT, "", lambda: page(label_selector="in in ("))
    huge = config_map("huge", {"k": "x" * 3_500_000})
    refused(Code.RESOURCE_EXHAUSTED, "the limit is", lambda: apply(huge))


def watches():
    def watch(timeout=SOON, **options):
        asked = pb.WatchRequest(**MAPS, label_selector="watched", **options)
        return objects.Watch(asked, timeout=timeout)

    def read(events):
        event = next(events)
        return pb.WatchEvent.Type.Name(event.type), json.loads(event.object)

    first = apply(config_map("w", {"k": "1"}, {"watched": "yes"}))
    events = watch(send_initial_events=True)
    assert read(events) == ("ADDED", first)
    kind, mark = read(events)
    assert kind == "BOOKMARK" and "k8s.io/initial-events-end" in mark["metadata"]["annotations"]
    second = apply(config_map("w", {"k": "2"}, {"watched": "yes"}))
    assert read(events) == ("MODIFIED", second)
    events.cancel()

    objects.Delete(pb.DeleteRequest(**MAPS, name="w"))
    version = second["metadata"]["resourceVersion"]
    resumed = watch(resource_version=version, allow_bookmarks=True, timeout_seconds=3)
    assert [event.type for event in resumed][:2] == [pb.WatchEvent.DELETED, pb.WatchEvent.BOOKMARK]
    refused(Code.DEADLINE_EXCEEDED, "", lambda: list(watch(timeout=0.2)))


def custom_resources():
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True, "deprecated": True}
    version |= {"schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}
    spec = {"group": "example.com", "scope": "Namespaced", "versions": [version]}
    spec["names"] = {"plural": "boats", "kind": "Boat"}
    kind = ("apiextensions.k8s.io/v1", "CustomResourceDefinition", "customresourcedefinitions")
    until("a definition", lambda: apply(request(*kind, "boats.example.com", "", spec=spec)))
    boat = ("example.com/v1", "Boat", "boats", "raft")
    until("a boat", lambda: apply(request(*boat, spec={"logs": 9})))
    status = request(*boat, status={"afloat": True})
    status.subresource = "status"
    made = apply(status)
    assert (made["spec"], made["status"]) == ({"logs": 9}, {"afloat": True}), made
    boats = resource("example.com/v1", "boats")
    [listed] = objects.List(pb.ListRequest(resource=boats))
    assert names([listed]) == ["raft"] and "deprecated" in listed.warnings[0], listed
    # The kind's window of events begins with its definition.
    old = pb.WatchRequest(resource=boats, resource_version="1")
    status = refused(Code.OUT_OF_RANGE, "too old", lambda: list(objects.Watch(old, timeout=SOON)))
    assert status.reason == "Expired", status


def access():
    hers, unknown = stubs.ObjectsStub(ann), stubs.ObjectsStub(connect(FIRST, token="wrong"))
    refused(Code.UNAUTHENTICATED, "Unauthorized", lambda: get("large-0", unknown))
    without = stubs.ObjectsStub(anonymous)
    refused(Code.PERMISSION_DENIED, 'User "system:anonymous"', lambda: get("large-0", without))
    refused(Code.PERMISSION_DENIED, 'User "ann" cannot get', lambda: get("large-0", hers))
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}
    apply(request(RBAC, "Role", "roles", "reader", rules=[rule]))
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"}
    binding = {"roleRef": role, "subjects": [{"kind": "User", "name": "ann"}]}
    apply(request(RBAC, "RoleBinding", "rolebindings", "reader", **binding))
    until("her permission", lambda: get("large-0", hers))
    refused(Code.PERMISSION_DENIED, "cannot patch", lambda: hers.Apply(config_map("hers")))
    listing = pb.ListRequest(**MAPS)
    refused(Code.PERMISSION_DENIED, "cannot list", lambda: list(hers.List(listing)))
    as_bob = [("impersonate-user", "bob")]
    refused(Code.PERMISSION_DENIED, 'User "bob"', lambda: get("large-0", metadata=as_bob))
    refused(Code.PERMISSION_DENIED, "impersonate", lambda: get("large-0", hers, metadata=as_bob))
    theirs = stubs.ClusterStub(ann)
    for call in [
        lambda: theirs.ListMembers(pb.ListMembersRequest()),
        lambda: theirs.MoveLeader(pb.MoveLeaderRequest()),
        lambda: theirs.ListBackups(pb.ListBackupsRequest()),
        lambda: list(theirs.SaveBackup(pb.SaveBackupRequest())),
    ]:
        refused(Code.PERMISSION_DENIED, 'user "ann"', call)

    _, call = hers.Get.with_call(pb.GetRequest(**MAPS, name="large-0"))
    returned = dict(call.initial_metadata())
    assert returned["x-kubernetes-pf-flowschema-uid"], returned

    def audited():
        lines = pathlib.Path(AUDIT_LOG).read_text().splitlines(keepends=True)
        return [json.loads(l) for l in lines if returned["audit-id"] in l and l.endswith("\n")]

    event = until("an audit event", audited)[0]
    assert (event["user"]["username"], event["verb"]) == ("ann", "get"), event
    assert (event["objectRef"]["name"], event["sourceIPs"]) == ("large-0", ["127.0.0.1"]), event
    assert event["userAgent"].startswith("grpc-python"), event


def admission():
    labels = {"pod-security.kubernetes.io/enforce": "baseline"}
    apply(request("v1", "Namespace", "namespaces", "shop", "", labels))
    apply(request("v1", "ServiceAccount", "serviceaccounts", "default"))
    spec = {"hostPID": True, "containers": [{"name": "c", "image": "example.invalid/c"}]}
    pod = request("v1", "Pod", "pods", "p", spec=spec)
    refused(Code.PERMISSION_DENIED, "violates PodSecurity", lambda: apply(pod))


def health_call(kind, method):
    path = f"/grpc.health.v1.Health/{method}"
    return kind(path, standard.Named.SerializeToString, standard.Health.FromString)


def health_and_reflection():
    check = health_call(anonymous.unary_unary, "Check")
    assert [check(standard.Named(name=n)).status for n in ["", "kontiki.v1.Objects"]] == [1, 1]
    refused(Code.NOT_FOUND, "unknown service", lambda: check(standard.Named(name="other")))
    health = cluster.GetHealth(pb.GetHealthRequest())
    assert health.ready and pb.HealthCheck(name="etcd", passed=True) in health.checks, health
    refused(Code.UNIMPLEMENTED, "", lambda: admin.unary_unary("/kontiki.v1.Other/Get")(b""))

    def reflect(channel, version):
        path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
        codec = [standard.Question.SerializeToString, standard.Answer.FromString]
        questions = [standard.Question(list=""), standard.Question(symbol="kontiki.v1.Objects.Get")]
        return list(channel.stream_stream(path, *codec)(iter(questions), timeout=SOON))

    for version in ["v1", "v1alpha"]:
        listed, described = reflect(ann, version)
        services = {service.name for service in listed.services.services}
        assert {"kontiki.v1.Objects", "kontiki.v1.Cluster", "grpc.health.v1.Health"} < services
        assert b"kontiki/v1/kontiki.proto" in described.files.files[0]
    refused(Code.PERMISSION_DENIED, "system:anonymous", lambda: reflect(anonymous, "v1"))


def backups():
    def save(passphrase):
        chunks = cluster.SaveBackup(pb.SaveBackupRequest(passphrase=passphrase))
        return b"".join(chunk.data for chunk in chunks)

    refused(Code.INVALID_ARGUMENT, "fewer than 8 characters", lambda: save("short"))
    pathlib.Path(OUTPUT).write_bytes(save("correct horse"))
    until("a backup", lambda: cluster.ListBackups(pb.ListBackupsRequest()).HasField("last"))
    listed = cluster.ListBackups(pb.ListBackupsRequest())
    [backup] = listed.backups
    assert pathlib.Path(listed.destination, backup.name).stat().st_size == backup.bytes, listed
    assert (listed.last.backup, listed.last.server) == (backup, "one") and backup.time, listed


def members():
    def roles():
        listed = cluster.ListMembers(pb.ListMembersRequest()).members
        return [(member.name, member.voter, member.leader) for member in listed]

    one, two = cluster.ListMembers(pb.ListMembersRequest()).members
    assert (one.api_address, two.api_address) == (FIRST, SECOND) and one.revision, (one, two)
    assert roles() == [("one", True, True), ("two", False, False)], roles()
    until("a promotion", lambda: cluster.PromoteMember(pb.PromoteMemberRequest(id=two.id)))
    for member, expected in [(two, ("two", True, True)), (one, ("one", True, True))]:
        until("a transfer", lambda: cluster.MoveLeader(pb.MoveLeaderRequest(id=member.id)))
        until("a leader", lambda: expected in roles())
    changes = health_call(connect(SECOND).unary_stream, "Watch")(standard.Named(), timeout=SOON)
    until("a healthy server", lambda: next(changes).status == 1)
    wrong = pb.RemoveMemberRequest(id="status")
    refused(Code.INVALID_ARGUMENT, "invalid member ID", lambda: cluster.RemoveMember(wrong))
    until("a removal", lambda: cluster.RemoveMember(pb.RemoveMemberRequest(id=two.id)))
    until("one member", lambda: roles() == [("one", True, True)])
    assert next(changes).status == 2


def shutdown():
    events = objects.Watch(pb.WatchRequest(**MAPS, label_selector="none"), timeout=SOON)
    changes = health_call(anonymous.unary_stream, "Watch")(standard.Named(), timeout=SOON)
    events.initial_metadata(), next(changes)
    os.kill(int(FIRST_PID), signal.SIGTERM)
    for stream in [events, changes]:
        refused(Code.UNAVAILABLE, "the server is shutting down", lambda: list(stream))


for flow in [
    applies_and_deletes,
    lists,
    watches,
    custom_resources,
    access,
    admission,
    health_and_reflection,
    backups,
    members,
    shutdown,
]:
    flow()
print("all is well")
