"""A shop whose counts stay exact while nodes fail. Usage: shop.py NODES SHOP ORDERS

The buckets "orders" and "sales" must be linearizable.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import rondo

nodes, shop, orders = sys.argv[1:]


def buy(order: int) -> None:
    while True:
        try:
            db.update("wishes", shop, lambda wishes: sorted({order}.union(*wishes.values)))
            break
        except rondo.OutcomeUnknownError:
            continue  # adding to a set twice does no harm
    db.put("orders", f"{shop}/{order}", {"item": "tea"}, if_absent=True)
    db.patch("sales", shop, {"sold": {"$add": 1}}, once=True)


with rondo.Client(nodes) as db, ThreadPoolExecutor(4) as customers:
    list(customers.map(buy, range(int(orders))))
