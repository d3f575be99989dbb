// node server.mjs PORT DATABASE_PORT: the shop of `make bench` on Node.js and PostgreSQL.
//
// Each call is one prepared statement, so one round trip. A command also stores its answer under its
// idempotency key; a repeated one fails on that key, and gets the stored answer.

import cluster from "node:cluster";
import { createServer } from "node:http";
import { availableParallelism } from "node:os";
import pg from "pg";

/** @typedef {{ article: string, count: number, cents: number }} Line */
/** @typedef {{ customer: string, note: string, lines: Line[] }} Order */
/** @typedef {{ orders?: Order[], stocks?: Line[] }} Batch */
/** @typedef {{ name: string, ticket: number }} Question */

const UNIQUE_VIOLATION = "23505";
const CONNECTIONS = 32;
/** The database gets the other cores. */
const WORKERS = Math.max(1, availableParallelism() >> 1);

const STATEMENTS = {
  restock: `
    with changed as (update stocks set count = count + $3 where article = $2 returning count)
    insert into answers select $1, count from changed returning value`,
  place: `
    with taken as (
      update stocks set count = stocks.count - line.count
      from unnest($6::text[], $7::int[]) as line (article, count)
      where stocks.article = line.article
    ), stored as (insert into orders (customer, note, lines, total) values ($2, $3, $4, $5))
    insert into answers values ($1, $5) returning value`,
  load: `
    with stocked as (
      insert into stocks select * from jsonb_to_recordset($2) as line (article text, count int)
    )
    insert into orders (customer, note, lines, total)
    select * from jsonb_to_recordset($1) as given (customer text, note text, lines jsonb, total int)`,
  answer: "select value from answers where key = $1",
  stock: "select count as value from stocks where article = $1",
  latest: "select * from orders where customer = $1 order by id desc limit 20",
  revenue: `
    select sum(total)::int as value
    from (select total from orders where customer = $1 order by id limit 200) as first`,
};

const [port, databasePort] = process.argv.slice(2).map(Number);
const pool = new pg.Pool({
  host: "127.0.0.1",
  port: databasePort,
  user: "bench",
  database: "postgres",
  max: Math.ceil(CONNECTIONS / WORKERS),
  // Otherwise each turn of the benchmark would begin with new connections.
  idleTimeoutMillis: 0,
});

/**
 * @param {keyof typeof STATEMENTS} name
 * @param {unknown[]} values
 * @returns {Promise<object[]>}
 */
async function run(name, ...values) {
  return (await pool.query({ name, text: STATEMENTS[name], values })).rows;
}

/**
 * @param {"restock" | "place"} name
 * @param {string} key
 * @param {unknown[]} values
 * @returns {Promise<object | undefined>}
 */
async function once(name, key, ...values) {
  try {
    return (await run(name, key, ...values))[0];
  } catch (error) {
    if (!(error instanceof pg.DatabaseError) || error.code !== UNIQUE_VIOLATION) throw error;
    return (await run("answer", key))[0];
  }
}

/** @type {(order: Order) => number} */
const totalOf = ({ lines }) => lines.reduce((sum, line) => sum + line.count * line.cents, 0);

/** @type {Record<string, (request: Line & Order & Batch & Question, key: string) => Promise<unknown>>} */
const METHODS = {
  Restock: ({ article, count }, key) => once("restock", key, article, count),

  Place(order, key) {
    // Rows are locked in this order, so that two orders cannot wait for each other.
    const sorted = [...order.lines].sort((one, other) => (one.article < other.article ? -1 : 1));
    const taken = [sorted.map((line) => line.article), sorted.map((line) => line.count)];
    const stored = [order.customer, order.note, JSON.stringify(order.lines), totalOf(order)];
    return once("place", key, ...stored, ...taken);
  },

  async Load({ orders = [], stocks = [] }) {
    const summed = orders.map((order) => ({ ...order, total: totalOf(order) }));
    await run("load", JSON.stringify(summed), JSON.stringify(stocks));
    return {};
  },

  Stock: async ({ name, ticket }) => ({ ...(await run("stock", name))[0], ticket }),
  Latest: async ({ name, ticket }) => ({ orders: await run("latest", name), ticket }),
  Revenue: async ({ name, ticket }) => ({ ...(await run("revenue", name))[0], ticket }),
};

/** @type {import("node:http").RequestListener} */
function answer(request, response) {
  // The benchmark waits for this.
  if (request.method === "GET") return void response.end("ready");
  const method = METHODS[request.url?.slice("/shop.v1.Shop/".length) ?? ""];
  let body = "";
  request.setEncoding("utf8");
  request.on("data", (part) => (body += part));
  request.on("end", async () => {
    response.setHeader("content-type", "application/json");
    try {
      if (!method) throw new Error("there is no such method");
      const key = String(request.headers["idempotency-key"]);
      response.end(JSON.stringify(await method(JSON.parse(body), key)));
    } catch (error) {
      response.statusCode = 500;
      response.end(JSON.stringify({ message: String(error) }));
    }
  });
}

if (cluster.isPrimary && WORKERS > 1) for (let at = 0; at < WORKERS; at++) cluster.fork();
else createServer(answer).listen(port, "127.0.0.1");
