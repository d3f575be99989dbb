// Seeded random messages, with many values at the edges of their types.

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { FeatureSet_FieldPresence as Presence } from "@bufbuild/protobuf/wkt";

const texts = ["", "a", "7", "é", "\0", "日本", "😀", "\uffff", "constructor", "__proto__"];
const reals = [0, -0, 1, -1.5, 0.1, 2 ** 31, 1e38, 5e-324, NaN, Infinity, -Infinity];

export class Random {
  #state: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed + 1, 0x9e3779b1);
  }

  /** By xorshift. */
  below(end: number): number {
    this.#state ^= this.#state << 13;
    this.#state ^= this.#state >>> 17;
    this.#state ^= this.#state << 5;
    return (this.#state >>> 0) % end;
  }

  pick<T>(items: readonly T[]): T {
    return items[this.below(items.length)]!;
  }

  message(type: DescMessage, depth = 0): ReflectMessage {
    const message = reflect(type);
    const isValue = type.typeName === "google.protobuf.Value";
    const isSet = (field: DescField): boolean =>
      field.presence === Presence.LEGACY_REQUIRED || (depth < 6 && this.below(2 + depth) === 0);
    // A `Value` must have a case.
    for (const field of isValue ? [this.pick(type.fields)] : type.fields.filter(isSet)) {
      const count = field.message ? 1 + this.below(2) : this.pick([1, 2, 3, 4, 20]);
      if (field.fieldKind === "list") {
        for (let i = 0; i < count; i++) message.get(field).add(this.#value(field, depth));
      } else if (field.fieldKind === "map") {
        for (let i = 0; i < count; i++) {
          message.get(field).set(this.#scalar(field.mapKey), this.#value(field, depth));
        }
      } else {
        message.set(field, this.#value(field, depth));
      }
    }
    return message;
  }

  #value(field: DescField, depth: number): unknown {
    if (field.message) return this.message(field.message, depth + 1);
    if (!field.enum) return this.#scalar(field.scalar);
    const isUnknown = field.enum.name === "Color" && this.below(4) === 0;
    return isUnknown ? this.#scalar(ScalarType.INT32) : this.pick(field.enum.values).number;
  }

  #scalar(type: ScalarType): unknown {
    const edge = (1n << BigInt(this.pick([0, 7, 31, 32, 53, 63, 64, this.below(64)]))) - 1n;
    const any = (BigInt(this.below(2 ** 32)) << 32n) | BigInt(this.below(2 ** 32));
    const bits = this.pick([edge, edge + 1n, -edge, ~edge, any]);
    switch (type) {
      case ScalarType.BOOL:
        return this.below(2) === 0;
      case ScalarType.STRING:
        return this.pick(texts).repeat(this.pick([1, 1, 1, 2, 64]));
      case ScalarType.BYTES:
        return new Uint8Array(this.pick([0, 1, 5, 127, 128])).map(() => this.below(256));
      case ScalarType.DOUBLE:
      case ScalarType.FLOAT:
        return this.pick([...reals, Number(bits) / 7]);
      case ScalarType.UINT32:
      case ScalarType.FIXED32:
        return Number(BigInt.asUintN(32, bits));
      case ScalarType.UINT64:
      case ScalarType.FIXED64:
        return BigInt.asUintN(64, bits);
      case ScalarType.INT64:
      case ScalarType.SINT64:
      case ScalarType.SFIXED64:
        return BigInt.asIntN(64, bits);
      default:
        return Number(BigInt.asIntN(32, bits));
    }
  }
}
