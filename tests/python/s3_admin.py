"""Prepares and inspects the bucket "bucket" of a real S3 server with botocore.

    s3_admin.py ENDPOINT CA_FILE KEY_ID SECRET REGION VERB [ARGUMENT...]

    create [locked]     creates the bucket, with Object Lock and a default retention if locked
    fill PREFIX COUNT   writes that many small objects
    interrupt KEY       begins an upload and leaves it
    keys                prints the keys of all objects
    uploads KEY         prints the ids of the key's incomplete uploads
"""

import base64
import hashlib
import sys

import botocore.session  # type: ignore[import-untyped]
from botocore.client import BaseClient  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]

BUCKET = "bucket"
BODY = b"x"
BODY_MD5 = base64.b64encode(hashlib.md5(BODY).digest()).decode()


def perform(client: BaseClient, words: list[str]) -> None:
    match words:
        case ["create"]:
            client.create_bucket(Bucket=BUCKET)
        case ["create", "locked"]:
            client.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
            rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
            lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
            client.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration=lock)
        case ["fill", prefix, count]:
            for number in range(int(count)):
                key = f"{prefix}{number}"
                client.put_object(Bucket=BUCKET, Key=key, Body=BODY, ContentMD5=BODY_MD5)
        case ["interrupt", key]:
            client.create_multipart_upload(Bucket=BUCKET, Key=key)
        case ["keys"]:
            for page in client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET):
                for entry in page.get("Contents", []):
                    print(entry["Key"])
        case ["uploads", key]:
            listed = client.list_multipart_uploads(Bucket=BUCKET, Prefix=key)
            for entry in listed.get("Uploads", []):
                print(entry["UploadId"])
        case _:
            sys.exit(__doc__)


def main() -> None:
    endpoint, ca_file, key_id, secret, region, *words = sys.argv[1:]
    config = Config(
        proxies={},
        request_checksum_calculation="when_required",
        s3={"addressing_style": "path"},
    )
    client = botocore.session.get_session().create_client(
        "s3",
        endpoint_url=endpoint,
        verify=ca_file,
        aws_access_key_id=key_id,
        aws_secret_access_key=secret,
        region_name=region,
        config=config,
    )
    perform(client, words)


if __name__ == "__main__":
    main()
