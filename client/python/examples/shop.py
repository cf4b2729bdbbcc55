"""A shop whose counts stay exact while nodes fail. Usage: shop.py NODES SHOP ORDERS

The buckets "orders" and "sales" must be linearizable.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import rondodb

nodes, shop, orders = sys.argv[1:]


def buy(order: int) -> None:
    while True:
        try:
            db.update("wishes", shop, lambda wishes: sorted({order}.union(*wishes.values)))
            break
        except rondodb.OutcomeUnknownError:
            continue  # adding to a set twice does no harm
    db.put("orders", f"{shop}/{order}", {"item": "tea"}, if_absent=True)
    db.patch("sales", shop, {"sold": {"$add": 1}}, once=True)


with rondodb.Client(nodes, timeout=60) as db, ThreadPoolExecutor(4) as customers:
    list(customers.map(buy, range(int(orders))))
