// Popular libraries, for the same code in a module and in Node.js.

import { createHash } from "node:crypto";
import { addBusinessDays, addMonths, differenceInDays, format, parseISO } from "date-fns";
import { Decimal } from "decimal.js";
import * as z from "zod";

const order = z.object({
  id: z.uuid(),
  email: z.email(),
  lines: z.array(z.object({ sku: z.string().regex(/^\p{Lu}+$/u), count: z.int().positive() })),
  pay: z.discriminatedUnion("kind", [
    z.object({ kind: z.literal("card"), token: z.base64() }),
    z.object({ kind: z.literal("bill"), due: z.iso.date().transform((day) => Date.parse(day)) }),
  ]),
});
const sample = {
  id: "0d9c6f0e-7a5b-4c1d-8e2f-3a4b5c6d7e8f",
  email: "ann@example.com",
  lines: [{ sku: "ÄB", count: 2 }],
  pay: { kind: "card", token: "YWJj" },
};
// What zod prepares at its first use becomes part of the module.
order.parse(sample);

const dates = { addBusinessDays, addMonths, differenceInDays, format, parseISO };
export const libraries = { Decimal, createHash, dates, order, sample, url: z.url() };
