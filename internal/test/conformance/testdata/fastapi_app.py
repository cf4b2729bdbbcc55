"""A web application on the client for asyncio. ../web_test.go describes its routes."""

from fastapi import FastAPI
from fastapi.responses import PlainTextResponse, StreamingResponse

import rondodb
from environment import NODES, SETTINGS

app = FastAPI()
db = rondodb.AsyncClient(NODES, **SETTINGS)


@app.post("/count/{key}", response_class=PlainTextResponse)
async def count(key: str):
    written = await db.patch("linearizable", key, {"n": {"$add": 1}}, once=True)
    return written.receipt.coordinator


@app.get("/events/{key}/{viewer}")
async def events(key: str, viewer: str):
    async def stream():
        async with db.lock("linearizable", f"{key}/{viewer}", ttl=600):
            async for entry in db.watch("siblings", key):
                yield f"data: {entry.values[0]}\n\n"

    return StreamingResponse(stream(), media_type="text/event-stream")
