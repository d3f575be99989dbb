// Protobuf on the side of the test, with the same plain objects as in a module.

import { create, createFileRegistry, fromBinary, isMessage, toBinary } from "@bufbuild/protobuf";
import type { DescMessage, Registry } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import type { MessageType } from "../message.ts";
import type { Method } from "../service.ts";
import { expectFields } from "./fields.ts";
import { fromBase64, toBase64 } from "./reply.ts";

export class Messages {
  readonly #registry: Registry;

  constructor(descriptors: string) {
    const files = fromBinary(FileDescriptorSetSchema, fromBase64(descriptors));
    this.#registry = createFileRegistry(files);
  }

  /** In base64. */
  request({ kind, input }: Method, request: unknown): string {
    const type = this.#find(input);
    if (!kind.endsWith("OfAll")) return toBase64(encode(type, request));
    const all = new BinaryWriter();
    for (const one of request as unknown[]) {
      all.tag(1, WireType.LengthDelimited).bytes(encode(type, one));
    }
    return toBase64(all.finish());
  }

  /** A response of the method with this path, in base64. */
  response(path: string, response: unknown): string {
    const [, service = "", name] = path.split("/");
    const method = this.#registry.getService(service)?.methods.find((it) => it.name === name);
    if (!method) throw new Error(`the descriptors of testHost() have no gRPC method ${path}`);
    return toBase64(encode(method.output, response));
  }

  decode<T>(type: MessageType<T>, bytes: Uint8Array): T {
    const message = fromBinary(this.#find(type), bytes, { readUnknownFields: false });
    this.#dropTypeNames(message);
    return message as T;
  }

  #dropTypeNames(value: unknown): void {
    if (typeof value !== "object" || value === null || value instanceof Uint8Array) return;
    if (isMessage(value) && this.#registry.getMessage(value.$typeName)) {
      Reflect.deleteProperty(value, "$typeName");
    }
    for (const member of Object.values(value)) this.#dropTypeNames(member);
  }

  #find({ typeName }: MessageType<unknown>): DescMessage {
    const type = this.#registry.getMessage(typeName);
    if (!type) throw new Error(`the descriptors of testHost() have no message ${typeName}`);
    return type;
  }
}

function encode(type: DescMessage, message: unknown): Uint8Array {
  expectFields(type, message);
  return toBinary(type, create(type, message as Record<string, unknown>));
}
