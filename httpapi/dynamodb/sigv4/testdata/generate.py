"""Prints requests that botocore has signed, as JSON.

To make new test vectors: python3 generate.py > botocore.json
"""

import json

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

ACCESS_KEY = "example_access_key"
SECRET_KEY = "example secret key"


def sign(name, host="localhost:7070", region="us-east-1", body="{}", headers=(), token=None):
    request = AWSRequest("POST", f"http://{host}/", data=body.encode())
    request.headers["Content-Type"] = "application/x-amz-json-1.0"
    request.headers["X-Amz-Target"] = "DynamoDB_20120810.GetItem"
    request.headers["Content-Length"] = str(len(body.encode()))
    for header, value in headers:
        request.headers[header] = value  # adds a line, even if the header exists
    SigV4Auth(Credentials(ACCESS_KEY, SECRET_KEY, token), "dynamodb", region).add_auth(request)

    lines = ["POST / HTTP/1.1", f"Host: {host}"]
    lines += [f"{header}: {value}" for header, value in request.headers.items()]
    return {"name": name, "request": "\r\n".join(lines) + "\r\n\r\n" + body}


vectors = [
    sign("typical", body='{"TableName":"music","Key":{"artist":{"S":"Björk"}}}'),
    sign("empty body", body=""),
    sign("any region", region="local"),
    sign("host without a port", host="rondo.example.com"),
    sign("IPv6", host="[::1]:7070"),
    sign("session token", token="token/with+signs="),
    sign("spaces", headers=[("Amz-Sdk-Request", "attempt=1;   max=3 \t x")]),
    sign("repeated header", headers=[("X-Tag", "b"), ("X-Tag", "a"), ("X-Empty", "")]),
    sign("long header", headers=[("X-Long", "x" * 800)]),
]
print(json.dumps(vectors, indent=1))
