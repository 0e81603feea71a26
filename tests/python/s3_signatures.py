"""Signs the requests that s3_server.py has logged again with botocore, the library of AWS.

    s3_signatures.py LOG KEY_ID SECRET REGION

It prints the kinds of requests in the log, and fails at a signature that differs. Botocore encodes
the key and the query by itself, and chooses the headers to sign.
"""

import json
import pathlib
import sys
from urllib.parse import parse_qsl, unquote

from botocore.auth import S3SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from botocore.credentials import Credentials  # type: ignore[import-untyped]
from botocore.utils import percent_encode  # type: ignore[import-untyped]

# Botocore takes the host from the URL, and adds the length after it has signed.
ADDED_LATER = {"authorization", "content-length", "host"}


def authorization(
    signer: S3SigV4Auth, method: str, path: str, query: dict[str, str], headers: dict[str, str]
) -> str:
    """Returns the header that botocore would send at the time of the request."""
    url = f"https://{headers['host']}{percent_encode(unquote(path), safe='/~')}"
    given = {name: value for name, value in headers.items() if name not in ADDED_LATER}
    request = AWSRequest(method=method, url=url, params=query, headers=given)
    request.context["timestamp"] = headers["x-amz-date"]
    text = signer.string_to_sign(request, signer.canonical_request(request))
    names = signer.signed_headers(signer.headers_to_sign(request))
    return (
        f"AWS4-HMAC-SHA256 Credential={signer.scope(request)}, SignedHeaders={names}, "
        f"Signature={signer.signature(text, request)}"
    )


def main() -> None:
    log, key_id, secret, region = sys.argv[1:]
    signer = S3SigV4Auth(Credentials(key_id, secret), "s3", region)
    kinds = set()
    for line in pathlib.Path(log).read_text().splitlines():
        method, target, headers = json.loads(line)
        path, _, encoded = target.partition("?")
        query = dict(parse_qsl(encoded, keep_blank_values=True))
        expected = authorization(signer, method, path, query, headers)
        if headers["authorization"] != expected:
            sys.exit(f"{line}\nbotocore has: {expected}")
        kinds.add(" ".join([method, *sorted(query), *(headers.keys() & {"range"})]))
    print("\n".join(sorted(kinds)))


if __name__ == "__main__":
    main()
