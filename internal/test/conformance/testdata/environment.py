"""How the programs in this directory reach the suite's cluster."""

import os

NODES = os.environ["RONDO_NODE"].split(",")
SETTINGS = {
    "ca_file": os.environ["RONDO_CA"],
    "password": os.environ["RONDO_PASSWORD"],
    "timeout": 60,  # the machine may be very busy
}
