import { defineModule, key, map } from "balsa-sdk";
import { Order } from "./proto.ts";
import { shop } from "./shop.ts";

export default defineModule(shop(map("orders", key.u64, Order)));
