"""A web application on the synchronous client. ../web_test.go describes its routes."""

import flask

import rondodb
from environment import NODES, SETTINGS

app = flask.Flask(__name__)
db = rondodb.Client(NODES, **SETTINGS)


@app.post("/count/<key>")
def count(key):
    return db.patch("linearizable", key, {"n": {"$add": 1}}, once=True).receipt.coordinator


@app.get("/events/<key>/<viewer>")
def events(key, viewer):
    def stream():
        with db.lock("linearizable", f"{key}/{viewer}", ttl=600):
            for entry in db.watch("siblings", key):
                yield f"data: {entry.values[0]}\n\n"

    return flask.Response(stream(), mimetype="text/event-stream")
