"""The earlier versions of keys, and undo."""

import uuid
from collections.abc import AsyncGenerator
from datetime import UTC, datetime
from itertools import count
from typing import Literal

from ._errors import InvalidArgumentError, OutcomeUnknownError, RondoError
from ._failover import Cluster
from ._model import Moment, PastVersion
from ._wire import Document, Request, decode_entry


def encode_time(moment: Moment, end: Literal["first", "last"] = "last") -> str:
    """A datetime stands for a whole microsecond, so that it includes the write that it is from."""
    if isinstance(moment, PastVersion):
        return moment._exact_modified
    if isinstance(moment, str):
        return moment
    if not isinstance(moment, datetime) or moment.utcoffset() is None:
        raise InvalidArgumentError(f"the time is {moment!r}: use a datetime with a time zone")
    nanoseconds = "999" if end == "last" else "000"
    return f"{moment.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}{nanoseconds}Z"


async def past_versions(
    cluster: Cluster, bucket: str, key: str, request: Request
) -> AsyncGenerator[list[PastVersion], None]:
    """Yield all pages of a key's history."""
    while True:
        page = (await cluster.send(request, cluster.new_call())).document
        yield [
            PastVersion(
                **vars(decode_entry(bucket, key, found)),
                modified=datetime.fromisoformat(found["modified"]),
                deleted=found.get("deleted", False),
                expired=found.get("expired", False),
                _exact_modified=found["modified"],
            )
            for found in page["versions"]
        ]
        if not page.get("cursor"):
            return
        request.query["cursor"] = page["cursor"]


async def run_job(cluster: Cluster, start: Request) -> Document:
    """Start a job at most once, and return it when it has succeeded."""
    start.headers["Idempotency-Key"] = uuid.uuid4().hex
    try:
        job = (await cluster.send(start, cluster.new_call())).document
    except RondoError as error:
        if error.code != "job_failed":
            raise
        job = error.problem["job"]

    poll = Request("GET", f"/v1/jobs/{job['id']}", {}, read_only=True, omit_timeout=True)
    tries = count()
    while job["state"] in ("running", "cancelling"):
        await cluster.back_off(next(tries), None)
        try:
            job = (await cluster.send(poll, cluster.new_call())).document
        except RondoError as error:
            raise _incomplete(job, f"may still be running: {error}") from error
    if job["state"] != "succeeded":
        raise _incomplete(job, f"did not succeed: {job.get('error')}")
    return job


def _incomplete(job: Document, what: str) -> RondoError:
    return OutcomeUnknownError(f"job {job['id']} {what}", {"code": "incomplete", "job": job})
