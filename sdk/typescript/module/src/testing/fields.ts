// protobuf-es drops what a message does not have, and vitest checks no types.

import type { DescField, DescMessage } from "@bufbuild/protobuf";

/** Throws if a part of the message would not be sent. */
export function expectFields(type: DescMessage, message: unknown): void {
  if (typeof message !== "object" || message === null || message instanceof Uint8Array) return;
  if (type.typeName === "google.protobuf.Struct") return;
  if (Object.prototype.toString.call(message) !== "[object Object]") {
    throw new TypeError(`a ${type.typeName} must be a plain object`);
  }
  for (const [name, value] of Object.entries(message as Record<string, unknown>)) {
    if (value === undefined || name === "$typeName" || name === "$unknown") continue;
    const member = find(type.members, name, `${type.typeName} has no field`);
    if (member.kind === "field") {
      expectValue(member, value);
      continue;
    }
    const choice = (value ?? {}) as { case?: string; value?: unknown };
    if (choice.case === undefined) continue;
    const field = find(member.fields, choice.case, `${type.typeName}.${name} has no case`);
    expectValue(field, choice.value);
  }
}

function expectValue({ message, fieldKind }: DescField, value: unknown): void {
  if (!message) return;
  const all = fieldKind === "message" ? [value] : Object.values(value ?? {});
  for (const one of all) expectFields(message, one);
}

function find<T extends { localName: string }>(all: T[], name: string, lack: string): T {
  const found = all.find((it) => it.localName === name);
  if (found) return found;
  const known = all.map((it) => it.localName).join(", ") || "none";
  throw new TypeError(`${lack} "${name}"; there are: ${known}`);
}
