// A shop whose counts stay exact while nodes fail: node shop.mjs NODES SHOP ORDERS
// The buckets "orders" and "sales" must be linearizable.
import { Client, OutcomeUnknownError } from "rondodb";

const [nodes, shop, orders] = process.argv.slice(2);
const db = new Client(nodes, { timeoutMs: 60_000 });

async function wish(item) {
  try {
    await db.update("wishes", shop, ({ values }) => [...new Set([...values.flat(), item])]);
  } catch (error) {
    if (!(error instanceof OutcomeUnknownError)) throw error;
    await wish(item); // adding to a set twice does no harm
  }
}

async function customer(first) {
  for (let i = first; i < Number(orders); i += 4) {
    await wish(i);
    await db.put("orders", `${shop}/${i}`, { item: i }, { ifAbsent: true });
    await db.patch("sales", shop, { sold: { $add: 1 } }, { once: true });
  }
}

await Promise.all([0, 1, 2, 3].map(customer));
