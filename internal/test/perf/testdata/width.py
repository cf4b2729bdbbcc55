"""Does the jobs of TestWidth with the Python client, or with http.client. Usage: width.py URL"""

import functools
import http.client
import json
import sys
from collections.abc import Iterable
from typing import Any, NoReturn
from urllib.parse import quote, urlsplit

import rondodb

Document = dict[str, Any]
PAGE = 1000

db = rondodb.Client(sys.argv[1])
connection = http.client.HTTPConnection(urlsplit(sys.argv[1]).netloc)


@functools.cache
def records_in(file: str) -> list[Document]:
    with open(file, encoding="utf-8") as lines:
        return [json.loads(line) for line in lines]


def count_values(entries: Iterable[rondodb.Entry]) -> int:
    return sum(entry.value is not None for entry in entries)


def fail(reason: object) -> NoReturn:
    raise RuntimeError(reason)


def client(job: Document) -> int:
    bucket = job["bucket"]
    count = 0
    match job["operation"]:
        case "get":
            return count_values([db.get(bucket, job["keys"][0])])
        case "batch":
            return count_values(db.get_all(bucket, job["keys"]))
        case "range":
            return count_values(db.group(bucket, "g0/"))
        case "index":
            return count_values(db.find(bucket, "tag", "t0"))
        case "listing" | "filter" | "export":
            where = json.loads(job["where"] or "null")
            page = db.list_page(bucket, limit=PAGE, where=where)
            while page.cursor:
                count += count_values(page.entries)
                page = db.list_page(bucket, limit=PAGE, where=where, cursor=page.cursor)
            return count + count_values(page.entries)
        case "count":
            return db.count(bucket)
        case "watch":
            for changed in db.changes(bucket, since=job["token"], on_reset=fail, on_error=fail):
                count += count_values(changed.changes)
                if not changed.more:
                    break
        case "put":
            db.put(bucket, job["keys"][0], records_in(job["file"])[0]["value"])
            return 1
        case "import":
            records = records_in(job["file"])
            for start in range(0, len(records), PAGE):
                puts = [rondodb.Put(r["key"], r["value"]) for r in records[start : start + PAGE]]
                count += sum(isinstance(r, rondodb.WriteResult) for r in db.batch(bucket, puts))
    return count


def records_of(document: Document) -> int:
    """Return the number of records that a response or a line has, or reports."""
    parts = document.get("keys") or document.get("results") or ()
    reported: int = document.get("count") or document.get("imported") or 0
    held = len(document.get("values", ())) + ("value" in document)
    return reported + held + sum(len(part["values"]) for part in parts)


def request_body(job: Document) -> bytes | None:
    match job["operation"]:
        case "batch":
            return json.dumps([{"get": key} for key in job["keys"]]).encode()
        case "put":
            return json.dumps(records_in(job["file"])[0]["value"]).encode()
        case "import":
            return "\n".join(map(json.dumps, records_in(job["file"]))).encode()
    return None


def bare(job: Document) -> int:
    operation = job["operation"]
    headers = {"Content-Type": "application/json"} if operation == "put" else {}
    count = int(operation == "put")
    path = job["path"]
    while True:
        connection.request(job["method"], path, request_body(job), headers)
        response = connection.getresponse()
        body = response.read()
        if response.status != 200:
            fail(body)
        for text in body.splitlines() if operation in ("watch", "export") else [body]:
            last = json.loads(text)
            count += records_of(last)
        if "cursor" in last:
            path = f"{job['path']}&cursor={quote(last['cursor'])}"
        elif last.get("more"):
            path = f"/v1/watch/{job['bucket']}?wait=1ms&since={quote(last['resume_token'])}"
        else:
            return count


with db:
    for line in sys.stdin:
        order = json.loads(line)
        side = client if order["side"] == "client" else bare
        print(sum(side(order["job"]) for _ in range(order["times"])), flush=True)
